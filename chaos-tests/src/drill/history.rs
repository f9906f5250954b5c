//! Three days of the reference workload, imported from TSDB blocks.

use std::path::Path;

use anyhow::{Result, ensure};

use crate::comparison::{timestamp_ms, value};
use crate::workload::{DAY_MS, Workload, WorkloadSeries, write_blocks};
use crate::{Endpoint, now_ms};

const METRIC: &str = "container_memory_working_set_bytes";
const DAYS: i64 = 3;
/// The number of series that are compared sample by sample.
const COMPARED_SERIES: usize = 10;

pub(super) struct ImportedHistory {
    tenant: &'static str,
    workload: Workload,
    series: Vec<WorkloadSeries>,
}

impl ImportedHistory {
    pub(super) fn new(tenant: &'static str, seed: u64) -> Self {
        let end_ms = (now_ms() / DAY_MS - 1) * DAY_MS;
        let workload = Workload { seed, scale: 0.01, times: end_ms - DAYS * DAY_MS..end_ms, history_days: 0 };
        Self { tenant, series: workload.series(|name| name == METRIC), workload }
    }

    /// Writes the blocks, and returns the `saturnctl` command that imports them.
    pub(super) fn prepare_import(&self, dir: &Path) -> Result<String> {
        let blocks = dir.join("blocks");
        std::fs::create_dir(&blocks)?;
        write_blocks(&self.series, self.workload.times.clone(), &blocks)?;
        Ok(format!("import prometheus-blocks {} --tenant={}", blocks.display(), self.tenant))
    }

    /// Compares the number and the sum of the samples, and some whole series. The values are whole numbers, so the sum is nearly exact.
    pub(super) async fn check(&self, endpoint: &Endpoint) -> Result<()> {
        let times = &self.workload.times;
        let samples = self.series.iter().flat_map(|series| series.floats(times.clone()));
        let values = Vec::from_iter(samples.map(|(_, value)| value).filter(|value| !value.is_nan()));

        for (function, expected) in [("count", values.len() as f64), ("sum", values.iter().sum())] {
            let query = format!("sum({function}_over_time({METRIC}[{DAYS}d]))");
            let found: f64 = endpoint.query(&query, times.end - 1).await?.complete()?.single()?.parse()?;
            ensure!((found - expected).abs() <= 1e-12 * expected, "{query} is {found} instead of {expected}");
        }

        for series in self.series.iter().step_by(self.series.len().div_ceil(COMPARED_SERIES)) {
            self.compare_samples(endpoint, series).await?;
        }
        Ok(())
    }

    async fn compare_samples(&self, endpoint: &Endpoint, series: &WorkloadSeries) -> Result<()> {
        let times = &self.workload.times;
        let mut expected = series.floats(times.clone());
        expected.retain(|(_, value)| !value.is_nan());

        let matchers = Vec::from_iter(series.labels.iter().map(|(name, value)| format!("{name}={value:?}")));
        let query = format!("{{{}}}[{DAYS}d]", matchers.join(","));
        let response = endpoint.query(&query, times.end - 1).await?.complete()?;
        let points = response.result[0]["values"].as_array().into_iter().flatten();
        let found: Vec<(i64, f64)> =
            points.map(|point| Ok((timestamp_ms(point)?, value(point)?))).collect::<Result<_>>()?;

        ensure!(found == expected, "{query} differs from the imported samples");
        Ok(())
    }
}
