//! Tests the lag of a standby while two nodes of the primary cannot reach each other.

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Cluster, ClusterOptions, Links as _, LogTolerance, in_private_network, now_ms};

use crate::regions::pair::Region;
use crate::regions::{TENANT, options, register, write};

const SERIES: usize = 100;

/// Both nodes lead shards, miss the writes of the other, and get no heartbeat that says so.
#[test]
fn the_lag_does_not_hide_writes_that_a_shard_leader_has_missed() -> Result<()> {
    in_private_network(async |network| {
        let extra_args = vec!["--cluster.region=eu".to_owned(), "--cluster.shards=6".to_owned()];
        let primary = ClusterOptions { nodes: 3, own_addresses: true, extra_args, ..options() };
        let (mut eu, us) =
            tokio::try_join!(Cluster::start_with(primary), Region::start("us", options(), None))?;
        eu.tolerate(LogTolerance::Warnings);

        register(&eu, "us", &us.cluster).await?;
        register(&us.cluster, "eu", &eu).await?;
        eu.saturnctl(0, &["region", "replicate", TENANT, "--to", "us"])?;
        us.catch_up().await?;

        network.cut(1, 2)?;
        network.cut(2, 1)?;
        for node in [1, 2] {
            let series = |number: usize| {
                Series::new(&[("__name__", "load"), ("pod", &format!("{node}-{number}"))], &[(now_ms(), 1.0)])
            };
            write(&eu.endpoint(node, TENANT), &Vec::from_iter((0..SERIES).map(series))).await?;
        }

        us.catch_up().await?;
        let copied = us.count("load").await?;
        ensure!(copied == 2 * SERIES, "the standby has {copied} samples");

        network.heal()?;
        tokio::try_join!(eu.finish(), us.cluster.finish()).map(drop)
    })
}
