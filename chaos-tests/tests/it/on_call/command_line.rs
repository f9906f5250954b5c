//! `saturnctl` on a secured cluster.

use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Result, ensure};
use saturn_chaos_tests::{Cluster, ClusterOptions, Endpoint, LogTolerance, eventually};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(60);
const WEB_CONFIG: &str = "tls_server_config: {cert_file: tls/tls.crt, key_file: tls/tls.key, \
                          client_auth_type: RequireAndVerifyClientCert, client_ca_file: tls/ca.crt}";

/// Runs `saturnctl` in the cluster's directory, with the profiles there. Commas separate the arguments.
fn saturnctl(cluster: &Cluster, arguments: &str) -> Result<Output> {
    let mut command = Command::new(&cluster.binaries().saturnctl);
    command.current_dir(cluster.dir()).env("SATURNCTL_CONFIG", "profiles.yml");
    Ok(command.args(arguments.split(',')).output()?)
}

fn stdout_of(output: Output) -> Result<String> {
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[tokio::test]
async fn a_profile_with_a_client_certificate_is_selected_and_sets_a_size() -> Result<()> {
    let mut cluster = Cluster::new(ClusterOptions { nodes: 1, ..ClusterOptions::default() })?;
    cluster.tolerate(LogTolerance::Warnings);
    stdout_of(saturnctl(&cluster, "certificate,create,tls")?)?;
    let web = cluster.dir().join("web.yml");
    std::fs::write(&web, WEB_CONFIG)?;
    cluster.add_arg(0, format!("--web.config.file={}", web.display()));
    cluster.spawn(0)?;

    let server = format!("address: 'https://{}', ca-file: tls/ca.crt", cluster.http_address(0));
    let profiles = format!(
        "default: removed\nprofiles:\n  plain: {{{server}}}\n  \
         mutual: {{{server}, client-cert-file: tls/tls.crt, client-key-file: tls/tls.key}}\n"
    );
    std::fs::write(cluster.dir().join("profiles.yml"), profiles)?;
    ensure!(saturnctl(&cluster, "profile,use,mutal")?.status.code() == Some(2));
    stdout_of(saturnctl(&cluster, "profile,use,mutual")?)?;
    let listed: Value = serde_json::from_str(&stdout_of(saturnctl(&cluster, "profile,ls,-o,json")?)?)?;
    ensure!(listed[0]["name"] == "mutual" && listed[0]["is_current"] == true, "{listed}");

    let set = "tenant,set,--all,query_memory_max=1.5 GiB";
    eventually("the limit is set", LIMIT, async || stdout_of(saturnctl(&cluster, set)?).map(Some)).await?;
    let show = "--profile=plain,tenant,show,shop";
    ensure!(saturnctl(&cluster, show)?.status.code() == Some(1), "the node needs no certificate");
    let with_flags = format!("{show},--client-cert-file=tls/tls.crt,--client-key-file=tls/tls.key");
    let settings = stdout_of(saturnctl(&cluster, &with_flags)?)?;
    ensure!(settings.contains("1610612736"), "{settings}");
    cluster.finish().await
}

#[test]
fn renewals_keep_their_names_and_files_are_checked_as_documented() -> Result<()> {
    let unstarted = Cluster::new(ClusterOptions::default())?;
    stdout_of(saturnctl(&unstarted, "certificate,create,tls,--host=a.example,--host=10.0.0.1,--host=::1")?)?;
    let renewed = stdout_of(saturnctl(&unstarted, "certificate,create,tls")?)?;
    ensure!(renewed.ends_with("127.0.0.1, a.example, 10.0.0.1, ::1\n"), "{renewed}");
    let replaced = saturnctl(&unstarted, "certificate,create,tls,--host=a.example")?;
    ensure!(String::from_utf8(replaced.stderr)?.contains("no longer valid for 10.0.0.1, ::1"));

    let file = unstarted.dir().join("saturn.yml");
    for (text, code) in [("memory: {max: 4 GiB}", 0), ("memory: {max: 4 GB of RAM}", 2)] {
        std::fs::write(&file, text)?;
        let mut command = Command::new(&unstarted.binaries().saturn);
        let output = command.args(["check", "--config.file"]).arg(&file).output()?;
        ensure!(output.status.code() == Some(code), "{text}: {output:?}");
    }
    Ok(())
}

#[tokio::test]
async fn agents_are_searched_and_listed_across_pages() -> Result<()> {
    const AGENTS: usize = 1005;
    let cluster = Cluster::start(1).await?;
    let endpoint = Endpoint::plain(&cluster.url(0));
    let register = async |number: usize| {
        let heartbeat = json!({"name": format!("DB-{number}"), "intervalMs": 60_000});
        endpoint.post_json("/api/v1/agents/heartbeat", &heartbeat).await?.check(200, "")
    };
    for first in (0..AGENTS).step_by(15) {
        futures::future::try_join_all((first..first + 15).map(register)).await?;
    }

    for (flags, expected) in [(&[][..], 1000), (&["--all"][..], AGENTS), (&["--search=db-100"][..], 6)] {
        let listed = cluster.saturnctl(0, &[&["agents", "ls"][..], flags].concat())?;
        let count = listed.lines().filter(|line| line.starts_with("DB-")).count();
        ensure!(count == expected, "{flags:?} lists {count} agents");
    }
    cluster.finish().await
}
