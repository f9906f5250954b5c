//! The state of aggregation rules in the shards that this node leads. It is only in memory, and outlasts the leadership
//! until the next leader has fetched it (`aggregate_handover.rs`).

use std::sync::Arc;
use std::time::Instant;

use foldhash::HashMap;
use parking_lot::Mutex;
use saturn_model::{ErasedSeries, Histogram, MemoryPool, MemoryReservation, ShardId, TenantId};
use saturn_replication::Tenant;

use super::messages::{ReleasedState, ShardInputs};
use super::rules::DroppingRules;
use super::window::{Added, Arrival, RuleWindow};

/// The state of one tenant in one shard, if there is any.
pub(crate) type Slot = Arc<tokio::sync::Mutex<Option<ShardAggregates>>>;

/// The state of all tenants in the shards that this node leads or has just led.
#[derive(Default)]
pub(crate) struct LedAggregates {
    slots: Mutex<HashMap<(TenantId, ShardId), Slot>>,
    /// The memory of each tenant in all shards, which `rule_memory_max` limits.
    pub(crate) budgets: Mutex<HashMap<TenantId, MemoryPool>>,
}

/// The state of one tenant in one shard.
pub(crate) struct ShardAggregates {
    /// The last Raft term in which a leader has used it.
    pub(crate) term: u64,
    /// Whether a later leader has a copy, so that it must not change.
    pub(crate) is_released: bool,
    /// When this node noticed that it no longer leads the shard.
    pub(crate) deposed: Option<Instant>,
    /// By the ids of the rules.
    pub(crate) windows: HashMap<u64, RuleWindow>,
    pub(crate) series: usize,
    /// The same bytes in the budgets of the tenant and the node.
    memory: [MemoryReservation; 2],
}

impl LedAggregates {
    pub(crate) fn slot(&self, tenant: &TenantId, shard: ShardId) -> Slot {
        Arc::clone(self.slots.lock().entry((tenant.clone(), shard)).or_default())
    }

    pub(crate) async fn erase(&self, shard: ShardId, series: &ErasedSeries) {
        if let Some(state) = &mut *self.slot(&series.tenant, shard).lock().await {
            state.windows.values_mut().for_each(|window| window.erase(series));
            state.measure();
        }
    }

    /// The slots that have a state or are in use.
    pub(crate) fn slots(&self) -> Vec<(TenantId, ShardId, Slot)> {
        let mut slots = self.slots.lock();
        slots.retain(|_, slot| {
            Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|state| state.is_some())
        });
        slots.iter().map(|((tenant, shard), slot)| (tenant.clone(), *shard, Arc::clone(slot))).collect()
    }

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
    pub(crate) too_old: u64,
    /// Whether the node, and not the tenant, lacked memory.
    pub(crate) is_overloaded: bool,
}

impl ShardAggregates {
    pub(crate) fn new(term: u64, of_tenant: &MemoryPool, of_node: &MemoryPool) -> Self {
        let memory = [of_tenant.empty_reservation(), of_node.low_priority().empty_reservation()];
        Self { term, is_released: false, deposed: None, windows: HashMap::default(), series: 0, memory }
    }

    pub(crate) fn release(&mut self) -> ReleasedState {
        self.is_released = true;
        ReleasedState { windows: self.windows.values().map(RuleWindow::save).collect() }
    }

    pub(crate) fn restore(&mut self, rules: &DroppingRules, state: ReleasedState) {
        for saved in state.windows {
            if let Some(rule) = rules.by_id.get(&saved.rule) {
                self.windows.insert(rule.id, RuleWindow::restore(Arc::clone(rule), saved));
            }
        }
        self.measure();
    }

    /// Passes the windows of edited rules to their new versions, and drops those of removed rules.
    pub(crate) fn follow_edits(&mut self, rules: &DroppingRules, now_ms: i64) {
        let outdated = Vec::from_iter(self.windows.extract_if(|id, _| !rules.by_id.contains_key(id)));
        for (_, mut window) in outdated {
            let mut unused = rules.by_id.values().filter(|rule| !self.windows.contains_key(&rule.id));
            if let Some(rule) = unused.find(|rule| window.can_continue_as(rule)) {
                window.continue_as(Arc::clone(rule), now_ms);
                self.windows.insert(rule.id, window);
            }
        }
    }

    /// Returns `None` if a rule is unknown here, or the columns do not fit together.
    pub(crate) fn add(
        &mut self,
        rules: &DroppingRules,
        now_ms: i64,
        inputs: &ShardInputs,
        counts: &mut Counts,
    ) -> Option<()> {
        self.follow_edits(rules, now_ms);
        let [of_tenant, of_node] = &self.memory;
        let reserve = |bytes| {
            of_tenant.grow(bytes).is_ok()
                && of_node.grow(bytes).inspect_err(|_| counts.is_overloaded = true).is_ok()
        };
        let mut arrival = Arrival { now_ms, reserve };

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
                    window.add(series, (times.next()?, floats.next()?), &mut arrival)
                } else {
                    window.add(
                        series,
                        (times.next()?, Arc::new(Histogram::take_bytes(&mut histograms)?)),
                        &mut arrival,
                    )
                };
                counts.late += u64::from(added == Added::Late);
                counts.rejected += u64::from(added == Added::Rejected);
                counts.too_old += u64::from(added == Added::TooOld);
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
