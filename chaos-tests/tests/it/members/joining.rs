//! Tests that nodes form a single cluster, whatever the order of join lists, addresses and starts.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use saturn_chaos_tests::{
    Cluster, ClusterOptions, Endpoint, LogTolerance, PrivateNetwork, eventually, in_private_network,
};

const LIMIT: Duration = Duration::from_secs(60);
/// How long the name server does not respond.
const SILENCE: Duration = Duration::from_secs(30);

/// The numbers below `count`, in random order.
fn shuffled(rng: &mut fastrand::Rng, count: usize) -> Vec<usize> {
    let mut all: Vec<usize> = (0..count).collect();
    rng.shuffle(&mut all);
    all
}

/// Checks that all nodes belong to the same cluster, and that each sees all others.
async fn check_single_cluster(cluster: &Cluster) -> Result<String> {
    let mut clusters = BTreeSet::new();
    for index in 0..cluster.size() {
        let report = Endpoint::plain(&cluster.url(index)).data("/api/v1/status/ring", &[]).await?;
        let members = report["members"].as_array().context("members")?;
        let alive = members.iter().filter(|member| member["state"] == "alive").count();
        ensure!(alive == cluster.size(), "node {index} sees {alive} members alive: {report}");
        clusters.insert(report["cluster"].as_str().context("no cluster")?.to_owned());
    }
    ensure!(clusters.len() == 1, "{clusters:?}");
    Ok(clusters.pop_first().expect("there is one"))
}

fn addresses(order: &[usize]) -> Vec<Ipv4Addr> {
    order.iter().map(|index| PrivateNetwork::address(*index)).collect()
}

/// Forms a cluster of six nodes behind one DNS name, with addresses and starts in random order.
fn form_one_cluster(seeds: Range<u64>) -> Result<()> {
    in_private_network(async |network| {
        let dir = tempfile::tempdir()?;
        let names = network.serve_names(dir.path())?;
        for seed in seeds {
            let mut rng = fastrand::Rng::with_seed(seed);
            let join = Some("saturn.test:7946".to_owned());
            let options = ClusterOptions { nodes: 6, own_addresses: true, join, ..ClusterOptions::default() };
            let mut cluster = Cluster::new(options)?;
            // For some seeds, the name resolves only to nodes that have started, as in Kubernetes.
            let is_growing = seed % 2 == 1;
            let order = shuffled(&mut rng, 6);
            for (started, index) in order.iter().enumerate() {
                let mut listed = shuffled(&mut rng, 6);
                listed.retain(|node| !is_growing || order[..=started].contains(node));
                names.set(addresses(&listed));
                cluster.spawn(*index)?;
                tokio::time::sleep(Duration::from_millis(u64::try_from(rng.usize(..300))?)).await;
            }
            cluster.wait_ready().await.with_context(|| format!("seed {seed}"))?;
            eventually(&format!("one cluster of seed {seed}"), LIMIT, async || {
                check_single_cluster(&cluster).await.map(Some)
            })
            .await?;
            cluster.kill9_all()?;
            cluster.finish().await?;
        }
        Ok(())
    })
}

/// The join lists begin with different nodes, and one list names only a single node.
#[tokio::test]
async fn the_order_of_join_lists_does_not_matter() -> Result<()> {
    let mut cluster = Cluster::new(ClusterOptions { nodes: 3, ..ClusterOptions::default() })?;
    let all: Vec<String> = cluster.join_list().split(',').map(str::to_owned).collect();
    for (index, order) in [&[0, 1, 2][..], &[1, 0, 2], &[0]].into_iter().enumerate() {
        let list: Vec<&str> = order.iter().map(|node| all[*node].as_str()).collect();
        cluster.add_arg(index, format!("--cluster.join={}", list.join(",")));
        cluster.spawn(index)?;
    }
    cluster.wait_ready().await?;
    eventually("one cluster", LIMIT, async || check_single_cluster(&cluster).await.map(Some)).await?;
    cluster.finish().await
}

#[tokio::test]
async fn every_node_of_a_new_cluster_accepts_the_latest_commands_once_it_is_ready() -> Result<()> {
    // Not all nodes are in the Raft group that decides the metadata version, and the order of their starts varies.
    for _ in 0..4 {
        let mut cluster = Cluster::start(7).await?;
        let block = |index| {
            let query = format!("metric_{index}");
            cluster.spawn_saturnctl(index, &["tenant", "block-query", "--all", &query, "--reason", "unused"])
        };
        for outcome in futures::future::try_join_all((0..cluster.size()).map(block)).await? {
            outcome?;
        }
        cluster.kill9_all()?;
        cluster.finish().await?;
    }
    Ok(())
}

mod system {
    use super::*;

    #[test]
    fn nodes_behind_one_name_form_one_cluster_1() -> Result<()> {
        form_one_cluster(0..5)
    }

    #[test]
    fn nodes_behind_one_name_form_one_cluster_2() -> Result<()> {
        form_one_cluster(5..10)
    }

    #[test]
    fn nodes_behind_one_name_form_one_cluster_3() -> Result<()> {
        form_one_cluster(10..15)
    }

    #[test]
    fn nodes_behind_one_name_form_one_cluster_4() -> Result<()> {
        form_one_cluster(15..20)
    }

    /// All nodes restart with new addresses while DNS is down. They find each other once it responds.
    #[test]
    fn new_addresses_and_a_silent_name_server() -> Result<()> {
        in_private_network(async |network| {
            let dir = tempfile::tempdir()?;
            let names = network.serve_names(dir.path())?;
            names.set(addresses(&[0, 1, 2]));
            let join = Some("saturn.test:7946".to_owned());
            let options = ClusterOptions { nodes: 3, own_addresses: true, join, ..ClusterOptions::default() };
            let mut cluster = Cluster::start_with(options).await?;
            cluster.tolerate(LogTolerance::Warnings);
            let before = check_single_cluster(&cluster).await?;
            cluster.kill9_all()?;
            names.set(Vec::new());
            for index in 0..3 {
                cluster.set_address(index, PrivateNetwork::address(index + 10));
                cluster.spawn(index)?;
            }
            tokio::time::sleep(SILENCE).await;
            names.set(addresses(&[12, 10, 11]));
            cluster.wait_ready().await?;
            let after =
                eventually("one cluster", LIMIT, async || check_single_cluster(&cluster).await.map(Some))
                    .await?;
            ensure!(before == after, "it was {before}, and is {after}");
            cluster.finish().await
        })
    }
}
