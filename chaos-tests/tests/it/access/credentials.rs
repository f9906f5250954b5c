//! Tests that nodes report credentials that only their open connections and cached keys still survive.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use axum::http::StatusCode;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use rcgen::{KeyPair, SigningKey as _};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, eventually, now_ms};
use serde_json::{Value, json};

use super::encryption::wait_for_doctor;

const LIMIT: Duration = Duration::from_secs(90);

fn new_cluster(nodes: usize, with_secret: bool) -> Result<Cluster> {
    let intervals = vec![("credentials", Duration::from_secs(1))];
    let mut cluster =
        Cluster::new(ClusterOptions { nodes, with_secret, intervals, ..ClusterOptions::default() })?;
    cluster.tolerate(LogTolerance::Errors);
    Ok(cluster)
}

fn create_certificate(cluster: &Cluster, dir: &Path) -> Result<()> {
    cluster.saturnctl(0, &["certificate", "create", &dir.display().to_string()]).map(drop)
}

fn copy_certificate(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for file in ["ca.crt", "tls.crt", "tls.key"] {
        std::fs::copy(from.join(file), to.join(file))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_the_certificate_of_another_ca_is_reported_before_any_restart() -> Result<()> {
    let mut cluster = new_cluster(3, false)?;
    let [own, foreign, last] = ["own", "foreign", "last"].map(|name| cluster.dir().join(name));
    create_certificate(&cluster, &own)?;
    create_certificate(&cluster, &foreign)?;
    copy_certificate(&own, &last)?;
    for (node, dir) in [&own, &own, &last].into_iter().enumerate() {
        cluster.add_arg(node, format!("--cluster.tls-dir={}", dir.display()));
    }
    cluster.restart_all().await?;
    wait_for_doctor(&cluster, "certificate", 0).await?;

    copy_certificate(&foreign, &last)?;
    wait_for_doctor(&cluster, "a new connection to node-3 fails", 2).await?;
    let metrics = cluster.endpoint(0, "demo").get("/metrics", &[]).await?;
    metrics.check(200, "saturn_credential_valid{kind=\"peers\",name=\"\"} 0")?;

    copy_certificate(&own, &last)?;
    wait_for_doctor(&cluster, "certificate", 0).await?;
    cluster.finish().await
}

/// A token issuer that can be switched off.
struct Issuer {
    url: String,
    key: KeyPair,
    is_down: Arc<AtomicBool>,
}

impl Issuer {
    async fn start() -> Result<Self> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);
        let key = KeyPair::generate_for(&rcgen::PKCS_ED25519)?;
        let x = BASE64_URL_SAFE_NO_PAD.encode(key.public_key_raw());
        let document = json!({"issuer": url, "jwks_uri": url, "keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": x}]});

        let is_down = Arc::new(AtomicBool::new(false));
        let state = Arc::clone(&is_down);
        let serve = async move || {
            if state.load(Ordering::Relaxed) {
                Err(StatusCode::BAD_GATEWAY)
            } else {
                Ok(document.to_string())
            }
        };
        tokio::spawn(async move { axum::serve(listener, axum::Router::new().fallback(serve)).await });
        Ok(Self { url, key, is_down })
    }

    fn token(&self, audience: &str, is_verified: bool) -> Result<String> {
        let now = now_ms() / 1000;
        let claims = json!({
            "iss": self.url, "aud": audience, "sub": "7", "iat": now, "exp": now + 600,
            "email": "Ann@example.com", "email_verified": is_verified,
        });
        let encode = |part: Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
        let signed = [json!({"alg": "EdDSA", "kid": "1"}), claims].map(encode).join(".");
        Ok(format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes())?)))
    }
}

async fn wait_for_status(cluster: &Cluster, token: &str, status: u16) -> Result<()> {
    eventually("the token gets the expected status", LIMIT, async || {
        cluster
            .endpoint(0, "shop")
            .with_key(token)
            .get("/api/v1/labels", &[])
            .await?
            .check(status, "")
            .map(Some)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_survive_an_outage_of_their_issuer_until_they_are_revoked() -> Result<()> {
    let issuer = Issuer::start().await?;
    let mut cluster = new_cluster(1, true)?;
    let web = cluster.dir().join("web.yml");
    let configure = |tenants: &[&str]| {
        let roles = json!([{"role": "reader", "tenants": tenants, "emails": ["ann@example.com"]}]);
        std::fs::write(
            &web,
            json!({"token_issuers": [{"issuer": issuer.url, "audience": "saturn"}], "roles": roles})
                .to_string(),
        )
    };
    configure(&["shop"])?;
    cluster.add_arg(0, format!("--web.config.file={}", web.display()));
    cluster.restart_all().await?;
    let token = issuer.token("saturn", true)?;
    wait_for_status(&cluster, &token, 200).await?;
    wait_for_status(&cluster, &issuer.token("saturn", false)?, 403).await?;
    wait_for_status(&cluster, &issuer.token("grafana", true)?, 401).await?;
    ensure!(cluster.log_text(0)?.contains("its audience is"), "the reason is not logged");

    issuer.is_down.store(true, Ordering::Relaxed);
    configure(&["shop", "other"])?;
    wait_for_doctor(&cluster, "cannot fetch the signing keys", 1).await?;
    wait_for_status(&cluster, &token, 200).await?;
    cluster.terminate(0).await?;
    cluster.restart(0).await?;
    wait_for_status(&cluster, &token, 200).await?;

    cluster.saturnctl(0, &["session", "revoke", "ann@example.com"])?;
    cluster.endpoint(0, "shop").with_key(&token).get("/api/v1/labels", &[]).await?.check(401, "")?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    wait_for_status(&cluster, &issuer.token("saturn", true)?, 200).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_by_the_audit_name_holds_on_a_node_that_waits_for_the_others() -> Result<()> {
    let issuer = Issuer::start().await?;
    let mut cluster = new_cluster(3, true)?;
    let web = cluster.dir().join("web.yml");
    let roles = json!([{"role": "admin", "all_tenants": true, "subjects": ["7"]}]);
    let issuers = json!([{"issuer": issuer.url, "audience": "saturn"}]);
    std::fs::write(&web, json!({"token_issuers": issuers, "roles": roles}).to_string())?;
    (0..3).for_each(|index| cluster.add_arg(index, format!("--web.config.file={}", web.display())));
    cluster.restart_all().await?;
    let revoked = issuer.token("saturn", true)?;
    wait_for_status(&cluster, &revoked, 200).await?;

    ensure!(cluster.saturnctl(0, &["session", "revoke", "subject 7"])?.contains("\n7 "));
    cluster.kill9_all()?;
    cluster.spawn(0)?;
    tokio::time::sleep(Duration::from_secs(1)).await;

    let flags = async |token: &str| {
        cluster.endpoint(0, "shop").with_key(token).get("/api/v1/status/flags", &[]).await
    };
    eventually("only the new token is accepted", LIMIT, async || {
        flags(&issuer.token("saturn", true)?).await?.check(200, "")?;
        flags(&revoked).await?.check(401, "").map(Some)
    })
    .await?;
    cluster.finish().await
}
