//! The output pipeline. Every collection passes through the aggregation rules (`aggregator.rs`) to each
//! receiver (`receiver.rs`). There it is written to the spool and sent by the queues (`queues.rs`) to an
//! endpoint (`endpoint.rs`).

mod aggregate;
mod aggregator;
mod endpoint;
pub(crate) mod host_tags;
mod queues;
mod receiver;
mod rewrite;
mod sampling;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use futures::future::join_all;
use saturn_formats::collection::{Collection, Dictionary};
use saturn_formats::fleet::SamplingPolicy;

use crate::cipher::Cipher;
use crate::clock::{self, Schedule};
use crate::config::Config;
use crate::exposition::layout::DictionaryPool;
use crate::health::Health;
use aggregator::Aggregator;
use queues::{SendIntervals, SendQueues};
use receiver::Receiver;

pub(crate) use endpoint::QueueKind;

/// The output pipeline and the shared state that all sources use. It lives as long as one configuration.
pub(crate) struct Output {
    pub(crate) config: Arc<Config>,
    /// For the files in the spool directory.
    pub(crate) cipher: Cipher,
    pub(crate) health: Arc<Health>,
    pub(crate) pool: DictionaryPool,
    pub(crate) receivers: Vec<Receiver>,
    aggregator: RefCell<Aggregator>,
    /// The number of series of each source.
    series: RefCell<std::collections::HashMap<u64, usize>>,
}

impl Output {
    /// Opens the spools and starts their queues.
    pub(crate) fn start(config: Arc<Config>, cipher: Cipher) -> anyhow::Result<Rc<Self>> {
        config.ensure_destination()?;
        let health = Arc::default();
        let entries = config
            .agent
            .endpoints
            .first()
            .map(|_| None)
            .into_iter()
            .chain((0..config.remote_write.len()).map(Some));
        let receivers: Vec<_> =
            entries.map(|entry| Receiver::open(&config, entry, &cipher, &health)).collect();
        let (aggregator, (pool, series)) =
            (Aggregator::open(&config, cipher.clone()).into(), Default::default());
        let output = Rc::new(Self { config, cipher, health, pool, receivers, aggregator, series });
        for at in 0..output.receivers.len() {
            let pace = SendIntervals {
                interval: output.config.interval(),
                send_every: output.config.agent.send_every.map(|time| time.0),
            };
            output.spawn(async move |output| output.receivers[at].queues.run_live(pace).await);
            output.spawn(async move |output| output.receivers[at].queues.run_replay().await);
        }
        (0..output.config.agent.aggregate.len())
            .for_each(|rule| _ = output.spawn(async move |output| output.close_windows(rule).await));
        Ok(output)
    }

    /// Starts a task that ends with this configuration.
    pub(crate) fn spawn<F: Future<Output = ()> + 'static>(
        self: &Rc<Self>,
        task: impl FnOnce(Rc<Self>) -> F,
    ) -> tokio::task::AbortHandle {
        tokio::task::spawn_local(task(Rc::clone(self))).abort_handle()
    }

    /// The send queues for `agent.endpoints`, if any are configured.
    pub(crate) fn cluster(&self) -> Option<&SendQueues> {
        self.cluster_receiver().map(|receiver| &receiver.queues)
    }

    fn cluster_receiver(&self) -> Option<&Receiver> {
        self.receivers.iter().find(|receiver| receiver.entry.is_none())
    }

    /// Sets the fleet tags that are added to the samples for the cluster.
    pub(crate) fn set_host_tags(&self, tags: BTreeMap<String, String>) {
        if let Some(receiver) = self.cluster_receiver() {
            receiver.set_host_tags(tags, &self.cipher);
        }
    }

    /// Sets how samples for the cluster may be left out. With `None`, all are sent.
    pub(crate) fn set_sampling(&self, policy: Option<SamplingPolicy>) {
        if let Some(receiver) = self.cluster_receiver() {
            receiver.set_sampling(policy);
        }
    }

    pub(crate) fn series(&self) -> usize {
        self.series.borrow().values().sum()
    }

    /// Submits a regular collection to the live queues.
    pub(crate) fn submit(&self, collection: Collection) {
        self.series.borrow_mut().insert(collection.source, collection.values.len());
        self.submit_to(collection, QueueKind::Live);
    }

    pub(crate) fn submit_to(&self, collection: Collection, queue: QueueKind) {
        self.health.count("rounds_total", 1);
        let collection = self.aggregator.borrow_mut().process(collection, &self.pool, &self.health);
        self.receivers.iter().for_each(|receiver| receiver.submit(&collection, queue, &self.pool));
    }

    /// Removes a source and writes stale markers for its series.
    pub(crate) fn end_source(&self, source: u64, time_ms: i64) {
        self.receivers
            .iter()
            .for_each(|receiver| receiver.mark_stale(source, &Dictionary::new(Vec::new()), time_ms));
        self.hand_over(source);
    }

    /// Removes a source without stale markers, because another agent continues its series.
    pub(crate) fn hand_over(&self, source: u64) {
        self.series.borrow_mut().remove(&source);
        self.aggregator.borrow_mut().forget(source);
        self.receivers.iter().for_each(|receiver| receiver.forget(source));
    }

    /// The sources from earlier runs that have produced no collection in this run.
    pub(crate) fn unclaimed(&self) -> Vec<u64> {
        self.receivers.iter().flat_map(|receiver| receiver.queues.spool.borrow().unclaimed()).collect()
    }

    /// Closes each window of an aggregation rule, with a delay of one fifth of its length.
    async fn close_windows(&self, rule: usize) {
        let interval = self.config.agent.aggregate[rule].interval.0;
        let mut schedule = Schedule::new(interval, 0);
        loop {
            let time_ms = schedule.tick().await;
            tokio::time::sleep(interval / 5).await;
            let collection = self.aggregator.borrow_mut().close(
                rule,
                time_ms - time_ms % clock::ms(interval),
                &self.health,
            );
            self.receivers
                .iter()
                .for_each(|receiver| receiver.submit(&collection, QueueKind::Live, &self.pool));
        }
    }

    /// Waits until the live queues have attempted all fresh collections.
    pub(crate) async fn flush(&self) {
        join_all(self.receivers.iter().map(|receiver| receiver.queues.flush())).await;
    }

    /// Sends the backlog of each receiver until it is empty or a request fails. All tasks must have ended, so
    /// that no fresh samples overtake it.
    pub(crate) async fn deliver_backlog(&self) {
        self.receivers.iter().for_each(|receiver| receiver.queues.reclaim());
        join_all(self.receivers.iter().map(|receiver| receiver.queues.drain())).await;
    }

    /// The number of samples that are not delivered yet.
    pub(crate) fn waiting_samples(&self) -> u64 {
        self.receivers.iter().map(|receiver| receiver.queues.spool.borrow().counters.waiting).sum()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        (0..self.config.agent.aggregate.len())
            .for_each(|rule| self.aggregator.borrow().save(rule, &self.health));
    }
}
