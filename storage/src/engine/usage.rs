//! The usage of tenants, in total and by the values of a label.

use std::sync::Arc;

use saturn_model::{Labels, ShardId, TenantId};

use super::Engine;
use crate::engine::options::PerTenant;
use crate::head::usage_groups::{GroupUsage, UsageLabel};

/// The usage of one tenant in one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardUsage {
    /// The tenant.
    pub tenant: TenantId,
    /// The series that count against its limits.
    pub series: u64,
    /// Empty unless it has a usage label.
    pub groups: Vec<GroupUsage>,
}

impl Engine {
    /// Sets the usage labels of all tenants. Their limits apply to each shard.
    pub fn set_usage_labels(&self, labels: PerTenant<Option<UsageLabel>>) {
        *self.inner.store.usage_labels.write() = Arc::new(labels);
    }

    /// Reports the usage of each tenant that has series in a shard, and resets the counts of samples. Blocks.
    pub fn take_usage(&self, shard: ShardId) -> Vec<ShardUsage> {
        let store = &self.inner.store;
        let Some(shard) = store.existing_shard(shard) else { return Vec::new() };
        let labels = Arc::clone(&store.usage_labels.read());
        let tenants = Vec::from_iter(shard.index.read().tenants().map(|own| own.tenant.clone()));
        tenants.iter().map(|tenant| shard.take_usage(tenant.clone(), labels.get(tenant).as_ref())).collect()
    }

    /// Stops counting some series of a tenant against its limits, until they get another sample. Blocks.
    pub fn deactivate_series(&self, tenant: &TenantId, has_ended: &dyn Fn(&Labels) -> bool) {
        self.inner.store.all_shards().iter().for_each(|shard| shard.deactivate(tenant, has_ended));
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;
    use saturn_model::{Fingerprint, MatchOp, Matcher, Sample, Selection, ShardBatch, TimestampMs};

    use super::*;
    use crate::{EngineOptions, SeriesLimit};

    const SHARD: ShardId = ShardId(0);

    struct Shop {
        engine: Engine,
        tenant: TenantId,
        now_ms: i64,
        _dir: tempfile::TempDir,
    }

    impl Shop {
        fn open() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let engine = Engine::open(EngineOptions::new(dir.path()), &mut Registry::default()).unwrap();
            let now_ms = engine.store().options.clock.now_ms();
            Self { engine, tenant: TenantId::new("shop").unwrap(), now_ms, _dir: dir }
        }

        fn divide_by(&self, name: &str, series_max: u64, overrides: &[(MatchOp, &str, u64)]) {
            let of_values =
                |(op, value, limit): &(_, &str, _)| (vec![Matcher::new(name, *op, value).unwrap()], *limit);
            let overrides = overrides.iter().map(of_values).collect();
            let default = Some(UsageLabel { name: name.into(), series_max, overrides });
            self.engine.set_usage_labels(PerTenant { default, ..PerTenant::default() });
        }

        /// Writes samples of these ages to `count` series. Returns how many series the limit of the group has rejected.
        async fn write(&self, metric: &str, team: &str, count: u32, ages_ms: &[i64]) -> usize {
            let mut batch = ShardBatch::new(self.tenant.clone(), SHARD);
            for index in 0..count {
                let pairs = [("__name__", metric), ("pod", &*index.to_string()), ("team", team)];
                let labels = Labels::from_pairs(pairs).unwrap();
                batch.push_series(Fingerprint::of(&self.tenant, labels.as_encoded()));
                for age_ms in ages_ms {
                    batch.push_sample(Sample { timestamp: TimestampMs(self.now_ms - age_ms), value: 1.0 });
                }
                batch.labels.push((index, labels));
            }
            let rejected = self.engine.append(vec![Arc::new(batch)]).await.unwrap().remove(0).rejected;
            assert!(rejected.iter().all(|(_, limit)| *limit == SeriesLimit::Group));
            rejected.len()
        }

        /// The series and samples of each group.
        fn usage(&self) -> Vec<String> {
            let groups = self.engine.take_usage(SHARD).into_iter().flat_map(|usage| usage.groups);
            let mut all = Vec::from_iter(
                groups.map(|group| format!("{}: {}, {}", group.value, group.series, group.samples)),
            );
            all.sort();
            all
        }
    }

    #[tokio::test]
    async fn each_stored_sample_counts_once_for_its_group() {
        let shop = Shop::open();
        shop.write("up", "search", 70, &[90]).await;
        shop.divide_by("team", u64::MAX, &[]);
        shop.write("up", "search", 100, &[50, 10]).await;
        shop.write("up", "search", 100, &[50, 30, 10]).await;
        shop.write("up", "", 2, &[10]).await;
        assert_eq!(shop.usage(), [": 2, 2", "search: 100, 300"]);
        assert_eq!(shop.usage(), [": 2, 0", "search: 100, 0"]);

        shop.divide_by("__name__", u64::MAX, &[]);
        assert_eq!(shop.usage(), ["up: 102, 0"]);

        shop.engine.delete_series(&Selection::whole_tenant(shop.tenant.clone())).unwrap();
        shop.write("down", "cart", 1, &[0]).await;
        assert_eq!(shop.usage(), ["down: 1, 1", "up: 0, 0"]);
        assert_eq!(shop.usage(), ["down: 1, 0"]);
    }

    #[tokio::test]
    async fn a_full_group_leaves_room_for_the_others() {
        let shop = Shop::open();
        shop.divide_by("team", 5, &[(MatchOp::Regex, "s.*", 9), (MatchOp::Equal, "search", 3)]);
        for (team, rejected) in [("search", 7), ("shipping", 1), ("cart", 5), ("", 0)] {
            assert_eq!(shop.write("bad", team, 10, &[10]).await, rejected, "{team}");
        }
        assert_eq!(shop.write("good", "search", 2, &[10]).await, 2);

        shop.engine.deactivate_series(&shop.tenant, &|labels| labels.metric_name() == "bad");
        assert_eq!(shop.write("good", "search", 2, &[10]).await, 0);

        // A series that gets another sample counts again.
        assert_eq!(shop.write("bad", "search", 1, &[0]).await, 0);
        assert_eq!(shop.write("good", "search", 3, &[0]).await, 1);
    }
}
