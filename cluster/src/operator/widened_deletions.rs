//! Deletions that remove more than was asked. Without raw samples, a period of downsampled data can only go as a whole.

use std::ops::Range;

use saturn_model::{METRIC_NAME, MatchOp, Selection, WINDOW_MS};
use saturn_ring::{FOREVER, Retentions, TenantConfigs, TenantControl, WidenedDeletion};

use crate::handle::{Cluster, ClusterError};

const DAY_MS: i64 = 12 * WINDOW_MS;
/// No tier loses more than a period of this length at either end of a deletion.
const PERIOD_MS: i64 = DAY_MS / 4;

/// The times in which a tenant may have only downsampled data.
fn beyond_raw_retention(tenants: &TenantConfigs, selection: &Selection, now_ms: i64) -> Range<i64> {
    let of_series =
        tenants.series_retentions().into_iter().filter(|(tenant, ..)| **tenant == selection.tenant);
    let mut retentions: Vec<Retentions> = of_series.map(|(.., retention)| retention).collect();
    retentions.push(tenants.retentions(Some(&selection.tenant)));

    let day_at_age = |age: u64| match age {
        FOREVER => i64::MIN,
        _ => now_ms.saturating_sub_unsigned(age).div_euclid(DAY_MS).saturating_mul(DAY_MS),
    };
    let longest = retentions.iter().map(Retentions::longest).max().unwrap_or(FOREVER);
    let shortest_raw = retentions.iter().map(|retention| retention.raw).min().unwrap_or(FOREVER);
    day_at_age(longest)..day_at_age(shortest_raw)
}

impl Cluster {
    /// The downsampled periods that the ends of a deletion cut.
    pub fn cut_periods(&self, selection: &Selection) -> Vec<Range<i64>> {
        let Ok(leader_client) = self.leader_client() else { return Vec::new() };
        let old = beyond_raw_retention(
            &leader_client.placement.load().tenants,
            selection,
            self.0.node.clock.now_ms(),
        );
        let is_evicted = |time: i64| {
            let mut days = self
                .held_shards()
                .unwrap_or_default()
                .into_iter()
                .flat_map(|shard| self.0.node.engine.days(shard));
            days.any(|day| day.is_downsampled && day.start.0.div_euclid(DAY_MS) == time.div_euclid(DAY_MS))
        };

        // A period includes its end, but not its start.
        let limits = [selection.start.0.checked_sub(1), Some(selection.end.0).filter(|end| *end < i64::MAX)];
        let cuts = limits.into_iter().flatten().filter(|time| time % PERIOD_MS != 0);
        let cuts = cuts.filter(|time| old.contains(time) || is_evicted(*time));
        let period = |time: i64| {
            let start = time.saturating_sub(time.rem_euclid(PERIOD_MS));
            start.saturating_add(1)..start.saturating_add(PERIOD_MS + 1)
        };

        let mut periods: Vec<Range<i64>> = cuts.map(period).collect();
        periods.dedup();
        periods
    }

    /// Makes queries warn about the periods that a deletion is going to cut.
    pub(super) async fn record_cut_periods(&self, selection: &Selection) -> Result<(), ClusterError> {
        let name = selection
            .matchers
            .iter()
            .find(|matcher| matcher.name() == METRIC_NAME && matcher.op() == MatchOp::Equal);
        for times in self.cut_periods(selection) {
            let deletion = WidenedDeletion { times, metric: name.map(|matcher| matcher.value().to_owned()) };
            let is_known = |tenants: &TenantConfigs| {
                tenants
                    .records
                    .get(&selection.tenant)
                    .is_some_and(|record| record.widened_deletions.contains(&deletion))
            };
            let control = TenantControl::WidenDeletion(selection.tenant.clone(), deletion.clone());
            self.control_tenant(control, is_known).await?;
        }
        Ok(())
    }
}
