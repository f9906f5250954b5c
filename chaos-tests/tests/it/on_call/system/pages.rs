//! URLs, time ranges and Explore.

use anyhow::{Context as _, Result};
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance};

use crate::tools::system::web_ui::run_browser_tests;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn links_survive_signing_in_and_explore_shows_what_was_asked() -> Result<()> {
    // The browser test adds its OpenID provider to this file.
    let dir = tempfile::tempdir()?;
    let web_config = dir.path().join("web.yml").display().to_string();
    std::fs::write(&web_config, "{}")?;

    let extra_args =
        vec!["--http.allow-anonymous=false".to_owned(), format!("--web.config.file={web_config}")];
    let options = ClusterOptions { nodes: 1, with_secret: true, extra_args, ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);

    let key = |args: &[&str]| {
        let created = cluster.saturnctl(0, &[&["key", "create", "--scope", "read"], args].concat())?;
        created
            .split_whitespace()
            .find(|word| word.starts_with("saturn_"))
            .map(str::to_owned)
            .context("no key")
    };
    let admin = key(&["admin", "--scope=write", "--scope=rules", "--scope=admin", "--all-tenants"])?;
    let shop = key(&["shop", "--tenant", "shop"])?;

    let saturnctl = cluster.binaries().saturnctl.display().to_string();
    let environment = [
        ("ADMIN_KEY", admin.as_str()),
        ("SHOP_KEY", &shop),
        ("WEB_CONFIG", &web_config),
        ("SATURNCTL", &saturnctl),
    ];
    run_browser_tests("shell", &cluster.url(0), &environment).await?;
    run_browser_tests("sessions", &cluster.url(0), &environment).await?;
    cluster.finish().await
}
