//! Tests that a sample which loses a conflict is rejected.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, LogTolerance, now_ms};

const CONFLICT: &str = "err-saturn-conflicting-samples";

#[tokio::test]
async fn the_loser_gets_400_from_any_node_and_the_rest_is_stored() -> Result<()> {
    let extra_args = vec!["--web.enable-admin-api".to_owned()];
    let mut cluster =
        Cluster::start_with(ClusterOptions { nodes: 3, extra_args, ..Default::default() }).await?;
    cluster.tolerate(LogTolerance::Warnings);
    let [first, second] = [0, 1].map(|index| cluster.endpoint(index, "shop"));
    let time_ms = now_ms() - 30_000;
    let sample = |name, value| Series::new(&[("__name__", name)], &[(time_ms, value)]);

    first.write(&[sample("orders", 300.0)]).await?.check(204, "")?;
    for other in ["before_the_flush", "after_the_flush"] {
        second.write(&[sample("orders", 300.0)]).await?.check(204, "")?;
        let response = second.write(&[sample("orders", 210.0), sample(other, 5.0)]).await?;
        response.check(400, CONFLICT)?;
        response.check(400, "1 sample was rejected")?;
        response.check(400, "orders")?;
        ensure!(first.query(&format!("orders + {other}"), time_ms).await?.single()? == "305");

        let line = format!("orders value=210 {time_ms}");
        second.send(second.request("POST", "/write?precision=ms")?.body(line)).await?.check(400, CONFLICT)?;
        cluster.flush_and_compact().await?;
    }
    first.write(&[sample("twice", 2.0), sample("twice", 1.0)]).await?.check(400, CONFLICT)?;

    cluster.saturnctl(0, &["tenant", "set", "--tenant=shop", "dedup_interval=1ms"])?;
    second.write(&[sample("orders", 210.0)]).await?.check(204, "")?;
    cluster.finish().await
}
