//! Checks that a consumer group makes progress, by comparing its committed offsets with the ends of all partitions.
//!
//! The check has its own client, and does not ask the consumer. So it notices every cause: a partition that nobody
//! reads, a rebalance or transaction that never ends, a failing fetch or commit, and a node that cannot store samples.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use parking_lot::Mutex;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};

use super::client::{Client, Consumer, Isolation};
use crate::sources::Source;
use crate::sources::config::TopicConfig;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The offsets of a partition.
#[derive(Clone, Copy, Debug)]
struct Offsets {
    oldest: i64,
    committed: Option<i64>,
    end: i64,
}

impl Offsets {
    fn lag(self) -> i64 {
        let next = self.committed.filter(|committed| (self.oldest..=self.end).contains(committed));
        self.end - next.unwrap_or(self.oldest)
    }
}

/// The state of a partition since its committed offset last changed.
struct Progress {
    committed: Option<i64>,
    /// When it was last seen to advance, or to have no lag.
    advanced: Instant,
    is_gap_reported: bool,
}

/// The progress of all partitions.
struct Partitions {
    stall_after: Duration,
    known: BTreeMap<i32, Progress>,
}

impl Partitions {
    /// Records a partition's offsets, and describes its problem, if any.
    fn observe(&mut self, partition: i32, offsets: Offsets, now: Instant) -> Option<String> {
        let Offsets { oldest, committed, end } = offsets;
        let fresh = || Progress { committed, advanced: now, is_gap_reported: false };
        let progress = self.known.entry(partition).or_insert_with(fresh);
        if progress.committed != committed {
            *progress = fresh();
        } else if offsets.lag() == 0 {
            progress.advanced = now;
        }

        if let Some(committed) =
            committed.filter(|committed| *committed < oldest && !progress.is_gap_reported)
        {
            progress.is_gap_reported = true;
            return Some(format!(
                "partition {partition}: offsets {committed} to {} were deleted before they were read",
                oldest - 1
            ));
        }

        let stalled = now.duration_since(progress.advanced);
        (stalled > self.stall_after).then(|| {
            let next = end - offsets.lag();
            format!(
                "partition {partition} has stayed at offset {next} of {end} for {} seconds",
                stalled.as_secs()
            )
        })
    }
}

/// Reports failures, and the lag of the partitions in `assigned`. Runs forever.
pub(super) async fn watch(source: &Source, config: &TopicConfig, assigned: &Mutex<BTreeSet<i32>>) {
    // The group needs a session timeout to replace a dead member.
    let mut partitions = Partitions { stall_after: config.session_timeout * 3 / 2, known: BTreeMap::new() };
    let mut client = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let offsets = match fetch(&mut client, config).await {
            Ok(offsets) => offsets,
            Err(error) => {
                source.kafka_failure(
                    "cannot read from Kafka; the brokers do not report offsets",
                    &format!("{error:#}"),
                );
                continue;
            }
        };

        report_lag(source, config, &offsets, &assigned.lock());
        let now = Instant::now();
        for problem in
            offsets.iter().filter_map(|(partition, offsets)| partitions.observe(*partition, *offsets, now))
        {
            source.kafka_failure("cannot read from Kafka; the consumer group makes no progress", &problem);
        }
    }
}

fn report_lag(
    source: &Source,
    config: &TopicConfig,
    offsets: &BTreeMap<i32, Offsets>,
    assigned: &BTreeSet<i32>,
) {
    let gauges = &source.ingest.metrics.kafka_lag;
    for (partition, offsets) in offsets {
        let labels = [("topic", config.topic.clone()), ("partition", partition.to_string())];
        if assigned.contains(partition) {
            gauges.get_or_create(&labels).set(offsets.lag());
        } else {
            gauges.remove(&labels);
        }
    }
}

async fn fetch(client: &mut Option<Client>, config: &TopicConfig) -> Result<BTreeMap<i32, Offsets>> {
    client.take_if(|client| client.has_old_credentials(config));
    let client = match client {
        Some(client) => client,
        None => client.insert(Client::new(config, Isolation::Uncommitted)?),
    };

    let topic = config.topic.clone();
    client
        .call(move |consumer| {
            let offsets = offsets_of(consumer, &topic);

            // Polling delivers the reasons of connection errors.
            while consumer.poll(Duration::from_millis(1)).is_some() {}
            match (offsets, consumer.context().take_error()) {
                (Err(error), Some(reason)) => Err(anyhow!("{error:#}: {reason}")),
                (offsets, _) => offsets,
            }
        })
        .await
}

fn offsets_of(consumer: &Consumer, topic: &str) -> Result<BTreeMap<i32, Offsets>> {
    let metadata = consumer.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
    let described = metadata.topics().first().context("the topic does not exist")?;
    if let Some(error) = described.error() {
        bail!("{}", RDKafkaErrorCode::from(error));
    }

    let all_at = |offset| {
        let mut list = TopicPartitionList::new();
        for partition in described.partitions() {
            list.add_partition_offset(topic, partition.id(), offset)?;
        }
        anyhow::Ok(list)
    };
    // In this order, progress between the requests never looks like deleted records or an offset beyond the end.
    let oldest = by_partition(&consumer.offsets_for_times(all_at(Offset::Beginning)?, REQUEST_TIMEOUT)?)?;
    let committed = by_partition(&consumer.committed_offsets(all_at(Offset::Invalid)?, REQUEST_TIMEOUT)?)?;
    let ends = by_partition(&consumer.offsets_for_times(all_at(Offset::End)?, REQUEST_TIMEOUT)?)?;

    let of_partition = |id: i32| {
        let known = |offsets: &BTreeMap<i32, i64>| {
            offsets.get(&id).copied().with_context(|| format!("partition {id} has no leader"))
        };
        Ok((
            id,
            Offsets { oldest: known(&oldest)?, committed: committed.get(&id).copied(), end: known(&ends)? },
        ))
    };
    described.partitions().iter().map(|partition| of_partition(partition.id())).collect()
}

/// The offsets that a list has.
pub(super) fn by_partition(list: &TopicPartitionList) -> Result<BTreeMap<i32, i64>> {
    let mut offsets = BTreeMap::new();
    for element in list.elements() {
        element.error().with_context(|| format!("partition {}", element.partition()))?;
        if let Offset::Offset(offset) = element.offset() {
            offsets.insert(element.partition(), offset);
        }
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unread_records_that_stay_unread_are_a_problem() {
        let mut partitions = Partitions { stall_after: Duration::from_secs(60), known: BTreeMap::new() };
        let start = Instant::now();
        let mut observe = |seconds, oldest, committed, end| {
            let now = start + Duration::from_secs(seconds);
            partitions.observe(7, Offsets { oldest, committed, end }, now).unwrap_or_default()
        };

        assert_eq!(observe(0, 5, None, 5), "");
        assert_eq!(observe(100, 5, None, 5), "", "the partition is empty");
        assert_eq!(observe(150, 5, None, 9), "");
        assert_eq!(observe(170, 5, None, 9), "partition 7 has stayed at offset 5 of 9 for 70 seconds");
        assert_eq!(observe(300, 5, Some(6), 900), "", "a growing lag is progress too");
        assert_eq!(
            observe(310, 900, Some(6), 900),
            "partition 7: offsets 6 to 899 were deleted before they were read"
        );
        assert_eq!(observe(500, 900, Some(6), 900), "");
        assert_eq!(
            observe(600, 0, Some(6), 3),
            "partition 7 has stayed at offset 0 of 3 for 100 seconds",
            "a new topic"
        );
    }
}
