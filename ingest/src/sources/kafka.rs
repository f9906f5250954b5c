//! Kafka consumer: reads a topic as a member of a consumer group.
//!
//! Offsets are committed only when all earlier records are durable on a quorum, or permanently rejected.
//! After a failure the node continues from the committed offsets, and so may read records twice. That is
//! harmless: a sample without a timestamp gets that of its record.
//!
//! A record in a newer version of its format is not invalid, and all records after it are likely to be the
//! same. It stops its partition, so that they stay in the topic.

mod batch_size;
mod client;
mod progress;
mod records;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use rdkafka::consumer::{CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};
use saturn_cluster::tasks::until_true;

use self::batch_size::BatchSize;
use self::client::{Client, Consumer, Isolation};
use self::records::Record;
use super::{RETRY_INTERVAL, Source};
use crate::sources::config::TopicConfig;

const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of records per poll.
const RECORDS_MAX: usize = 5000;
const CREDENTIALS_CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn run(source: Source, config: TopicConfig) {
    let assigned = Mutex::default();
    let mut reader = Reader {
        source: &source,
        config: &config,
        assigned: &assigned,
        batch_size: BatchSize::default(),
        session: None,
    };
    let reading = async {
        // A node that cannot store samples must not take partitions from nodes that can.
        source.buffer(&config.tenant).await;
        reader.run().await;
    };

    tokio::select! {
        () = reading => {}
        () = progress::watch(&source, &config, &assigned) => {}
        () = until_true(source.stop.clone()) => {}
    }
    reader.leave().await;
}

impl Source {
    fn kafka_failure(&self, what: &'static str, error: &str) {
        self.ingest.metrics.kafka_failures.inc();
        self.warn(what, error);
    }
}

struct Reader<'a> {
    source: &'a Source,
    config: &'a TopicConfig,
    /// The partitions that this node reads.
    assigned: &'a Mutex<BTreeSet<i32>>,
    batch_size: BatchSize,
    session: Option<Session>,
}

/// A membership in the consumer group.
struct Session {
    client: Client,
    credentials_checked: Instant,
    /// The offsets that were committed since the last rebalance.
    committed: BTreeMap<i32, i64>,
    /// The offset at which each stopped partition has stopped, with the reason. Later records are discarded.
    stopped: HashMap<i32, (i64, String)>,
}

/// The result of a poll.
#[derive(Default)]
struct Batch {
    records: Vec<Record>,
    /// For each partition, the offset after its records and after the markers of transactions.
    positions: BTreeMap<i32, i64>,
    /// After a rebalance: the assigned partitions, which are read from their committed offsets.
    assigned: Option<BTreeSet<i32>>,
    /// An error from which the client recovers by itself.
    error: Option<KafkaError>,
}

impl Reader<'_> {
    async fn run(&mut self) {
        loop {
            if let Err(error) = self.read().await {
                self.source.kafka_failure("cannot read from Kafka; reconnecting", &format!("{error:#}"));
                self.leave().await;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn leave(&mut self) {
        self.assigned.lock().clear();
        if let Some(session) = self.session.take() {
            session.client.close().await;
        }
    }

    /// Reads some records, stores them, and commits their offsets.
    async fn read(&mut self) -> Result<()> {
        let Self { source, config, .. } = *self;
        if self.session.as_mut().is_some_and(|session| session.has_old_credentials(config)) {
            self.leave().await;
        }
        let session = match &mut self.session {
            Some(session) => session,
            None => self.session.insert(Session::join(config).await?),
        };

        let bytes_max = self.batch_size.bytes();
        let batch = session.client.call(move |consumer| poll(consumer, bytes_max)).await?;
        let Batch { mut records, mut positions, assigned, error } = batch;
        if let Some(assigned) = assigned {
            *self.assigned.lock() = assigned;
            session.committed.clear();
            session.stopped.clear();
        }
        if let Some(error) = error {
            source.kafka_failure("cannot read from Kafka; retrying", &error.to_string());
        }

        session.stop_at_unsupported(config, &mut records, &mut positions);
        if let Some((partition, (offset, reason))) = session.stopped.iter().next() {
            let text = format!("partition {partition}, offset {offset}: {reason}");
            source.kafka_failure("cannot read from Kafka; the partition is stopped", &text);
        }

        let began = Instant::now();
        records::store(source, config, &records).await;
        self.batch_size.adjust(records.iter().map(Record::bytes).sum(), began.elapsed());

        // The next commit includes these offsets, unless a rebalance has given their partitions away.
        if let Err(error) = session.commit(&config.topic, positions).await {
            source.kafka_failure("cannot read from Kafka; retrying", &format!("{error:#}"));
        }
        Ok(())
    }
}

impl Session {
    async fn join(config: &TopicConfig) -> Result<Self> {
        let client = Client::new(config, Isolation::Committed)?;
        let topic = config.topic.clone();
        client.call(move |consumer| Ok(consumer.subscribe(&[&topic])?)).await?;
        Ok(Self {
            client,
            credentials_checked: Instant::now(),
            committed: BTreeMap::new(),
            stopped: HashMap::new(),
        })
    }

    fn has_old_credentials(&mut self, config: &TopicConfig) -> bool {
        if self.credentials_checked.elapsed() < CREDENTIALS_CHECK_INTERVAL {
            return false;
        }
        self.credentials_checked = Instant::now();
        self.client.has_old_credentials(config)
    }

    /// Removes the records from each partition's first unsupported one on, and keeps its position there.
    fn stop_at_unsupported(
        &mut self,
        config: &TopicConfig,
        records: &mut Vec<Record>,
        positions: &mut BTreeMap<i32, i64>,
    ) {
        for (partition, stop) in records::first_unsupported(config, records) {
            self.stopped.entry(partition).or_insert(stop);
        }
        records.retain(|record| {
            self.stopped.get(&record.partition).is_none_or(|(offset, _)| record.offset < *offset)
        });
        positions.extend(self.stopped.iter().map(|(partition, (offset, _))| (*partition, *offset)));
    }

    async fn commit(&mut self, topic: &str, mut positions: BTreeMap<i32, i64>) -> Result<()> {
        positions.retain(|partition, offset| self.committed.get(partition) != Some(offset));
        if positions.is_empty() {
            return Ok(());
        }

        let mut list = TopicPartitionList::new();
        for (partition, offset) in &positions {
            list.add_partition_offset(topic, *partition, Offset::Offset(*offset))?;
        }
        let commit = move |consumer: &Consumer| {
            consumer.commit(&list, CommitMode::Sync).context("cannot commit Kafka offsets")
        };
        self.client.call(commit).await?;
        self.committed.extend(positions);
        Ok(())
    }
}

/// Waits for a record, and adds those that have already arrived.
fn poll(consumer: &Consumer, bytes_max: usize) -> Result<Batch> {
    let mut batch = Batch::default();
    let mut bytes = 0;
    while batch.records.len() < RECORDS_MAX && bytes < bytes_max {
        let timeout = if batch.records.is_empty() { POLL_TIMEOUT } else { Duration::ZERO };
        match consumer.poll(timeout) {
            Some(Ok(message)) => {
                let record = Record::of(&message);
                bytes += record.bytes();
                batch.records.push(record);
                continue;
            }
            Some(Err(error @ KafkaError::MessageConsumptionFatal(_))) => return Err(error.into()),
            Some(Err(error)) if !is_of_one_connection(&error) => batch.error = Some(error),
            Some(Err(_)) | None => {}
        }
        break;
    }

    // A rebalance ends a poll. The next owner of the partitions reads these records again.
    if consumer.context().take_rebalance() {
        let assigned = consumer.assignment()?.elements().iter().map(|element| element.partition()).collect();
        return Ok(Batch { assigned: Some(assigned), ..Batch::default() });
    }
    batch.positions = progress::by_partition(&consumer.position()?)?;
    Ok(batch)
}

/// Whether an error says only that a broker is away. That is no failure while the others have all partitions.
fn is_of_one_connection(error: &KafkaError) -> bool {
    use RDKafkaErrorCode::{AllBrokersDown, BrokerTransportFailure, Resolve};
    matches!(error.rdkafka_error_code(), Some(AllBrokersDown | BrokerTransportFailure | Resolve))
}
