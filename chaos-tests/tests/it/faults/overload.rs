//! Tests overload: a node rejects abusive clients, survives and serves the other clients. Includes a short
//! version of `make faults NAME=overload`, and a cluster in which all nodes are overloaded.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use saturn_chaos_tests::abuse::{Abuse, AbuseRunner};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, Endpoint, LogTolerance, Signal, now_ms};

const MIB: u64 = 1 << 20;

/// Sends requests until `counted` ends, and returns how many were accepted within it.
async fn send(counted: Range<Instant>, endpoint: Endpoint, client: usize) -> Result<usize> {
    let mut accepted = 0;
    while Instant::now() < counted.end {
        let time = now_ms();
        let series = |i: usize| {
            let labels = [("__name__", "m"), ("i", &i.to_string()), ("sender", &client.to_string())];
            Series::new(&labels, &[(time, 1.0)])
        };
        let series: Vec<Series> = (0..500).map(series).collect();
        let status = endpoint.write(&series).await?.status;
        accepted += usize::from(status == 204 && counted.contains(&Instant::now()));
    }
    Ok(accepted)
}

/// A proxy that checks the tenant in only one place, such as the path, can rely on that check.
#[tokio::test]
async fn conflicting_tenant_names_are_rejected() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "b");
    let query = [("query", "up")];
    let refused = endpoint.get("/t/a/api/v1/query", &query).await?;
    ensure!(refused.status == 400 && refused.text.contains("conflicting tenants"), "{refused:?}");
    ensure!(endpoint.get("/t/b/api/v1/query", &query).await?.status == 200);
    cluster.finish().await
}

/// Read requests are small, so a large body is rejected before it is buffered.
#[tokio::test]
async fn remote_read_rejects_large_bodies() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.endpoint(0, "reader");
    // The body is so large that the client is still sending when the response arrives. The client must see
    // that response, not a broken connection.
    let request = endpoint.request("POST", "/api/v1/read")?.body(vec![0_u8; 32 << 20]);
    let response = endpoint.send(request).await?;
    ensure!(response.status == 413, "{response:?}");
    cluster.finish().await
}

mod exclusive {
    use super::*;

    /// One client writes to each node as fast as it can. One node is paused most of the time, and also
    /// replicates everything that the others accept. Its own client must still get its share.
    ///
    /// Each pause is longer than the 200 ms after which a node applies backpressure to the others. With
    /// shorter pauses it does so only if it falls behind, which depends on the machine.
    #[tokio::test]
    async fn the_slowest_node_is_not_starved() -> Result<()> {
        let mut cluster = Cluster::start(3).await?;
        cluster.tolerate(LogTolerance::Warnings);
        // Skip the first seconds, in which the other nodes are ahead because they have not seen the
        // backpressure yet.
        let [begin, end] = [10, 20].map(|seconds| Instant::now() + Duration::from_secs(seconds));
        let clients =
            [0, 1, 2].map(|index| tokio::spawn(send(begin..end, cluster.endpoint(index, "senders"), index)));
        let slowest = cluster.process(0)?;
        while Instant::now() < end {
            slowest.signal(Signal::Stop)?;
            tokio::time::sleep(Duration::from_millis(240)).await;
            slowest.signal(Signal::Continue)?;
            tokio::time::sleep(Duration::from_millis(60)).await;
        }
        let mut accepted = Vec::new();
        for client in clients {
            accepted.push(client.await??);
        }
        let (least, most) = (accepted.iter().min(), accepted.iter().max());
        ensure!(
            least.map(|least| 2 * least) >= most.copied() && least > Some(&0),
            "requests accepted: {accepted:?}"
        );
        cluster.finish().await
    }

    mod system {
        use super::*;

        #[tokio::test]
        async fn small_node_survives_heavy_queries_and_stalled_clients() -> Result<()> {
            let mut runner = AbuseRunner::start(512 * MIB, 20_000).await?;
            for (abuse, lasting) in
                [(Abuse::HeavyQueries(50), 0), (Abuse::SilentWriters(100), 3), (Abuse::Idle(2000), 3)]
            {
                let result = runner.run(abuse, Duration::from_secs(lasting)).await?;
                ensure!(result.accepted() >= 0.95, "{result:?}");
                if let Abuse::Idle(count) = abuse {
                    let [most, before] = result.resident_bytes;
                    ensure!(most.saturating_sub(before) < count as u64 * 15_000, "{result:?}");
                }
            }
            runner.wait_connections(50, Duration::from_secs(20)).await?;
            runner.finish().await
        }
    }
}
