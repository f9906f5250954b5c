//! Kafka consumer: reads a topic as a member of a consumer group.
//!
//! Offsets are committed only when all earlier records are durable on a quorum, or permanently rejected.
//! After a failure the node continues from the committed offsets, and so may read records twice. That is
//! harmless: a sample without a timestamp gets that of its record.
//!
//! A record in a newer version of its format is not invalid, and all records after it are likely to be the
//! same. It stops its partition, so that they stay in the topic.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use krafka::Kafka;
use krafka::auth::{AuthConfig, TlsConfig};
use krafka::consumer::{AutoOffsetReset, Consumer, ConsumerRecord, IsolationLevel};
use saturn_cluster::tasks::until_true;
use saturn_formats::decoders::isolation::TENANT_HEADERS;
use saturn_formats::decoders::{ContentEncoding, ExpositionFormat, IngestFormat, Points};
use saturn_model::{MemoryPool, TenantId};

use super::{FLUSH_BYTES, RETRY_INTERVAL, Source, reject};
use crate::leader_state::total::DeltaSource;
use crate::sources::config::{KafkaSasl, KafkaTls, RecordFormat, SaslMechanism, TopicConfig};

const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for leaving the consumer group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of records per poll.
const RECORDS_MAX: i32 = 5000;
const FETCH_BYTES_MAX: i32 = 8 << 20;
/// Maximum size of a decompressed record.
const RECORD_BYTES_MAX: usize = 32 << 20;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

pub(crate) async fn run(source: Source, config: TopicConfig) {
    let mut topic = Topic {
        source: &source,
        config: &config,
        consumer: None,
        reported: Vec::new(),
        stopped: HashMap::new(),
    };
    let reading = async {
        // A node that cannot store samples must not take partitions from nodes that can.
        source.buffer(&config.tenant).await;
        loop {
            if let Err(error) = topic.read().await {
                source.ingest.metrics.kafka_failures.inc();
                source.warn("cannot read from Kafka; reconnecting", &format!("{error:#}"));
                topic.leave().await;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    };
    tokio::select! {
        () = reading => {}
        () = until_true(source.stop.clone()) => {}
    }
    topic.leave().await;
}

struct Topic<'a> {
    source: &'a Source,
    config: &'a TopicConfig,
    consumer: Option<Consumer>,
    /// The labels under which the lag is reported.
    reported: Vec<[(&'static str, String); 2]>,
    /// The reason for each stopped partition.
    stopped: HashMap<i32, String>,
}

impl Topic<'_> {
    async fn leave(&mut self) {
        self.report(Vec::new());
        self.stopped.clear();
        if let Some(consumer) = self.consumer.take() {
            // If this fails, the group notices after the session timeout.
            let _ = tokio::time::timeout(LEAVE_TIMEOUT, consumer.close()).await;
        }
    }

    /// Reads some records, stores them, and commits their offsets.
    async fn read(&mut self) -> anyhow::Result<()> {
        let Some(consumer) = &self.consumer else {
            self.consumer = Some(connect(self.config).await?);
            return Ok(());
        };
        let (topic, mut records) = (&self.config.topic, consumer.poll(POLL_TIMEOUT).await?);
        if !records.is_empty() {
            let unsupported = first_unsupported(self.config, &records);
            records.retain(|record| {
                unsupported.get(&record.partition).is_none_or(|(offset, _)| record.offset < *offset)
            });
            for (partition, (offset, reason)) in unsupported {
                consumer.seek(topic, partition, offset).await?;
                consumer.pause(topic, &[partition]).await;
                self.stopped.insert(partition, format!("partition {partition}, offset {offset}: {reason}"));
            }
            self.store(&records).await;
            consumer.commit().await.context("cannot commit Kafka offsets")?;
        }
        if !self.stopped.is_empty() {
            // A rebalance takes partitions away, and their next consumer stops at the same record.
            let paused = consumer.paused_partitions().await;
            self.stopped.retain(|partition, _| paused.contains(&(topic.clone(), *partition)));
        }
        if let Some(reason) = self.stopped.values().next() {
            self.source.ingest.metrics.kafka_failures.inc();
            self.source.warn("cannot read from Kafka; the partition is stopped", reason);
        }
        let lags = consumer.lag().await.into_iter().filter_map(|(of, lag)| Some((of.partition, lag.lag?)));
        self.report(lags.collect());
        Ok(())
    }

    fn report(&mut self, lags: Vec<(i32, u64)>) {
        let (gauges, before) = (&self.source.ingest.metrics.kafka_lag, std::mem::take(&mut self.reported));
        for (partition, lag) in lags {
            let labels = [("topic", self.config.topic.clone()), ("partition", partition.to_string())];
            gauges.get_or_create(&labels).set(lag.cast_signed());
            self.reported.push(labels);
        }
        before
            .iter()
            .filter(|labels| !self.reported.contains(labels))
            .for_each(|labels| _ = gauges.remove(labels));
    }

    async fn store(&self, records: &[ConsumerRecord]) {
        let Self { source, config, .. } = self;
        let mut by_tenant: HashMap<TenantId, Vec<&ConsumerRecord>> = HashMap::new();
        for record in records {
            by_tenant
                .entry(tenant_of(config, record).unwrap_or_else(|_| config.tenant.clone()))
                .or_default()
                .push(record);
        }
        for (tenant, records) in by_tenant {
            let mut records = records.into_iter();
            while records.len() > 0 {
                let mut points = source.buffer(&tenant).await;
                while points.bytes() < FLUSH_BYTES
                    && let Some(record) = records.next()
                {
                    points.now_ms =
                        if record.timestamp > 0 { record.timestamp } else { source.ingest.clock.now_ms() };
                    let (named, position) = (points.skipped.messages.len(), || {
                        format!("partition {}, offset {}", record.partition, record.offset)
                    });
                    let (samples, invalid) = (points.iter().len(), points.skipped.count);
                    match tenant_of(config, record).and_then(|_| decode(config.format, record, &mut points)) {
                        Ok(()) => points.skipped.messages[named..]
                            .iter_mut()
                            .for_each(|text| *text = format!("{}: {text}", position())),
                        Err(error) => reject(&mut points, format!("{}: {error}", position())),
                    }
                    if points.iter().len() == samples && points.skipped.count > invalid {
                        source.ingest.metrics.kafka_skipped_records.inc();
                    }
                }
                source.store(&tenant, points, DeltaSource::Client).await;
            }
        }
    }
}

/// Returns the offset of each partition's first record that must stop it, with the reason.
fn first_unsupported(config: &TopicConfig, records: &[ConsumerRecord]) -> HashMap<i32, (i64, String)> {
    let mut found = HashMap::new();
    for record in records.iter().filter(|_| !config.skip_unsupported_versions) {
        if let Err(error) = check_version(config.format, record) {
            found.entry(record.partition).or_insert_with(|| (record.offset, error.to_string()));
        }
    }
    found
}

fn check_version(format: RecordFormat, record: &ConsumerRecord) -> anyhow::Result<()> {
    let header = record.header("Version").flatten().filter(|_| format == RecordFormat::Mimir);
    let version = header.and_then(|bytes| bytes[..].try_into().ok()).map_or(0, u32::from_be_bytes);
    ensure!(
        version <= 1,
        "Mimir record version {version} is not supported: set -ingest-storage.kafka.producer-record-version=1 in Mimir \
         (err-saturn-kafka-record-version)"
    );
    Ok(())
}

fn tenant_of(config: &TopicConfig, record: &ConsumerRecord) -> anyhow::Result<TenantId> {
    let header = |name: &str| record.header_str(name).or_else(|| record.header_str(&name.to_lowercase()));
    let mut in_headers = TENANT_HEADERS.into_iter().filter_map(header);
    let in_header = in_headers.next();
    anyhow::ensure!(
        in_headers.all(|other| Some(other) == in_header),
        "record headers specify conflicting tenants"
    );
    let named = in_header.or(record.key_str().filter(|_| config.format == RecordFormat::Mimir));
    Ok(named.map_or_else(|| Ok(config.tenant.clone()), TenantId::new)?)
}

fn decode(format: RecordFormat, record: &ConsumerRecord, points: &mut Points) -> anyhow::Result<()> {
    check_version(format, record)?;
    let Some(value) = &record.value else { return Ok(()) };
    let format = match format {
        RecordFormat::RemoteWrite => {
            let encoding =
                if value.starts_with(&ZSTD_MAGIC) { ContentEncoding::Zstd } else { ContentEncoding::Snappy };
            let request =
                encoding.decompress(value, RECORD_BYTES_MAX, &MemoryPool::unlimited().empty_reservation())?;
            return Ok(IngestFormat::RemoteWrite.decode(&request, points)?);
        }
        RecordFormat::Mimir => IngestFormat::RemoteWrite,
        RecordFormat::OtlpProto => IngestFormat::Otlp,
        RecordFormat::OtlpJson => IngestFormat::OtlpJson,
        RecordFormat::Influx => IngestFormat::Influx { precision_ns: None, database: Default::default() },
        RecordFormat::Graphite => IngestFormat::Graphite,
        RecordFormat::Text => IngestFormat::Text(ExpositionFormat::Classic),
        RecordFormat::Json => IngestFormat::Json,
        RecordFormat::PrometheusKafkaAdapter => IngestFormat::KafkaAdapter,
    };
    Ok(format.decode(value, points)?)
}

async fn connect(config: &TopicConfig) -> anyhow::Result<Consumer> {
    let mut security = config.sasl.as_ref().map_or_else(|| Ok(AuthConfig::plaintext()), sasl)?;
    if let Some(KafkaTls { ca_file, cert_file, key_file }) = &config.tls {
        let mut tls = ca_file
            .as_ref()
            .map_or_else(|| TlsConfig::new().with_native_roots(), |file| TlsConfig::new().with_ca_cert(file));
        if let Some(certificate) = cert_file {
            tls = tls.with_client_cert(certificate, key_file.as_ref().unwrap_or(certificate));
        }
        security = security.with_tls(tls);
    }
    let kafka =
        Kafka::builder(config.brokers.join(",")).client_id("saturn").security(security).connect().await?;
    let consumer = kafka
        .consumer(config.group.clone().unwrap_or_else(|| format!("saturn-{}", config.topic)))
        .enable_auto_commit(false)
        .isolation_level(IsolationLevel::ReadCommitted)
        .auto_offset_reset(AutoOffsetReset::Earliest)
        .session_timeout(config.session_timeout)
        .heartbeat_interval(config.session_timeout / 10)
        .max_poll_records(RECORDS_MAX)
        .max_buffered_records(RECORDS_MAX)
        .fetch_max_bytes(FETCH_BYTES_MAX)
        .metrics_push(false)
        .build()
        .await?;
    consumer.subscribe([&config.topic]).await?;
    Ok(consumer)
}

fn sasl(KafkaSasl { mechanism, username, password_file }: &KafkaSasl) -> anyhow::Result<AuthConfig> {
    let password = saturn_formats::text_file::read_secret(password_file)
        .with_context(|| format!("cannot read {}", password_file.display()))?;
    Ok(match mechanism {
        SaslMechanism::Plain => AuthConfig::sasl_plain(username, password),
        SaslMechanism::ScramSha256 => AuthConfig::sasl_scram_sha256(username, password),
        SaslMechanism::ScramSha512 => AuthConfig::sasl_scram_sha512(username, password),
    })
}

#[cfg(test)]
mod tests {
    use krafka::Record;
    use krafka::testing::FakeBroker;

    use super::*;

    /// The broker of the black-box tests does not report aborted transactions, so this uses the library's.
    #[tokio::test]
    async fn aborted_transactions_are_skipped() -> anyhow::Result<()> {
        let broker = FakeBroker::start().await?;
        broker.create_topic("lines", 1);
        let kafka = Kafka::builder(broker.bootstrap_servers()).connect().await?;
        let producer = kafka.producer().build_transactional("test").await?;
        for (line, is_committed) in [("a value=1", false), ("b value=1", true)] {
            producer.begin()?;
            let _ = producer.send(Record::new("lines", line)).await?;
            if is_committed { producer.commit().await? } else { producer.abort().await? }
        }
        let text = format!(
            "{{brokers: ['{}'], topic: lines, format: influx, tenant: a}}",
            broker.bootstrap_servers()
        );
        let consumer = connect(&saturn_formats::yaml::from_str(&text)?).await?;
        let first = tokio::time::timeout(Duration::from_secs(30), async {
            loop {
                if let Some(record) = consumer.poll(POLL_TIMEOUT).await?.into_iter().next() {
                    return anyhow::Ok(record);
                }
            }
        });
        assert_eq!(first.await??.value.as_deref(), Some(&b"b value=1"[..]));
        Ok(())
    }
}
