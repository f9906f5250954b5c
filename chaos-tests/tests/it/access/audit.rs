//! Tests that the audit log records callers and their actions, and that tampering is detected.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context as _, Result, ensure};
use reqwest::Client;
use saturn_chaos_tests::Cluster;
use saturn_proto::audit::AuditEntry;
use saturn_proto::report::AuditSearchReport;

use super::keys::{authenticated_cluster, create, id};

/// Number of failed authentications per minute from one address before it is throttled.
const FAILURES_MAX: usize = 20;

fn verify(cluster: &Cluster, dir: &Path) -> Result<Output> {
    let mut command = Command::new(&cluster.binaries().saturnctl);
    command.args(["audit", "verify"]).arg(dir).output().context("saturnctl")
}

#[tokio::test]
async fn audit_log_records_actions_and_detects_tampering() -> Result<()> {
    let cluster = authenticated_cluster(1).await?;
    let key = create(&cluster, &["--scope", "read", "--tenant", "a"])?;
    let query = async |credential: &str| -> Result<u16> {
        let request = Client::new().get(format!("{}/api/v1/query?query=1", cluster.url(0)));
        Ok(request.bearer_auth(credential).send().await?.status().as_u16())
    };
    ensure!(query(&key).await? == 200);
    let number = id(&key)?;
    let wrong = |guess: usize| format!("saturn_{number}_{guess:064}");
    for guess in 0..FAILURES_MAX {
        // Repeating the same wrong key counts as one failure, so a client with an old key is not throttled.
        ensure!(query(&wrong(guess)).await? == 401 && (guess > 0 || query(&wrong(guess)).await? == 401));
    }
    // A throttled client no longer learns whether a guess is right. Other clients at the same address still
    // work.
    ensure!(query(&wrong(99)).await? == 429 && query("another guess").await? == 429);
    ensure!(query(&key).await? == 200);
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "a", "retention=1y"])?;
    cluster.saturnctl(0, &["key", "revoke", id(&key)?])?;

    let dir = &cluster.nodes()[0].data_dir;
    let file = fs::read_dir(dir.join("audit"))?.next().context("no file")??.path();
    let log = fs::read_to_string(&file)?;
    let lines: Vec<&str> = log.lines().collect();
    ensure!(lines.len() == FAILURES_MAX + 3, "{log}");
    let has = |line: usize, parts: &[&str]| parts.iter().all(|part| lines[line].contains(part));
    ensure!(
        has(0, &["\"operator\"", "POST /api/v1/admin/keys", "name=a test", "\"status\":200", "127.0.0.1"]),
        "{log}"
    );
    ensure!(has(1, &[&format!("key {}", id(&key)?), "sign-in refused", "\"status\":401"]), "{log}");
    ensure!(has(FAILURES_MAX + 1, &["retention=1y"]) && has(FAILURES_MAX + 2, &["/revoke"]), "{log}");
    for secret in [key.clone(), wrong(7)].map(|key| key.rsplit('_').next().unwrap_or_default().to_owned()) {
        ensure!(!log.contains(&secret) && !cluster.log_text(0)?.contains(&secret), "a secret is in a log");
    }

    let verdict = verify(&cluster, dir)?;
    let text = String::from_utf8(verdict.stdout)?;
    ensure!(verdict.status.success() && text.starts_with(&format!("{} lines from", lines.len())), "{text}");
    let copy = tempfile::tempdir()?;
    let forged = |text: String| -> Result<(Option<i32>, String)> {
        fs::write(copy.path().join("2026-12.jsonl"), text)?;
        let verdict = verify(&cluster, copy.path())?;
        Ok((verdict.status.code(), String::from_utf8(verdict.stdout)?))
    };
    let (code, text) = forged(log.replace("retention=1y", "retention=2y"))?;
    let place = format!("2026-12.jsonl:{} was modified", FAILURES_MAX + 2);
    ensure!(code == Some(3) && text.contains(&place), "{text}");
    let (code, text) =
        forged(lines[..3].iter().chain(&lines[4..]).map(|line| format!("{line}\n")).collect())?;
    ensure!(code == Some(3) && text.contains("jsonl:4 does not follow"), "{text}");
    for cut in [log[lines[0].len() + 1..].to_owned(), String::new()] {
        ensure!(forged(cut)?.0 == Some(3), "a log without its beginning passes");
    }
    let last_hash = log.rsplit('"').nth(1).context("no hash")?;
    let expecting = |dir: &Path| {
        cluster.saturnctl(0, &["audit", "verify", "--expect", last_hash, &dir.to_string_lossy()])
    };
    expecting(dir)?;
    forged(format!("{}\n", lines[0]))?;
    ensure!(expecting(copy.path()).is_err(), "a log without its end passes");
    let empty = tempfile::tempdir()?;
    ensure!(verify(&cluster, empty.path())?.status.code() == Some(1));
    cluster.finish().await
}

#[tokio::test]
async fn audit_log_records_tenants_and_denied_requests_but_no_secret() -> Result<()> {
    let cluster = authenticated_cluster(1).await?;
    let key = create(&cluster, &["--scope", "read", "--tenant", "a"])?;
    let labels = |tenant: &str| Client::new().get(format!("{}/t/{tenant}/api/v1/labels", cluster.url(0)));
    ensure!(labels("a").basic_auth(&key, Some("")).send().await?.status() == 401);
    ensure!(labels(&key).bearer_auth(&key).send().await?.status() == 403);
    for _ in 0..3 {
        ensure!(labels("b").bearer_auth(&key).send().await?.status() == 403);
    }
    cluster.saturnctl(0, &["dashboard", "annotate", "deployed", "--tenant", "c"])?;

    let file = fs::read_dir(cluster.nodes()[0].data_dir.join("audit"))?.next().context("no file")??.path();
    let log = fs::read_to_string(file)?;
    ensure!(log.contains("sign-in refused") && !log.contains(&key), "{log}");
    ensure!(log.matches("not valid for tenant b").count() == 1 && log.contains(r#""tenant":"c""#), "{log}");
    cluster.finish().await
}

#[tokio::test]
async fn entries_name_actor_action_object_and_tenant_in_words() -> Result<()> {
    let cluster = authenticated_cluster(1).await?;
    let admin = create(&cluster, &["--scope", "admin", "--scope", "rules", "--all-tenants"])?;
    let reader =
        cluster.saturnctl(0, &["key", "create", "wall display", "--scope", "read", "--tenant", "shop"])?;
    let reader = reader.split_whitespace().find(|word| word.starts_with("saturn_")).context("no key")?;
    for (path, body) in [
        (format!("api/v1/admin/keys/{}/revoke", id(reader)?), ""),
        ("api/v1/admin/tenants/shop?set=series_max=10".to_owned(), ""),
        ("t/shop/config/v1/rules/web".to_owned(), "{name: latency, rules: [{record: a, expr: b}]}"),
    ] {
        let request = Client::new().post(format!("{}/{path}", cluster.url(0)));
        request.bearer_auth(&admin).body(body).send().await?.error_for_status()?;
    }

    let search = |args: &[&str]| -> Result<Vec<String>> {
        let found = cluster.saturnctl(0, &[&["audit", "search", "--output", "json"], args].concat())?;
        let found: AuditSearchReport = serde_json::from_str(&found)?;
        let in_words =
            |entry: AuditEntry| [entry.key_name, entry.action, entry.object, entry.tenant].join("; ");
        Ok(found.entries.into_iter().map(in_words).collect())
    };
    let revocation = format!("a test; Changes an API key: revoke; wall display ({}); shop", id(reader)?);
    let all = search(&["--actor", "a test", "--tenant", "shop"])?;
    let expected = [
        "a test; Stores a rule group; web/latency; shop",
        "a test; Changes the settings of a tenant; shop; shop",
        &revocation,
    ];
    ensure!(all == expected, "{all:?}");
    ensure!(search(&["--action", "API key", "--object", "wall display", "revoke"])? == [revocation]);
    cluster.finish().await
}
