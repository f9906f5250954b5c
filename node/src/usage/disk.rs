//! Estimates the disk space of tenants from their recorded usage.

use std::collections::{BTreeSet, HashMap};

use saturn_cluster::{Intervals, Serving, clock};
use saturn_model::settings::DAY_MS;
use saturn_model::{TenantId, Tier, TimestampMs};
use saturn_proto::report::ProjectedDiskReport;
use saturn_ring::{Retentions, TenantConfigs};

use super::{MINUTE_MS, UsageRecorder, limits};

/// The longest time range over which usage is summed or projected.
const RANGE_MS_MAX: u64 = 10 * 365 * DAY_MS;
/// The sizes of `docs/reference/benchmarks.md#downsampling` for a sample every 15 seconds: that of a raw sample, and that of a
/// series and day in each tier.
const SAMPLE_BYTES: f64 = 8456.0 / 5760.0;
const TIER_DAY_BYTES: [(Tier, f64); Tier::COUNT] = [
    (Tier::ONE_MINUTE, 8542.0),
    (Tier::FIVE_MINUTES, 4321.0),
    (Tier::THIRTY_MINUTES, 848.0),
    (Tier::ONE_HOUR, 454.0),
    (Tier::SIX_HOURS, 140.0),
    (Tier::ONE_DAY, 69.0),
];

/// The mean size of a raw sample on this node's disk, including the index and downsampled data.
pub(super) fn mean_sample_bytes(serving: &Serving) -> f64 {
    let stats = serving.engine.stats();
    if stats.disk_samples == 0 { 1.0 } else { stats.disk_bytes as f64 / stats.disk_samples as f64 }
}

/// The time range whose samples a tenant stores.
pub(super) fn stored_range_ms(configs: &TenantConfigs, tenant: &TenantId) -> u64 {
    configs.retentions(Some(tenant)).raw.min(RANGE_MS_MAX)
}

/// The size of one replica once the retention is reached.
fn projected_bytes(retentions: Retentions, series: f64, samples_per_day: f64) -> f64 {
    let days = |ms: u64| ms.min(RANGE_MS_MAX) as f64 / DAY_MS as f64;
    let raw_day_bytes = samples_per_day * SAMPLE_BYTES;
    let of_tier = |(tier, day_bytes): &(Tier, f64)| {
        let kept_ms = retentions.tiers[tier.index()].max(if tier.is_optional() { 0 } else { retentions.raw });
        days(kept_ms) * raw_day_bytes.min(series * day_bytes)
    };
    days(retentions.raw) * raw_day_bytes + TIER_DAY_BYTES.iter().map(of_tier).sum::<f64>()
}

impl UsageRecorder {
    /// Estimates the disk usage of the tenants that have a limit: the samples written within their retention,
    /// times the mean sample size on this node. Tenants whose query fails are omitted.
    pub(super) async fn stored_bytes(
        &self,
        serving: &Serving,
        settings: &TenantConfigs,
    ) -> HashMap<TenantId, u64> {
        let sample_bytes = mean_sample_bytes(serving);
        let mut tenants: BTreeSet<TenantId> = serving.engine.tenants_in_memory();
        tenants.extend(settings.records.keys().cloned());
        tenants.retain(|tenant| limits::limit_of(settings, tenant, "stored_bytes_max") != u64::MAX);

        let mut found = HashMap::new();
        for tenant in tenants {
            let range_ms = stored_range_ms(settings, &tenant);
            let text =
                format!("sum(sum_over_time(saturn_usage_samples{{tenant=\"{tenant}\"}}[{range_ms}ms]))");
            // The latest usage sample may be slightly ahead of this clock.
            match self.query_at(text, TimestampMs(clock::unix_ms() + MINUTE_MS)).await {
                Ok(sums) => {
                    let samples = sums.first().map_or(0.0, |(_, samples)| *samples);
                    found.insert(tenant, (samples * sample_bytes) as u64);
                }
                Err(error) => {
                    tracing::info!(%tenant, error = error.into_plain().1, "cannot determine the stored size of a tenant")
                }
            }
        }
        found
    }

    /// Projects the disk space of a tenant, or of all, under two settings. `None` if no recent usage is known.
    pub(crate) async fn project_disk(
        &self,
        tenant: Option<&TenantId>,
        before: &TenantConfigs,
        after: &TenantConfigs,
    ) -> Option<ProjectedDiskReport> {
        let replicas = f64::from(self.node.state.serving().ok()?.cluster.replication_factor().ok()?);
        let now = TimestampMs(self.node.clock.now_ms());
        let matcher = tenant.map(|tenant| format!("{{tenant=\"{tenant}\"}}")).unwrap_or_default();
        let intervals_per_day = DAY_MS as f64 / 1000.0 / Intervals::get().usage.as_secs_f64();
        let of_samples = format!(
            "sum by (tenant) (sum_over_time(saturn_usage_samples{matcher}[1h])) * {intervals_per_day} \
             / max by (tenant) (count_over_time(saturn_usage_series{matcher}[1h]))"
        );
        let series =
            self.query_at(format!("sum by (tenant) (saturn_usage_series{matcher})"), now).await.ok()?;
        let series: HashMap<_, _> = series.into_iter().collect();
        let rates = self.query_at(of_samples, now).await.ok().filter(|rates| !rates.is_empty())?;

        let total = |configs: &TenantConfigs| {
            let of_tenant = rates.iter().filter_map(|(labels, samples_per_day)| {
                let retentions = configs.retentions(Some(&TenantId::new(labels.get("tenant")?).ok()?));
                Some(projected_bytes(retentions, *series.get(labels)?, *samples_per_day))
            });
            (replicas * of_tenant.sum::<f64>()) as u64
        };
        Some(ProjectedDiskReport { before_bytes: total(before), after_bytes: total(after) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_takes_what_the_manual_says() {
        let defaults = TenantConfigs::default();
        let week = defaults.with_changes(None, &[("retention".to_owned(), Some(7 * DAY_MS))].into());
        let kilobytes = |configs: &TenantConfigs| {
            (projected_bytes(configs.retentions(None), 1.0, 5760.0) / 1000.0).round()
        };
        assert_eq!([kilobytes(&defaults), kilobytes(&week)], [432.0, 66.0]);
    }
}
