//! The history of a writer's samples and their outcomes, and the check of the database against it.
//!
//! Every value encodes the writer's number and a sequence number in one integer that a float holds exactly.
//! So a wrong sample can be traced to its origin.

use std::collections::HashMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::comparison::{timestamp_ms, value};
use crate::{Endpoint, QueryResponse};

/// The metric that writers write.
pub(crate) const WRITER_METRIC: &str = "saturn_test_writer_sample";

/// Bits of a value that hold the sequence number; the writer's number is above. Together below 2^53.
const SEQUENCE_BITS: u32 = 32;

/// Maximum number of findings of each kind that an error shows.
const SHOWN_MAX: usize = 5;

/// The outcome of writing a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The response was 2xx, so the sample must exist.
    Acked,
    /// There was no response, or an error, so the sample may exist.
    Unknown,
    /// No byte was sent, so the sample must not exist.
    NotSent,
}

/// One sample that a writer generated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SentSample {
    pub(crate) lane: u32,
    pub(crate) timestamp_ms: i64,
    pub(crate) sequence: u32,
    pub(crate) outcome: WriteOutcome,
}

/// All samples that one writer generated.
#[derive(Debug, Clone)]
pub struct History {
    writer: u32,
    sent: Vec<SentSample>,
}

/// The differences between the database and a history. Each list has one description per finding.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Discrepancies {
    /// Samples that were acknowledged but do not exist.
    pub missing: Vec<String>,
    /// Samples that have another value than was sent.
    pub changed: Vec<String>,
    /// Samples that exist but were never sent.
    pub phantom: Vec<String>,
}

impl Discrepancies {
    /// Fails if there is any finding.
    pub fn ensure_none(&self) -> Result<()> {
        let kinds =
            [("acked but missing", &self.missing), ("changed", &self.changed), ("never sent", &self.phantom)];
        let texts = kinds.iter().filter(|(_, list)| !list.is_empty()).map(|(kind, list)| {
            format!(
                "{} samples {kind}, among them {}",
                list.len(),
                list[..list.len().min(SHOWN_MAX)].join("; ")
            )
        });
        let text = texts.collect::<Vec<_>>().join("\n");
        ensure!(text.is_empty(), "{text}");
        Ok(())
    }
}

/// Returns the longest gap between ascending timestamps within a time range.
pub(crate) fn longest_gap(timestamps: impl Iterator<Item = i64>, from_ms: i64, until_ms: i64) -> Duration {
    let (mut last, mut longest) = (from_ms, 0);
    for timestamp in timestamps.filter(|timestamp| (from_ms..until_ms).contains(timestamp)).chain([until_ms])
    {
        longest = longest.max(timestamp - last);
        last = timestamp;
    }
    Duration::from_millis(longest.unsigned_abs())
}

/// The value of a sample.
pub(crate) fn traceable_value(writer: u32, sequence: u32) -> f64 {
    (u64::from(writer) << SEQUENCE_BITS | u64::from(sequence)) as f64
}

impl History {
    pub(crate) fn new(writer: u32, sent: Vec<SentSample>) -> Self {
        Self { writer, sent }
    }

    /// How many samples have this outcome.
    pub fn count(&self, outcome: WriteOutcome) -> usize {
        self.sent.iter().filter(|sent| sent.outcome == outcome).count()
    }

    /// Reads all samples of this writer through `endpoint` and compares them. The result must be complete.
    pub async fn check(&self, endpoint: &Endpoint) -> Result<()> {
        let discrepancies = self.compare(endpoint).await?;
        discrepancies
            .ensure_none()
            .with_context(|| format!("writer {} through {}", self.writer, endpoint.url()))
    }

    /// Returns the discrepancies on which [`History::check`] would fail.
    pub async fn compare(&self, endpoint: &Endpoint) -> Result<Discrepancies> {
        let result = self.read(endpoint).await?.complete()?;
        Ok(self.diff(&found_samples(&result)?))
    }

    /// Returns the longest time between two acknowledged samples within a time range.
    pub fn longest_gap(&self, from_ms: i64, until_ms: i64) -> Duration {
        let acked = self.sent.iter().filter(|sent| sent.outcome == WriteOutcome::Acked);
        longest_gap(acked.map(|sent| sent.timestamp_ms), from_ms, until_ms)
    }

    async fn read(&self, endpoint: &Endpoint) -> Result<QueryResponse> {
        let times = || self.sent.iter().map(|sent| sent.timestamp_ms);
        let (Some(first_ms), Some(last_ms)) = (times().min(), times().max()) else {
            anyhow::bail!("the writer sent nothing");
        };
        // Whole seconds, with room at both ends: the window is open on one side.
        let range_seconds = (last_ms - first_ms) / 1000 + 3;
        let query = format!("{WRITER_METRIC}{{writer=\"{}\"}}[{range_seconds}s]", self.writer);
        endpoint.query(&query, last_ms + 1000).await
    }

    /// Compares the history with the samples found, which are keyed by lane and timestamp.
    fn diff(&self, found: &HashMap<(u32, i64), f64>) -> Discrepancies {
        let mut discrepancies = Discrepancies::default();
        let mut left = found.clone();
        for sent in &self.sent {
            let key = (sent.lane, sent.timestamp_ms);
            let wanted = traceable_value(self.writer, sent.sequence);
            match (left.remove(&key), sent.outcome) {
                (None, WriteOutcome::Acked) => discrepancies.missing.push(format!("{sent:?}")),
                (None, _) => {}
                (Some(_), WriteOutcome::NotSent) => discrepancies.phantom.push(format!("{sent:?}")),
                (Some(got), _) if got != wanted => {
                    discrepancies.changed.push(format!("{sent:?}: want {wanted}, got {got}"))
                }
                (Some(_), _) => {}
            }
        }
        discrepancies
            .phantom
            .extend(left.iter().map(|((lane, time), got)| format!("lane {lane} at {time}: {got}")));
        discrepancies
    }
}

/// Returns the samples of a result, by lane and timestamp.
fn found_samples(result: &QueryResponse) -> Result<HashMap<(u32, i64), f64>> {
    let mut found = HashMap::new();
    for series in result.series() {
        let lane: u32 = series["metric"]["lane"].as_str().context("no label `lane`")?.parse()?;
        for point in series["values"].as_array().context("no samples of a series")? {
            let twice = found.insert((lane, timestamp_ms(point)?), value(point)?);
            ensure!(twice.is_none(), "lane {lane} has {point} twice");
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(lane: u32, sequence: u32, outcome: WriteOutcome) -> SentSample {
        SentSample { lane, timestamp_ms: 1000 + i64::from(sequence), sequence, outcome }
    }

    #[test]
    fn the_longest_gap_counts_both_ends() {
        let gap = |timestamps: &[i64]| longest_gap(timestamps.iter().copied(), 10, 20).as_millis();
        assert_eq!([gap(&[]), gap(&[5, 12, 13, 30]), gap(&[15, 16])], [10, 7, 5]);
    }

    #[test]
    fn values_are_traceable_and_exact() {
        let value = traceable_value((1 << 20) - 1, u32::MAX);
        assert!(value < 2f64.powi(53));
        assert_eq!(value as u64 & u64::from(u32::MAX), u64::from(u32::MAX));
        assert_eq!(value as u64 >> 32, (1 << 20) - 1);
    }

    #[test]
    fn injected_fault_of_each_kind_is_detected() {
        let sent_samples = vec![
            sent(0, 1, WriteOutcome::Acked),
            sent(1, 2, WriteOutcome::Unknown),
            sent(0, 3, WriteOutcome::NotSent),
            sent(1, 4, WriteOutcome::Acked),
        ];
        let history = History::new(7, sent_samples);
        assert_eq!(history.count(WriteOutcome::Acked), 2);
        let right = HashMap::from([((0, 1001), traceable_value(7, 1)), ((1, 1004), traceable_value(7, 4))]);
        history.diff(&right).ensure_none().expect("the unknown one may be missing");

        let mut with_unknown = right.clone();
        with_unknown.insert((1, 1002), traceable_value(7, 2));
        history.diff(&with_unknown).ensure_none().expect("the unknown one may be there");

        let mut lost = right.clone();
        lost.remove(&(0, 1001));
        assert_eq!(history.diff(&lost).missing.len(), 1);
        let mut changed = right.clone();
        changed.insert((0, 1001), 1.0);
        assert_eq!(history.diff(&changed).changed.len(), 1);
        for key in [(0, 1003), (5, 1001), (0, 999)] {
            let mut more = right.clone();
            more.insert(key, traceable_value(7, 3));
            assert_eq!(history.diff(&more).phantom.len(), 1, "{key:?}");
        }
    }

    #[test]
    fn samples_are_read_from_a_matrix() -> Result<()> {
        let text = r#"{"status":"success","data":{"resultType":"matrix","result":[{"metric":{"lane":"3"},"values":[[1.001,"5"],[2,"6"]]}]}}"#;
        let found = found_samples(&QueryResponse::parse(text)?)?;
        assert_eq!(found, HashMap::from([((3, 1001), 5.0), ((3, 2000), 6.0)]));
        Ok(())
    }
}
