//! A sender of the workload that knows what it has sent.

use std::ops::Range;

use anyhow::Result;

use super::{WorkloadSeries, deliver, write_requests};
use crate::Endpoint;

/// A Prometheus server that scrapes some of the pods.
#[derive(Debug)]
pub struct Sender {
    /// The series of its targets.
    pub series: Vec<WorkloadSeries>,
    /// Its scrapes fail in this range.
    pub gap: Range<i64>,
    /// The time of its first scrape.
    pub start_ms: i64,
    /// The end of the samples that it has sent.
    pub sent_until_ms: i64,
    /// Whether it can send, or builds a backlog.
    pub is_connected: bool,
}

impl Sender {
    /// The parts of a range in which scrapes succeed.
    fn scraped(&self, times: Range<i64>) -> [Range<i64>; 2] {
        [times.start..times.end.min(self.gap.start), times.start.max(self.gap.end)..times.end]
    }

    /// Sends the samples up to a time.
    pub async fn send_until(&mut self, endpoints: &[Endpoint], until_ms: i64) -> Result<()> {
        for times in self.scraped(self.sent_until_ms..until_ms) {
            deliver(endpoints, &write_requests(&self.series, times, None)).await?;
        }
        self.sent_until_ms = until_ms;
        Ok(())
    }

    /// The number of float samples that were sent, without stale markers.
    pub fn sent_floats(&self) -> usize {
        let of_series = |series: &WorkloadSeries| {
            let samples = self.scraped(self.start_ms..self.sent_until_ms).map(|times| series.floats(times));
            samples.iter().flatten().filter(|(_, value)| !value.is_nan()).count()
        };
        self.series.iter().map(of_series).sum()
    }

    /// The increase of a counter, or of a histogram's count, in the samples that were sent.
    pub fn increase(&self, series: &WorkloadSeries) -> f64 {
        let mut values = Vec::new();
        for times in self.scraped(self.start_ms..self.sent_until_ms) {
            values.extend(series.floats(times.clone()).into_iter().map(|(_, value)| value));
            values.extend(series.histograms(times).into_iter().map(|histogram| histogram.count));
        }
        values.retain(|value| !value.is_nan());
        values.windows(2).map(|pair| if pair[1] < pair[0] { pair[1] } else { pair[1] - pair[0] }).sum()
    }
}
