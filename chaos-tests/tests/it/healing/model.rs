//! The samples that a cluster must have, and the comparison of query results with them.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail, ensure};
use saturn_chaos_tests::remote_write::Series;
use saturn_chaos_tests::{Endpoint, now_ms};

pub(super) const HOUR: i64 = 3_600_000;
pub(super) const DAY: i64 = 24 * HOUR;
/// A busy machine cannot store a much larger request within the write timeout.
const REQUEST_SAMPLES_MAX: usize = 50_000;

/// Series with the same label `batch` and the same timestamps.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    number: usize,
    series: usize,
    times: Vec<i64>,
    is_deleted: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Model {
    batches: Vec<Batch>,
    /// Time between the samples of a series.
    step_ms: usize,
}

/// The start of the UTC day that was this many days ago.
pub(super) fn days_ago(days: i64) -> i64 {
    (now_ms().div_euclid(DAY) - days) * DAY
}

impl Batch {
    /// An incompressible value.
    fn value(&self, series: usize, time: i64) -> f64 {
        let seed = time.unsigned_abs() ^ (series as u64) << 44 ^ (self.number as u64) << 56;
        fastrand::Rng::with_seed(seed).u64(..1 << 50) as f64
    }

    pub(super) fn selector(&self) -> String {
        format!(r#"sample{{batch="{}"}}"#, self.number)
    }

    /// Whether a query returns as many samples as were written.
    pub(super) async fn is_complete(&self, endpoint: &Endpoint) -> Result<bool> {
        let query = format!("sum(count_over_time({}[10d])) or vector(0)", self.selector());
        Ok(endpoint.query(&query, now_ms()).await?.single()? == (self.series * self.times.len()).to_string())
    }

    pub(super) async fn write(&self, endpoint: &Endpoint) -> Result<()> {
        let series = |series: usize| {
            let samples: Vec<_> = self.times.iter().map(|time| (*time, self.value(series, *time))).collect();
            let batch = self.number.to_string();
            let series = series.to_string();
            Series::new(&[("__name__", "sample"), ("batch", &batch), ("series", &series)], &samples)
        };
        let all: Vec<Series> = (0..self.series).map(series).collect();
        for chunk in all.chunks((REQUEST_SAMPLES_MAX / self.times.len().max(1)).clamp(1, 500)) {
            endpoint.write(chunk).await?.check(204, "")?;
        }
        Ok(())
    }
}

impl Model {
    pub(super) fn new(step_minutes: usize) -> Self {
        Self { batches: Vec::new(), step_ms: step_minutes * 60_000 }
    }

    /// Adds series with samples in the hours from `start_ms` on. The caller must write them.
    pub(super) fn add(&mut self, series: usize, start_ms: i64, hours: i64) -> Batch {
        let times = (start_ms..start_ms + hours * HOUR).step_by(self.step_ms).collect();
        let batch = Batch { number: self.batches.len(), series, times, is_deleted: false };
        self.batches.push(batch.clone());
        batch
    }

    pub(super) fn live(&self) -> Vec<Batch> {
        self.batches.iter().filter(|batch| !batch.is_deleted).cloned().collect()
    }

    pub(super) fn set_deleted(&mut self, batch: &Batch, is_deleted: bool) {
        self.batches[batch.number].is_deleted = is_deleted;
    }

    /// Fails if a node returns a wrong or deleted sample, or omits one without a warning. Returns why the result is not
    /// complete, if it is not.
    pub(super) async fn check(&self, endpoint: &Endpoint) -> Result<Option<String>> {
        let result = match endpoint.query("sample[10d]", now_ms()).await {
            Ok(result) => result,
            Err(error) => return Ok(Some(format!("{error:#}"))),
        };

        let mut found = vec![BTreeSet::new(); self.batches.len()];
        for returned in result.series() {
            let label = |name: &str| returned["metric"][name].as_str()?.parse::<usize>().ok();
            let batch =
                label("batch").and_then(|number| self.batches.get(number)).context("an unknown batch")?;
            let series =
                label("series").filter(|series| *series < batch.series).context("an unknown series")?;
            ensure!(!batch.is_deleted, "{} returns the deleted {}", endpoint.url(), batch.selector());

            for point in returned["values"].as_array().context("no values")? {
                let time = (point[0].as_f64().context("no time")? * 1000.0).round() as i64;
                let value: f64 = point[1].as_str().context("no value")?.parse()?;
                let is_written = batch.times.binary_search(&time).is_ok()
                    && value.to_bits() == batch.value(series, time).to_bits();
                ensure!(is_written, "{} returns {point} for {}", endpoint.url(), returned["metric"]);
                found[batch.number].insert((series, time));
            }
        }

        if let Some(warning) = result.warnings.first() {
            return Ok(Some(warning.clone()));
        }
        for batch in self.live() {
            let count = found[batch.number].len();
            let expected = batch.series * batch.times.len();
            if count != expected {
                bail!(
                    "{} returns {count} of {expected} samples of {} without a warning",
                    endpoint.url(),
                    batch.selector()
                );
            }
        }
        Ok(None)
    }
}
