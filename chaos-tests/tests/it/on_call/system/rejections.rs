//! The tabs of the Tenants page that show rejections, keys, query costs and the audit log, and its editors.

use anyhow::Result;
use saturn_chaos_tests::LogTolerance;

use crate::access::keys::{authenticated_cluster, create};
use crate::tools::system::web_ui::run_browser_tests;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_finds_rejections_and_overwrites_no_colleague() -> Result<()> {
    let mut cluster = authenticated_cluster(1).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let admin = create(&cluster, &["--scope=read", "--scope=admin", "--all-tenants"])?;

    run_browser_tests("tenants", &cluster.url(0), &[("ADMIN_KEY", &admin)]).await?;
    cluster.finish().await
}
