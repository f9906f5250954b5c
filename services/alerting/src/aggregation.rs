//! Keeps the generated rule groups of each tenant equal to its aggregation rules that keep their input.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use saturn_cluster::Serving;
use saturn_ingest::parse_settings;
use saturn_model::TenantId;
use saturn_ring::TenantConfigs;
use saturn_ruler::aggregation::rule_group;

use crate::leader::ShardLeader;
use crate::service::Alerting;

/// How often the tenant settings and the led shards are checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A failure is retried after this many checks.
const CHECKS_PER_RETRY: u64 = 20;

impl Alerting {
    /// Never returns.
    pub(crate) async fn sync_aggregation_rules(&self) {
        let (mut synced, mut leaders) = (Arc::<TenantConfigs>::default(), Vec::<Weak<ShardLeader>>::new());
        for check in 0_u64.. {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let Ok(serving) = self.client.state.serving() else { continue };
            let (configs, current) = (serving.coordinator.tenants(), self.led_shards.all());
            let is_retry = check % CHECKS_PER_RETRY == 0 && !self.aggregation_errors.lock().is_empty();
            let is_unchanged = Arc::ptr_eq(&configs, &synced)
                && current.iter().map(Arc::as_ptr).eq(leaders.iter().map(Weak::as_ptr));
            if is_retry || !is_unchanged {
                let errors = self.sync_tenants(&serving, &configs, &current).await;
                *self.aggregation_errors.lock() = errors;
                (synced, leaders) = (configs, current.iter().map(Arc::downgrade).collect());
            }
        }
    }

    /// Returns the errors of the tenants whose groups could not be stored.
    async fn sync_tenants(
        &self,
        serving: &Serving,
        configs: &TenantConfigs,
        leaders: &[Arc<ShardLeader>],
    ) -> BTreeMap<TenantId, String> {
        let may_have_rules = |tenant: &TenantId| configs.ingest(Some(tenant)).contains("aggregation");
        let mut tenants: BTreeSet<TenantId> =
            configs.records.keys().filter(|tenant| may_have_rules(tenant)).cloned().collect();
        tenants.extend(leaders.iter().flat_map(|leader| leader.tenants_with_aggregation_groups()));
        let mut errors = BTreeMap::new();
        for tenant in tenants {
            let shard = serving.tenant_shard(&tenant);
            let Some(leader) = leaders.iter().find(|leader| leader.shard() == shard).cloned() else {
                continue;
            };
            let (text, own) = (configs.ingest(Some(&tenant)).to_owned(), tenant.clone());
            let syncing = async move {
                let (_, rules) = parse_settings(&text).map_err(|error| error.to_string())?;
                let groups = rules.iter().filter(|rule| rule.keeps_input).map(rule_group).collect();
                let store = leader.tenant_store(&own).map_err(|error| error.to_string())?;
                store.set_aggregation_groups(groups).await.map_err(|error| error.to_string())
            };
            if let Err(error) = self.evaluation.pool.run(&tenant, syncing).await {
                errors.insert(tenant, error);
            }
        }
        errors
    }
}
