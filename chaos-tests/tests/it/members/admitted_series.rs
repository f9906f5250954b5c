//! Tests that series keep their place within a tenant's limit when their shard moves.

use anyhow::{Result, ensure};
use saturn_chaos_tests::placement::settled;
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, now_ms};

fn series(name: &str) -> Vec<Series> {
    let one =
        |number: u32| Series::new(&[("__name__", name), ("n", &number.to_string())], &[(now_ms(), 1.0)]);
    (0..20).map(one).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_series_do_not_displace_admitted_ones_after_a_move() -> Result<()> {
    let flags = ["--cluster.shards=1", "--cluster.replication-factor=1", "--web.enable-admin-api"];
    let options =
        ClusterOptions { nodes: 1, extra_args: flags.map(str::to_owned).into(), ..ClusterOptions::default() };
    let mut cluster = Cluster::start_with(options).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.saturnctl(0, &["tenant", "set", "--tenant", "shop", "series_max=20"])?;
    cluster.endpoint(0, "shop").write(&series("regular")).await?.check(204, "")?;
    cluster.flush_and_compact().await?;

    let new = cluster.add("zone-1");
    cluster.restart(new).await?;
    cluster.saturnctl(0, &["ring", "drain", "node-1", "--yes"])?;
    settled(&cluster, new, &[new]).await?;

    let endpoint = cluster.endpoint(new, "shop");
    ensure!(endpoint.write(&series("flood")).await?.status == 400);
    endpoint.write(&series("regular")).await?.check(204, "")?;
    cluster.finish().await
}
