//! The reference workload: the metrics of a Kubernetes cluster, generated from a seed.
//!
//! Scale 1 has 100 nodes, 100 namespaces of uneven size, 5,000 pods and 10,000 containers. Each day, rollouts replace
//! 2,000 pods, and 40,000 job pods run for five minutes. A value depends only on its series and time, so any part of
//! the workload can be generated alone, and again.

mod blocks;
mod deployment;
mod incident;
mod metrics;
mod requests;
mod sender;
mod series;
mod topology;

use std::ops::Range;

pub use blocks::{write_block, write_blocks};
pub use deployment::{ReferenceDeployment, TENANTS};
pub use incident::{Culprit, Incident};
pub use requests::{deliver, otlp_deltas, write_requests};
pub use sender::Sender;
pub use series::WorkloadSeries;

use topology::Topology;

/// A minute in milliseconds.
pub const MINUTE_MS: i64 = 60_000;
/// An hour in milliseconds.
pub const HOUR_MS: i64 = 60 * MINUTE_MS;
/// A day in milliseconds.
pub const DAY_MS: i64 = 24 * HOUR_MS;

/// The parameters of the workload. Equal parameters give equal samples.
#[derive(Clone, Debug)]
pub struct Workload {
    /// Decides the placement of pods, the rollouts and the values.
    pub seed: u64,
    /// The size of the cluster. Tests use about 0.01.
    pub scale: f64,
    /// The time range of the scrapes, in milliseconds.
    pub times: Range<i64>,
    /// The days before that range in which the cluster had rollouts, but no job pods.
    pub history_days: i64,
}

impl Workload {
    /// Returns the series of the metrics whose names are wanted.
    pub fn series(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<WorkloadSeries> {
        metrics::series_of(&Topology::new(self), &is_wanted)
    }

    /// The time range before [`Self::times`] in which the cluster existed.
    pub fn history(&self) -> Range<i64> {
        self.times.start - self.history_days * DAY_MS..self.times.start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(seed: u64, scale: f64) -> Workload {
        Workload { seed, scale, times: 100 * DAY_MS..101 * DAY_MS, history_days: 0 }
    }

    #[test]
    fn scale_one_is_a_medium_cluster() {
        let workload = day(1, 1.0);
        let topology = Topology::new(&workload);
        let (jobs, others): (Vec<_>, Vec<_>) = topology.pods.iter().partition(|pod| pod.is_job);

        assert_eq!((topology.nodes.len(), jobs.len()), (100, 40_000));
        assert!((6_900..7_100).contains(&others.len()), "{}", others.len());
        for time in workload.times.step_by(5_000_000) {
            assert_eq!(others.iter().filter(|pod| pod.life.contains(&time)).count(), 5000);
        }
    }

    #[test]
    fn the_seed_decides_the_requests() {
        let requests = |seed| {
            let workload = day(seed, 0.01);
            let start = workload.times.start;
            write_requests(&workload.series(|_| true), start..start + MINUTE_MS, None)
        };
        assert!(requests(1) == requests(1) && requests(1) != requests(2));
    }

    #[test]
    fn parts_of_a_range_add_up_and_include_resets_and_stale_markers() {
        let workload = day(1, 0.01);
        let Range { start, end } = workload.times;
        let (mut resets, mut markers) = (0, 0);

        for series in workload.series(|name| name == "http_requests_total") {
            let bits = |range| Vec::from_iter(series.floats(range).iter().map(|(t, v)| (*t, v.to_bits())));
            let middle = start + 12_345_678;
            assert_eq!(bits(start..end), [bits(start..middle), bits(middle..end)].concat());

            let samples = series.floats(start..end);
            resets += samples.windows(2).filter(|pair| pair[1].1 < pair[0].1).count();
            markers += samples.iter().filter(|(_, value)| value.is_nan()).count();
        }
        assert!(resets > 0 && markers > 0, "{resets} resets and {markers} stale markers");
    }
}
