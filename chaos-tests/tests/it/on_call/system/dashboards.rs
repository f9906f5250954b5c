//! Dashboards and the Fleet page.

use anyhow::Result;
use saturn_chaos_tests::Cluster;

use crate::tools::system::web_ui::run_browser_tests;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dashboards_show_the_hosts_that_were_asked_for_and_keep_drafts() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    run_browser_tests("hosts-and-drafts", &cluster.url(0), &[]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conformance_rates_are_drawn_at_any_scrape_interval() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let dir = saturn_test_support::conformance::path("grafana/dashboards");
    let environment = [("GRAFANA_DASHBOARDS", &*dir.to_string_lossy())];
    run_browser_tests("rates", &cluster.url(0), &environment).await?;
    cluster.finish().await
}
