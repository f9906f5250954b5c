//! Tests query results and warnings while nodes are down or partitioned.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, Links as _, LogTolerance, PrivateNetwork, QueryResponse, eventually,
    in_private_network, latency, now_ms, placement,
};

const TENANT: &str = "outages";
const LIMIT: Duration = Duration::from_secs(30);
const SERIES: usize = 50;

async fn write(cluster: &Cluster, index: usize, time_ms: i64) -> Result<()> {
    let series = |i: usize| Series::new(&[("__name__", "m"), ("i", &i.to_string())], &[(time_ms, 1.0)]);
    let series: Vec<Series> = (0..SERIES).map(series).collect();
    let response = cluster.endpoint(index, TENANT).write(&series).await?;
    ensure!(response.status == 204, "{response:?}");
    Ok(())
}

/// The number of requests to replicas that failed or were abandoned.
async fn undelivered_appends(cluster: &Cluster, index: usize) -> Result<u64> {
    let text = cluster.endpoint(index, TENANT).get("/metrics", &[]).await?.text;
    let names = ["saturn_replication_append_errors_total", "saturn_replication_background_drops_total"];
    let lines = text.lines().filter(|line| names.iter().any(|name| line.starts_with(name)));
    Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum())
}

/// Returns the other node that a query calls first. A hedged read may call further nodes.
async fn first_called(endpoint: &Endpoint, own: &str) -> Result<String> {
    let response = endpoint.get("/api/v1/query", &[("query", "count(m)"), ("trace", "1")]).await?;
    let mut called = response.text.split("ask node=").skip(1).filter_map(|rest| rest.split(' ').next());
    let first = called.find(|node| *node != own).with_context(|| format!("no call in {response:?}"))?;
    Ok(first.to_owned())
}

/// With two of three nodes down, the third returns its data only to requests that accept a partial result.
#[tokio::test]
async fn one_replica_serves_queries_with_a_warning() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let now = now_ms();
    write(&cluster, 0, now).await?;
    placement::equal_replicas(&cluster, &[0, 1, 2]).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster.kill9(0)?;
    cluster.kill9(1)?;
    let endpoint = cluster.endpoint(2, TENANT);
    let form = [("query", "count(m)".to_owned()), ("time", (now / 1000 + 1).to_string())];
    let partial = [("partial_response", "true")];
    let response = endpoint.request("POST", "/api/v1/query")?.query(&partial).form(&form).send().await?;
    ensure!(response.status() == 200, "{response:?}");
    ensure!(response.headers().get("cache-control").is_some_and(|value| value == "no-store"), "{response:?}");
    let result = QueryResponse::parse(&response.text().await?)?;
    ensure!(result.single()? == SERIES.to_string(), "{result:?}");
    ensure!(result.warnings.iter().any(|warning| warning.contains("incomplete")), "{result:?}");
    let names = endpoint.get("/api/v1/labels", &partial).await?;
    ensure!(names.status == 200 && names.text.contains("__name__"), "{names:?}");

    endpoint.post_form("/api/v1/query", &form).await?.check(503, "err-saturn-incomplete-result")?;
    let [time, start] = [now / 1000 + 1, now / 1000 - 60].map(|seconds| seconds.to_string());
    let parameters = [
        ("query", "m"),
        ("match[]", "m"),
        ("selector", "m"),
        ("start", &start),
        ("end", &time),
        ("step", "1"),
    ];
    for path in [
        "query_range",
        "query_exemplars",
        "series",
        "labels",
        "label/i/values",
        "search/metric_names",
        "metadata",
        "cardinality/active_series",
        "export",
    ] {
        endpoint.get(&format!("/api/v1/{path}"), &parameters).await?.check(503, "no quorum").context(path)?;
    }
    // Statistics always come from one replica of each shard.
    endpoint.get("/api/v1/status/tsdb", &[]).await?.check(200, "numSeries")?;
    endpoint.get("/federate", &parameters).await?.check(503, "no quorum")?;
    cluster.finish().await
}

/// Its latency shows if a response between nodes waits 40 ms for a TCP acknowledgement.
#[tokio::test]
async fn small_queries_are_complete() -> Result<()> {
    let cluster = Cluster::start(3).await?;
    let now = now_ms();
    write(&cluster, 0, now).await?;
    let endpoint = cluster.endpoint(0, TENANT);
    let mut times = Vec::new();
    for _ in 0..50 {
        let started = Instant::now();
        ensure!(endpoint.query("m{i=\"7\"}", now + 1000).await?.complete()?.single()? == "1");
        times.push(started.elapsed());
    }
    times.sort_unstable();
    latency::report("a small query", times[25]);
    cluster.finish().await
}

mod system {
    use super::*;

    /// Two nodes cannot reach each other, while the third reaches both. Queries avoid the cut link, and the operator is
    /// warned.
    #[test]
    fn partial_partition_is_avoided_by_queries_and_is_reported() -> Result<()> {
        in_private_network(async |network| {
            let options = ClusterOptions { nodes: 3, own_addresses: true, ..ClusterOptions::default() };
            let mut cluster = Cluster::start_with(options).await?;
            cluster.tolerate(LogTolerance::Warnings);
            let now = now_ms();
            write(&cluster, 0, now).await?;
            network.cut(0, 2)?;
            network.cut(2, 0)?;
            eventually("both complain of the other", LIMIT, async || {
                let text = cluster.doctor(1)?;
                for finding in ["cannot reach node-3", "cannot reach node-1"] {
                    ensure!(text.contains(finding), "{text}");
                }
                let status = cluster.saturnctl(0, &["ring", "status"])?;
                ensure!(status.contains("node-3: unreachable from node-1"), "{status}");
                Ok(Some(()))
            })
            .await?;
            for index in [0, 2] {
                let started = Instant::now();
                for _ in 0..10 {
                    let result = cluster.endpoint(index, TENANT).query("count(m)", now + 1000).await?;
                    ensure!(result.complete()?.single()? == SERIES.to_string());
                }
                latency::report("a query beside a cut link", started.elapsed() / 10);

                for _ in 0..10 {
                    let called =
                        first_called(&cluster.endpoint(index, TENANT), &cluster.nodes()[index].id).await?;
                    ensure!(called == "node-2", "node {index} waits for {called}, which it cannot reach");
                }
            }
            network.heal()?;
            eventually("all is well again", LIMIT + LIMIT, async || {
                let text = cluster.doctor(1)?;
                ensure!(text.contains("All checks passed."), "{text}");
                Ok(Some(()))
            })
            .await?;
            cluster.finish().await
        })
    }

    /// An isolated node reports its state, and catches up soon after the partition heals.
    #[test]
    fn isolated_node_catches_up_automatically() -> Result<()> {
        in_private_network(async |network| {
            let options = ClusterOptions { nodes: 3, own_addresses: true, ..ClusterOptions::default() };
            let mut cluster = Cluster::start_with(options).await?;
            cluster.tolerate(LogTolerance::Warnings);
            let now = now_ms();
            write(&cluster, 0, now - 2000).await?;
            network.isolate(2, 3)?;
            let alone = cluster.endpoint(2, TENANT);
            eventually("the node says that it is cut off", LIMIT, async || {
                let ready = alone.get("/-/ready", &[]).await?;
                ensure!(ready.status == 503 && ready.text.contains("too few members"), "{ready:?}");
                Ok(Some(()))
            })
            .await?;
            // A write that is still buffered in an open connection would arrive when the network heals. So wait
            // until that connection has timed out, and then until the first node has given up on the write.
            eventually("the others consider the node down", LIMIT, async || {
                let metrics = cluster.endpoint(0, TENANT).get("/metrics", &[]).await?.text;
                Ok(metrics.contains("saturn_ring_members{state=\"down\"} 1").then_some(()))
            })
            .await?;
            let before = undelivered_appends(&cluster, 0).await?;
            write(&cluster, 0, now).await?;
            eventually("the first node gives up on the write", LIMIT, async || {
                Ok((undelivered_appends(&cluster, 0).await? > before).then_some(()))
            })
            .await?;
            network.heal()?;
            eventually("the node may miss writes, and says so", LIMIT, async || {
                let text = cluster.doctor(0)?;
                ensure!(text.contains("may be missing writes since"), "{text}");
                Ok(Some(()))
            })
            .await?;
            eventually("all is well again", LIMIT + LIMIT, async || {
                let text = cluster.doctor(0)?;
                ensure!(text.contains("All checks passed."), "{text}");
                Ok(Some(()))
            })
            .await?;
            // Isolate the node again, so that it can only serve its own data.
            network.isolate(2, 3)?;
            let result = alone.query("count(m)", now + 1000).await?;
            ensure!(result.single()? == SERIES.to_string(), "{result:?}");
            let newest = alone.query("count(count_over_time(m[10s]) == 2)", now + 1000).await?;
            ensure!(newest.single()? == SERIES.to_string(), "{newest:?}");
            network.heal()?;
            cluster.finish().await
        })
    }

    /// Each node has its own address, by which the firewall rules distinguish nodes.
    #[test]
    fn packets_are_dropped_one_way() -> Result<()> {
        in_private_network(async |network| {
            let listener = std::net::UdpSocket::bind((PrivateNetwork::address(0), 9))?;
            let sender = std::net::UdpSocket::bind((PrivateNetwork::address(1), 9))?;
            listener.set_read_timeout(Some(Duration::from_millis(300)))?;
            let (mut buffer, to) = ([0; 1], listener.local_addr()?);
            sender.send_to(b"a", to)?;
            listener.recv_from(&mut buffer)?;
            network.cut(1, 0)?;
            sender.send_to(b"b", to)?;
            ensure!(listener.recv_from(&mut buffer).is_err(), "a packet came through a cut");
            network.heal()?;
            sender.send_to(b"c", to)?;
            listener.recv_from(&mut buffer)?;
            Ok(())
        })
    }

    mod exclusive {
        use super::*;

        /// Shorter than a node needs to give up its connections.
        const QUERY_TIMEOUT: &str = "4s";
        /// Enough different range queries that some are forwarded to each node.
        const RANGE_QUERIES: usize = 30;

        async fn count_series(endpoint: Endpoint, path: &str, query: String, time_ms: i64) -> Result<()> {
            let time = (time_ms / 1000 + 1).to_string();
            let times = ["time", "start", "end"].map(|name| (name, time.as_str()));
            let parameters =
                [&times[..], &[("query", &query), ("step", "1"), ("timeout", QUERY_TIMEOUT)]].concat();

            let started = Instant::now();
            let response = endpoint.get(path, &parameters).await?;
            latency::report("a query beside a node that cannot call", started.elapsed());

            response
                .check(200, &format!("\"{SERIES}\""))
                .with_context(|| format!("{path} on {}", endpoint.url()))?;
            QueryResponse::parse(&response.text)?.complete().map(drop)
        }

        /// The node accepts scans and forwarded queries, but cannot compare its samples with the other replicas.
        #[test]
        fn queries_do_not_wait_for_a_node_whose_calls_are_dropped() -> Result<()> {
            in_private_network(async |network| {
                let extra_args = vec!["--cluster.shards=8".to_owned()];
                let options = ClusterOptions {
                    nodes: 6,
                    zones: 3,
                    own_addresses: true,
                    extra_args,
                    ..ClusterOptions::default()
                };
                let mut cluster = Cluster::start_with(options).await?;
                cluster.tolerate(LogTolerance::Warnings);
                let now = now_ms();
                write(&cluster, 0, now).await?;
                cluster.endpoint(0, TENANT).query("m", now).await?.complete()?;

                network.block_calls(0)?;
                let mut queries = Vec::new();
                for node in 1..cluster.size() {
                    let endpoint = cluster.endpoint(node, TENANT);
                    queries.push(count_series(endpoint, "/api/v1/query", "count(m)".to_owned(), now));
                }
                for number in 0..RANGE_QUERIES {
                    let endpoint = cluster.endpoint(1 + number % 5, TENANT);
                    let query = format!("count(m) + 0 * {number}");
                    queries.push(count_series(endpoint, "/api/v1/query_range", query, now));
                }
                futures::future::try_join_all(queries).await?;

                network.heal()?;
                cluster.finish().await
            })
        }
    }
}
