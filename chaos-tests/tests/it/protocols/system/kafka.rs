//! Tests the Kafka consumer while its broker is killed, and while the cluster has no quorum.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use saturn_chaos_tests::remote_write::{Series, encode};
use saturn_chaos_tests::{ObjectStore, Process, eventually, free_ports, now_ms};
use serde_json::json;

use crate::protocols::{LIMIT, cluster_with, python, wait_for_value};

/// Starts Tansu, a Kafka broker that keeps records and offsets in an object store.
fn broker(address: &str, store: &ObjectStore, dir: &Path) -> Result<Process> {
    let (mut command, url) = (Command::new(python(&["broker_binary"])?), format!("tcp://{address}"));
    command
        .args(["broker", "--listener-url", &url, "--advertised-listener-url", &url])
        .envs(store.environment());
    command.arg(format!("--storage-engine=s3://{}/", ObjectStore::BUCKET));
    Process::spawn("tansu", &mut command, &dir.join("tansu.log"))
}

#[tokio::test]
async fn no_record_is_lost_or_stored_twice() -> Result<()> {
    let (dir, address) = (tempfile::tempdir()?, format!("127.0.0.1:{}", free_ports(1)[0]));
    let store = ObjectStore::start(dir.path()).await?;
    let mut first = broker(&address, &store, dir.path())?;
    eventually("the topic is there", LIMIT, async || python(&["create_topic", &address, "lines"]).map(Some))
        .await?;
    let topic = json!({
        "brokers": [address], "topic": "lines", "format": "influx", "tenant": "shop", "tenants": ["other"],
        "session_timeout": "6s",
    });
    let mut cluster = cluster_with(&[json!({"kafka": [topic]}), json!({}), json!({})]).await?;
    let committed = async |records: &str| {
        eventually("offsets are committed", LIMIT, async || {
            Ok((python(&["committed", &address, "lines"])? == records).then_some(()))
        })
        .await
    };
    python(&["produce", &address, "0", "500"])?;
    committed("502").await?;
    let metrics = cluster.endpoint(0, "shop").get("/metrics", &[]).await?;
    metrics.check(200, "saturn_node_kafka_skipped_records_total 1\n")?;
    python(&["produce", &address, "500", "1000"])?;
    first.kill9()?;
    let _second = broker(&address, &store, dir.path())?;
    committed("1004").await?;

    // Only the consuming node gets these records, and then it is killed.
    cluster.kill9(1)?;
    cluster.kill9(2)?;
    python(&["produce", &address, "1000", "1500"])?;
    let shop = cluster.endpoint(0, "shop");
    eventually("the node has read them", LIMIT, async || {
        let both = cluster.endpoint(0, "shop|other");
        Ok((!both.query("{n=~'100.'}", now_ms()).await?.is_empty()).then_some(()))
    })
    .await?;
    ensure!(python(&["committed", &address, "lines"])? == "1004", "offsets were committed without a quorum");
    cluster.kill9(0)?;
    cluster.restart_all().await?;
    committed("1506").await?;
    wait_for_value(&shop, "sum(count_over_time(record[1h]))", "1500").await?;
    wait_for_value(&shop, "sum(last_over_time(record[1h]))", &(0..1500).sum::<u32>().to_string()).await?;
    wait_for_value(&cluster.endpoint(0, "other"), "sum(count_over_time(elsewhere[1h]))", "3").await?;
    ensure!(cluster.log_text(0)?.contains("offset 0: unable to parse"), "the bad record is not named");
    cluster.finish().await
}

#[tokio::test]
async fn unsupported_versions_stop_their_partition() -> Result<()> {
    let (dir, address) = (tempfile::tempdir()?, format!("127.0.0.1:{}", free_ports(1)[0]));
    let store = ObjectStore::start(dir.path()).await?;
    let _broker = broker(&address, &store, dir.path())?;
    eventually("the topic is there", LIMIT, async || python(&["create_topic", &address, "mimir"]).map(Some))
        .await?;
    let record = |partition: u8, version: u8, name: &str| {
        let request = encode(&[Series::new(&[("__name__", name)], &[(now_ms(), 1.0)])]);
        let hex: Vec<String> = request.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{partition}:{version}:{}", hex.concat())
    };
    let records =
        [record(0, 1, "before"), record(0, 2, "newer"), record(0, 1, "after"), record(1, 1, "beside")];
    python(&["produce_versions", &address, &records[0], &records[1], &records[2], &records[3]])?;
    let sources = |skip: bool| {
        json!({"kafka": [{
            "brokers": [address], "topic": "mimir", "format": "mimir", "tenant": "shop", "session_timeout": "6s",
            "skip_unsupported_versions": skip,
        }]})
    };
    let mut cluster = cluster_with(&[sources(false)]).await?;
    let shop = cluster.endpoint(0, "shop");
    wait_for_value(&shop, "before * beside", "1").await?;
    eventually("the partition is reported", LIMIT, async || {
        let is_logged = cluster.log_text(0)?.contains("partition 0, offset 1: Mimir record version 2");
        Ok((is_logged && python(&["committed", &address, "mimir"])? == "2").then_some(()))
    })
    .await?;
    let skipped = shop.query("newer or after", now_ms()).await?.complete()?;
    ensure!(skipped.is_empty(), "{skipped:?}");

    cluster.terminate(0).await?;
    std::fs::write(cluster.dir().join("sources-0.yml"), sources(true).to_string())?;
    cluster.restart(0).await?;
    wait_for_value(&shop, "after unless newer", "1").await?;
    shop.get("/metrics", &[]).await?.check(200, "saturn_node_kafka_skipped_records_total 1\n")?;
    cluster.finish().await
}
