//! The state of aggregation rules in the shards that this node leads. It is only in memory, and ends with the
//! leadership.

use std::sync::Arc;

use foldhash::HashMap;
use parking_lot::Mutex;
use saturn_cluster::LeaderMap;
use saturn_model::{Histogram, MemoryPool, MemoryReservation, TenantId};
use saturn_replication::Tenant;

use super::messages::ShardInputs;
use super::rules::DroppingRules;
use super::window::{Added, RuleWindow};

/// The state of all tenants in the shards that this node leads.
pub(crate) struct LedAggregates {
    pub(crate) shards: LeaderMap<TenantId, ShardAggregates>,
    /// The memory of each tenant in all shards, which `rule_memory_max` limits.
    pub(crate) budgets: Mutex<HashMap<TenantId, MemoryPool>>,
}

/// The state of one tenant in one leadership term.
pub(crate) struct ShardAggregates {
    /// By the ids of the rules.
    pub(crate) windows: HashMap<u64, RuleWindow>,
    pub(crate) series: usize,
    /// The same bytes in the budgets of the tenant and the node.
    memory: [MemoryReservation; 2],
}

impl LedAggregates {
    pub(crate) fn budget(&self, tenant: &Tenant) -> MemoryPool {
        let budget =
            self.budgets.lock().entry(tenant.id.clone()).or_insert_with(MemoryPool::unlimited).clone();
        budget.set_bytes_max(tenant.limits.rule_memory_max);
        budget
    }
}

/// The numbers of samples of a request.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) late: u64,
    pub(crate) rejected: u64,
    /// Whether the node, and not the tenant, lacked memory.
    pub(crate) is_overloaded: bool,
}

impl ShardAggregates {
    pub(crate) fn new(of_tenant: &MemoryPool, of_node: &MemoryPool) -> Self {
        let memory = [of_tenant.empty_reservation(), of_node.low_priority().empty_reservation()];
        Self { windows: HashMap::default(), series: 0, memory }
    }

    /// Returns `None` if a rule is unknown here, or the columns do not fit together.
    pub(crate) fn add(
        &mut self,
        rules: &DroppingRules,
        now_ms: i64,
        inputs: &ShardInputs,
        counts: &mut Counts,
    ) -> Option<()> {
        let [of_tenant, of_node] = &self.memory;
        let mut reserve = |bytes| {
            of_tenant.grow(bytes).is_ok()
                && of_node.grow(bytes).inspect_err(|_| counts.is_overloaded = true).is_ok()
        };
        let (mut labels, mut times) = (&inputs.labels[..], inputs.times_ms.iter().copied());
        let (mut floats, mut histograms) = (inputs.floats.iter().copied(), &inputs.histograms[..]);
        for (at, id) in inputs.rules.iter().enumerate() {
            let (own, rule);
            (own, labels) = labels.split_at_checked(*inputs.label_bytes.get(at)? as usize)?;
            rule = rules.by_id.get(id)?;
            let window = self.windows.entry(*id).or_insert_with(|| RuleWindow::new(Arc::clone(rule), now_ms));
            let (series, float_count) = ((own, *inputs.series.get(at)?), *inputs.float_counts.get(at)?);
            for number in 0..float_count.checked_add(*inputs.histogram_counts.get(at)?)? {
                let added = if number < float_count {
                    window.add(series, (times.next()?, floats.next()?), &mut reserve)
                } else {
                    window.add(
                        series,
                        (times.next()?, Arc::new(Histogram::take_bytes(&mut histograms)?)),
                        &mut reserve,
                    )
                };
                counts.late += u64::from(added == Added::Late);
                counts.rejected += u64::from(added == Added::Rejected);
            }
        }
        Some(())
    }

    pub(crate) fn measure(&mut self) {
        let (series, bytes) =
            self.windows.values().map(RuleWindow::size).fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
        self.series = series;
        self.memory.iter().for_each(|memory| memory.resize(bytes));
    }
}
