//! Tests the registration of regions over TLS, and that no region lets a key read another tenant.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, free_ports, now_ms};
use serde_json::json;

use super::{EVERYTHING, TENANT, options, query_all, write};
use crate::access::keys::create;
use crate::access::users::{authority, certificate};

const SCOPES: [&str; 6] = ["--scope", "read", "--scope", "write", "--scope", "rules"];

/// A region of one node that needs keys, and that accepts both HTTP and HTTPS.
async fn start(name: &str, dir: &Path) -> Result<Cluster> {
    let extra_args = vec![
        format!("--cluster.region={name}"),
        format!("--web.config.file={}", dir.join("web.yml").display()),
        "--web.tls-optional".to_owned(),
        "--http.allow-anonymous=false".to_owned(),
        "--web.enable-admin-api".to_owned(),
    ];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 1, with_secret: true, extra_args, ..options() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    Ok(cluster)
}

fn add(cluster: &Cluster, name: &str, url: &str, key: &str, ca: &Path) -> Result<String> {
    let file = cluster.dir().join("region.key");
    std::fs::write(&file, key)?;
    let [key, ca] = [&file, ca].map(|path| path.display().to_string());
    cluster.saturnctl(
        0,
        &["region", "add", name, "--url", url, "--region-key-file", &key, "--region-ca-file", &ca],
    )
}

fn refused(outcome: Result<String>, cause: &str) -> Result<()> {
    let error = format!("{:#}", outcome.err().with_context(|| format!("expected an error with {cause:?}"))?);
    ensure!(error.contains(cause), "expected {cause:?}: {error}");
    Ok(())
}

async fn check_isolation(eu: &Cluster, us: &Cluster) -> Result<()> {
    let own = eu.endpoint(0, TENANT).with_key(&create(eu, &["--scope", "read", "--tenant", TENANT])?);
    let found = query_all(&own, EVERYTHING).await?.complete()?;
    ensure!(found.series().len() == 4 && !found.result.to_string().contains("zebra"), "{found:?}");
    for path in [
        "/api/v1/series",
        "/api/v1/labels",
        "/api/v1/label/__name__/values",
        "/api/v1/metadata",
        "/api/v1/query_exemplars",
        "/api/v1/query",
    ] {
        let selector = r#"{__name__=~".+",__tenant_id__=~"zebra|"}"#;
        let parameters = [("match[]", selector), ("query", selector), ("regions", "*")];
        let response = own.get(path, &parameters).await?;
        ensure!(response.status == 200 && !response.text.contains("zebra"), "{path}: {response:?}");
        for tenant in ["zebra", "shop|zebra"] {
            let key = create(eu, &["--scope", "read", "--tenant", TENANT])?;
            let response = eu.endpoint(0, tenant).with_key(&key).get(path, &parameters).await?;
            ensure!(response.text.contains("err-saturn-tenant-forbidden"), "{path}: {response:?}");
        }
    }
    let restricted = create(eu, &["--scope", "read", "--tenant", TENANT, "--selector", r#"{team="a"}"#])?;
    let restricted = eu.endpoint(0, TENANT).with_key(&restricted);
    ensure!(query_all(&restricted, &format!("count({EVERYTHING})")).await?.complete()?.single()? == "2");
    ensure!(restricted.data("/api/v1/label/team/values", &[("regions", "us")]).await? == json!(["a"]));

    let both = eu.endpoint(0, "shop|zebra").with_header("Authorization", &eu.operator_authorization()?);
    let counts = query_all(&both, &format!("count by (__region__, __tenant_id__) ({EVERYTHING})"))
        .await?
        .complete()?;
    ensure!(counts.series().len() == 4, "{counts:?}");
    // The other direction has a key for one tenant only.
    let limited = us.endpoint(0, "zebra").with_header("Authorization", &us.operator_authorization()?);
    let local = query_all(&limited, EVERYTHING).await?;
    ensure!(
        local.series().len() == 2 && local.warnings.concat().contains("region eu: credentials are not valid"),
        "{local:?}"
    );
    Ok(())
}

/// On busy cores, a TLS handshake between regions can time out, which hides the expected error.
mod exclusive {
    use super::*;

    #[tokio::test]
    async fn mistakes_are_refused_and_keys_stay_within_their_tenants() -> Result<()> {
        let (dir, issuer) = (tempfile::tempdir()?, authority()?);
        let [pem, key] = certificate("127.0.0.1", &issuer)?;
        let web = "tls_server_config: {cert_file: server.pem, key_file: server.key}".to_owned();
        for (name, text) in [
            ("server.pem", pem),
            ("server.key", key),
            ("ca.pem", issuer.pem()),
            ("other.pem", authority()?.pem()),
            ("web.yml", web),
        ] {
            std::fs::write(dir.path().join(name), text)?;
        }
        let (eu, us) = tokio::try_join!(start("eu", dir.path()), start("us", dir.path()))?;
        for (cluster, tenant) in [(&eu, TENANT), (&eu, "zebra"), (&us, TENANT), (&us, "zebra")] {
            let series = ["a", "b"]
                .map(|team| Series::new(&[("__name__", tenant), ("team", team)], &[(now_ms(), 1.0)]));
            write(
                &cluster.endpoint(0, tenant).with_header("Authorization", &cluster.operator_authorization()?),
                &series,
            )
            .await?;
        }
        let ([eu_url, us_url], ca) = (
            [&eu, &us].map(|cluster| format!("https://{}", cluster.http_address(0))),
            &dir.path().join("ca.pem"),
        );
        let us_key = create(&us, &[&SCOPES[..], &["--all-tenants"]].concat())?;
        let eu_key = create(&eu, &[&SCOPES[..], &["--tenant", TENANT, "--tenant", "copied"]].concat())?;

        refused(
            add(&eu, "us", &format!("https://127.0.0.1:{}", free_ports(1)[0]), &us_key, ca),
            "Connection refused",
        )?;
        refused(add(&eu, "us", &format!("{us_url}/elsewhere"), &us_key, ca), "expected the base URL")?;
        refused(add(&eu, "us", "http://us.invalid", &us_key, ca), "--allow-http")?;
        refused(add(&eu, "us", &us_url, &eu_key, ca), "rejects the key")?;
        refused(add(&eu, "us", &us_url, &us_key, &dir.path().join("other.pem")), "certificate")?;
        refused(add(&eu, "asia", &us_url, &us_key, ca), "belongs to region us, not asia")?;
        refused(add(&eu, "us", &eu_url, &eu_key, ca), "belongs to region eu, not us")?;
        refused(add(&eu, "eu", &eu_url, &eu_key, ca), "the name of this region")?;
        ensure!(!eu.saturnctl(0, &["region", "ls"])?.contains("https"), "a refused region is registered");
        add(&eu, "us", &us_url, &us_key, ca)?;

        let replicate = |cluster: &Cluster, tenant, to| {
            cluster.saturnctl(0, &["region", "replicate", tenant, "--to", to])
        };
        refused(replicate(&eu, "copied", "us"), "region eu: it is not registered")?;
        add(&us, "eu", &eu_url, &eu_key, ca)?;
        check_isolation(&eu, &us).await?;
        refused(replicate(&eu, TENANT, "us"), "has its own data")?;
        refused(replicate(&eu, "other", "us"), "credentials are not valid for tenant other")?;
        refused(replicate(&eu, "copied", "eu"), "its own region")?;
        ensure!(!eu.saturnctl(0, &["region", "ls"])?.contains("primary"), "a refused replication has begun");
        replicate(&eu, "copied", "us")?;
        refused(replicate(&us, "copied", "eu"), "loop")?;
        refused(eu.saturnctl(0, &["region", "remove", "us"]), "stop that first")?;
        refused(eu.saturnctl(0, &["tenant", "delete", "copied", "--yes"]), "--stop")?;
        refused(us.saturnctl(0, &["region", "failback", "copied", "--yes"]), "not the home region")?;

        eu.saturnctl(0, &["region", "replicate", "copied", "--stop"])?;
        refused(replicate(&eu, "copied", "us"), "delete the tenant in us")?;
        us.saturnctl(0, &["tenant", "delete", "copied", "--yes"])?;
        us.saturnctl(0, &["tenant", "resume", "copied"])?;
        replicate(&eu, "copied", "us")?;
        let audit = std::fs::read_dir(eu.nodes()[0].data_dir.join("audit"))?
            .map(|file| std::fs::read_to_string(file?.path()));
        let audit: String = audit.collect::<Result<_, _>>()?;
        ensure!(audit.contains("/api/v1/admin/regions/us") && !audit.contains(&us_key), "{audit}");
        tokio::try_join!(eu.finish(), us.finish()).map(drop)
    }
}
