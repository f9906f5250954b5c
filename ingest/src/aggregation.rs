//! Aggregation rules that drop their input.
//!
//! The node that receives a request takes the matching series out of its batches (`aggregation/split.rs`). The labels
//! of an output decide its shard, and the leader of that shard gets the samples. It keeps the last sample of each input
//! in memory (`aggregation/window.rs`), and writes the outputs (`aggregate_writer.rs`).

pub(crate) mod led;
pub(crate) mod messages;
pub(crate) mod metrics;
mod rules;
mod split;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::HashMap;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use saturn_cluster::{Service, Services, Serving};
use saturn_model::{MemoryPool, ShardId};
use saturn_replication::{LabelSource, Tenant};

use self::led::LedAggregates;
use self::messages::{AddInputs, InputsAdded, ShardInputs};
use self::metrics::AggregationMetrics;
pub(crate) use self::rules::DroppingRules;
use crate::batch_builder::Batches;
use crate::error::IngestError;

pub(crate) const SERVICE: Service = Service::new("aggregation").with_prefix(b"aggregation 1\n").on_workers();

/// The aggregation state of a node.
pub(crate) struct Aggregator {
    pub(crate) led: LedAggregates,
    /// The last known leader of each shard. One request carries the inputs of all shards with the same leader.
    leaders: Mutex<HashMap<u32, Arc<str>>>,
    pub(crate) metrics: AggregationMetrics,
}

impl Aggregator {
    pub(crate) fn new(services: &Services, registry: &mut Registry) -> Self {
        Self {
            led: LedAggregates { shards: services.leader_map(), budgets: Mutex::default() },
            leaders: Mutex::default(),
            metrics: AggregationMetrics::new(registry),
        }
    }

    fn group_by_leader(&self, all: Vec<ShardInputs>) -> Vec<Vec<ShardInputs>> {
        let (leaders, mut known, mut unknown) =
            (self.leaders.lock(), BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for inputs in all {
            match leaders.get(&inputs.shard) {
                Some(leader) => known.entry(leader).or_default().push(inputs),
                None => unknown.push(vec![inputs]),
            }
        }
        known.into_values().chain(unknown).collect()
    }
}

/// Sends the inputs of one tenant to their leaders.
pub(crate) struct InputRouter<'a> {
    pub(crate) aggregator: &'a Aggregator,
    pub(crate) serving: &'a Serving,
    pub(crate) tenant: &'a Tenant,
    pub(crate) rules: &'a DroppingRules,
    pub(crate) memory: &'a MemoryPool,
}

impl InputRouter<'_> {
    /// Takes the input of aggregation rules out of the batches, and sends it to the leaders. After an error, the call may be
    /// repeated with the same samples.
    pub(crate) async fn divert(
        &self,
        batches: &mut Batches,
        labels: &dyn LabelSource,
    ) -> Result<(), IngestError> {
        if self.rules.by_id.is_empty() {
            return Ok(());
        }
        let (inputs, _memory) = split::take_inputs(self.tenant, self.rules, self.memory, batches, labels)?;
        let sending = self.aggregator.group_by_leader(inputs).into_iter().map(|inputs| self.send(inputs));
        let rejected: u64 = futures::future::try_join_all(sending).await?.into_iter().sum();
        if rejected > 0 {
            let rejected = usize::try_from(rejected).unwrap_or(usize::MAX).min(batches.written.aggregated);
            let message = "the input series of aggregation rules exceed the tenant setting rule_memory_max \
                       (err-saturn-aggregation-limit)";
            batches.written.rejects.add_several(rejected, &[message.to_owned()]);
            batches.written.samples -= rejected;
            batches.written.aggregated -= rejected;
        }
        Ok(())
    }

    /// Sends inputs to the leader of the first one's shard, and those that it does not lead to their own leaders. Returns
    /// the number of rejected samples.
    async fn send(&self, shards: Vec<ShardInputs>) -> Result<u64, IngestError> {
        let first = shards.first().and_then(|inputs| u16::try_from(inputs.shard).ok()).unwrap_or_default();
        let request = AddInputs { tenant: self.tenant.id.to_string(), shards };
        let InputsAdded { node, shards: led, rejected } =
            self.serving.cluster.call_leader_protobuf(SERVICE, ShardId(first), &request).await?;
        if !led.contains(&first.into()) {
            return Err(IngestError::unavailable(format!("the leader of shard {first} has changed")));
        }
        let node: Arc<str> = node.into();
        self.aggregator.leaders.lock().extend(led.iter().map(|shard| (*shard, Arc::clone(&node))));
        let others = request.shards.into_iter().filter(|inputs| !led.contains(&inputs.shard));
        let others = futures::future::try_join_all(others.map(|inputs| self.send_alone(inputs))).await?;
        Ok(rejected + others.into_iter().sum::<u64>())
    }

    fn send_alone(&self, inputs: ShardInputs) -> futures::future::BoxFuture<'_, Result<u64, IngestError>> {
        Box::pin(self.send(vec![inputs]))
    }
}
