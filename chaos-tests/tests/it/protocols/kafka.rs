//! Tests the Kafka consumer against librdkafka's mock cluster.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer as _};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use rdkafka::{ClientConfig, TopicPartitionList};
use saturn_chaos_tests::{Cluster, LogTolerance, eventually, now_ms};
use serde_json::{Value, json};

use crate::protocols::{cluster_with, wait_for_value};

const LIMIT: Duration = Duration::from_secs(120);
const TOPIC: &str = "lines";
const LAG: &str = "saturn_node_kafka_lag_records";
const PARTITIONS: i32 = 6;
const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

pub(crate) struct Brokers {
    mock: MockCluster<'static, DefaultProducerContext>,
    /// The time of the first record.
    start_ms: i64,
}

impl Brokers {
    pub(crate) fn start() -> Result<Self> {
        let mock = MockCluster::new(3)?;
        mock.create_topic(TOPIC, PARTITIONS, 3)?;
        Ok(Self { mock, start_ms: now_ms() - 60_000 })
    }

    pub(crate) fn sources(&self, format: &str) -> Value {
        let brokers = Vec::from_iter(self.mock.bootstrap_servers().split(',').map(str::to_owned));
        json!({"kafka": [{"brokers": brokers, "topic": TOPIC, "format": format, "tenant": "shop", "session_timeout": "6s"}]})
    }

    fn settings(&self) -> ClientConfig {
        let mut settings = ClientConfig::new();
        settings.set("bootstrap.servers", self.mock.bootstrap_servers());
        settings
    }

    /// Writes a record for each number: a gauge, and a delta of 1.
    fn produce(&self, numbers: Range<i32>) -> Result<()> {
        let codec = CODECS[usize::try_from(numbers.start / 100)? % CODECS.len()];
        let producer: BaseProducer = self.settings().set("compression.codec", codec).create()?;
        for number in numbers {
            let partition = number % PARTITIONS;
            let time_ms = self.start_ms + i64::from(number) * 10;
            let point = |value: i32| {
                let attributes = json!([{"key": "p", "value": {"intValue": partition}}]);
                json!({"asInt": value, "timeUnixNano": time_ms * 1_000_000, "attributes": attributes})
            };
            let mut delta = point(1);
            delta["startTimeUnixNano"] = json!((time_ms - 60) * 1_000_000);
            let metrics = json!([
                {"name": "number", "gauge": {"dataPoints": [point(number)]}},
                {"name": "orders", "sum": {"aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [delta]}},
            ]);

            let payload = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).to_string();
            let record =
                BaseRecord::<(), _>::to(TOPIC).partition(partition).timestamp(time_ms).payload(&payload);
            producer.send(record).map_err(|(error, _)| error)?;
        }
        Ok(producer.flush(LIMIT)?)
    }

    fn consumer(&self) -> Result<BaseConsumer> {
        Ok(self.settings().set("group.id", format!("saturn-{TOPIC}")).create()?)
    }

    fn committed(consumer: &BaseConsumer) -> Result<i64> {
        let mut list = TopicPartitionList::new();
        list.add_partition_range(TOPIC, 0, PARTITIONS - 1);
        let list = consumer.committed_offsets(list, Duration::from_secs(5))?;
        let offsets = list.elements().into_iter().filter_map(|element| element.offset().to_raw());
        Ok(offsets.map(|offset| offset.max(0)).sum())
    }

    async fn wait_for_commits(&self, records: i64) -> Result<()> {
        self.wait_for_commits_in(records..records + 1).await
    }

    async fn wait_for_commits_in(&self, records: Range<i64>) -> Result<()> {
        let consumer = self.consumer()?;
        eventually("offsets are committed", LIMIT, async || {
            let committed = Self::committed(&consumer)?;
            ensure!(records.contains(&committed), "{committed} instead of {records:?}");
            Ok(Some(()))
        })
        .await
    }

    /// Waits until the only node reports the uncommitted part of the produced records as its lag, and returns it.
    async fn wait_for_lag(&self, cluster: &Cluster, produced: i64) -> Result<i64> {
        let consumer = self.consumer()?;
        eventually("the lag is reported", LIMIT, async || {
            let text = cluster.endpoint(0, "shop").get("/metrics", &[]).await?.text;
            let mut lag = 0;
            for partition in 0..PARTITIONS {
                let series = format!(r#"{LAG}{{topic="{TOPIC}",partition="{partition}"}} "#);
                let value = text.lines().find_map(|line| line.strip_prefix(&series));
                lag += value.with_context(|| format!("no {series}"))?.parse::<i64>()?;
            }

            let uncommitted = produced - Self::committed(&consumer)?;
            ensure!(lag == uncommitted, "{lag} instead of {uncommitted}");
            Ok(Some(lag))
        })
        .await
    }
}

async fn failures(cluster: &Cluster) -> Result<f64> {
    let text = cluster.endpoint(0, "shop").get("/metrics", &[]).await?.text;
    let value = text.lines().find_map(|line| line.strip_prefix("saturn_node_kafka_failures_total "));
    Ok(value.context("no such metric")?.parse()?)
}

/// Waits until the node has logged a reason, and keeps counting failures.
async fn wait_for_failures(cluster: &Cluster, reason: &str) -> Result<()> {
    eventually(reason, LIMIT, async || Ok(cluster.log_text(0)?.contains(reason).then_some(()))).await?;
    let before = failures(cluster).await?;
    eventually("failures are counted", LIMIT, async || Ok((failures(cluster).await? > before).then_some(())))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_consumers_lose_and_repeat_nothing_through_rebalances_outages_and_kills() -> Result<()> {
    let brokers = Brokers::start()?;
    let mut cluster = cluster_with(&[(); 3].map(|()| brokers.sources("otlp_json"))).await?;
    cluster.tolerate(LogTolerance::Errors);
    brokers.produce(0..100)?;
    brokers.wait_for_commits(100).await?;

    // These records are stored, but not committed when their consumer is killed.
    let refused = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE; 500];
    brokers.mock.request_errors(RDKafkaApiKey::OffsetCommit, &refused);
    brokers.produce(100..200)?;
    wait_for_value(&cluster.endpoint(0, "shop"), "sum(count_over_time(number[1h]))", "200").await?;
    cluster.kill9(1)?;
    brokers.produce(200..300)?;
    brokers.mock.clear_request_errors(RDKafkaApiKey::OffsetCommit);
    brokers.wait_for_commits(300).await?;

    cluster.restart(1).await?;
    brokers.produce(300..400)?;
    (1..=3).try_for_each(|broker| brokers.mock.broker_down(broker))?;
    cluster.kill9(2)?;
    cluster.restart(2).await?;
    (1..=3).try_for_each(|broker| brokers.mock.broker_up(broker))?;
    brokers.produce(400..500)?;
    cluster.terminate(0).await?;
    brokers.produce(500..600)?;
    cluster.restart(0).await?;
    brokers.wait_for_commits(600).await?;

    let shop = cluster.endpoint(0, "shop");
    wait_for_value(&shop, "sum(count_over_time(number[1h]))", "600").await?;
    wait_for_value(&shop, "sum(sum_over_time(number[1h]))", &(0..600).sum::<u32>().to_string()).await?;
    wait_for_value(&shop, "sum(last_over_time(orders_total[1h]))", "600").await?;
    cluster.finish().await
}

/// A broker stores the name of a header as it comes (`DefaultRecord.java` in Kafka).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_header_name_may_be_any_bytes() -> Result<()> {
    let brokers = Brokers::start()?;
    let mut sources = brokers.sources("text");
    sources["kafka"][0]["tenants"] = json!(["mail"]);
    let cluster = cluster_with(&[sources]).await?;

    let latin_1 = std::hint::black_box(b"r\xe9gion");
    #[expect(unsafe_code, reason = "the crate's producer takes only text")]
    // SAFETY: the producer only copies the bytes.
    let key = unsafe { str::from_utf8_unchecked(latin_1) };
    let headers = OwnedHeaders::new()
        .insert(Header { key, value: Some("eu") })
        .insert(Header { key: "empty", value: None::<&str> })
        .insert(Header { key: "X-Scope-OrgID", value: Some("mail") });
    let producer: BaseProducer = brokers.settings().create()?;
    let record = BaseRecord::<(), _>::to(TOPIC).payload("odd 1\n").headers(headers);
    producer.send(record).map_err(|(error, _)| error)?;
    producer.flush(LIMIT)?;

    wait_for_value(&cluster.endpoint(0, "mail"), "odd", "1").await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_lack_of_progress_counts_as_a_failure() -> Result<()> {
    let brokers = Brokers::start()?;
    let mut cluster = cluster_with(&[brokers.sources("otlp_json")]).await?;
    cluster.tolerate(LogTolerance::Warnings);
    brokers.produce(0..100)?;
    brokers.wait_for_commits(100).await?;
    ensure!(failures(&cluster).await? == 0.0, "{}", cluster.log_text(0)?);

    // The client retries this error silently.
    let silent = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION; 5000];
    brokers.mock.request_errors(RDKafkaApiKey::Fetch, &silent);
    brokers.produce(100..200)?;
    brokers.produce(200..300)?;
    wait_for_failures(&cluster, "the consumer group makes no progress").await?;
    ensure!(brokers.wait_for_lag(&cluster, 300).await? > 0);

    brokers.mock.clear_request_errors(RDKafkaApiKey::Fetch);
    brokers.wait_for_commits(300).await?;
    ensure!(brokers.wait_for_lag(&cluster, 300).await? == 0);

    (1..=3).try_for_each(|broker| brokers.mock.broker_down(broker))?;
    wait_for_failures(&cluster, "the brokers do not report offsets").await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_behind_a_rate_limit_is_committed_in_small_steps() -> Result<()> {
    let brokers = Brokers::start()?;
    let mut cluster = cluster_with(&[brokers.sources("otlp_json")]).await?;
    cluster.tolerate(LogTolerance::Warnings);
    cluster
        .saturnctl(0, &["tenant", "set", "--tenant", "shop", "write_rate_max=50", "write_burst_max=50"])?;

    brokers.produce(0..3000)?;
    brokers.wait_for_commits_in(1..200).await?;
    cluster.saturnctl(0, &["tenant", "unset", "--tenant", "shop", "write_rate_max", "write_burst_max"])?;
    brokers.wait_for_commits(3000).await?;
    wait_for_value(&cluster.endpoint(0, "shop"), "sum(last_over_time(orders_total[1h]))", "3000").await?;
    cluster.finish().await
}
