//! The output pipeline. Every collection passes through the aggregation rules (`aggregator.rs`) to each
//! receiver (`receiver.rs`). There it is written to the spool and sent by the queues (`queues.rs`) to an
//! endpoint (`endpoint.rs`).

mod aggregate;
mod aggregates;
mod endpoint;
mod lanes;
mod receiver;
mod rewrite;

use std::cell::RefCell;
use std::rc::Rc;

use anyhow::ensure;
use futures::future::join_all;
use saturn_proto::rounds::{Dictionary, Round};

use crate::clock::{self, Schedule};
use crate::config::Config;
use crate::health::Health;
use crate::page::layout::Pool;
use aggregates::Aggregates;
pub(crate) use endpoint::Lane;
use lanes::{Lanes, Pace};
use receiver::Receiver;

/// The output pipeline and the shared state that all sources use. It lives as long as one configuration.
pub(crate) struct Outlet {
    pub(crate) config: Rc<Config>,
    pub(crate) health: Rc<Health>,
    pub(crate) pool: Pool,
    pub(crate) receivers: Vec<Receiver>,
    aggregates: RefCell<Aggregates>,
    /// The number of series of each source.
    series: RefCell<std::collections::HashMap<u64, usize>>,
}

impl Outlet {
    /// Opens the spools and starts their queues.
    pub(crate) fn start(config: Rc<Config>) -> anyhow::Result<Rc<Self>> {
        let health = Rc::default();
        let entries = config
            .agent
            .endpoints
            .first()
            .map(|_| None)
            .into_iter()
            .chain((0..config.remote_write.len()).map(Some));
        let receivers: Vec<_> = entries.map(|entry| Receiver::open(&config, entry, &health)).collect();
        ensure!(
            !receivers.is_empty(),
            "the agent has nowhere to send samples: set agent.endpoints or remote_write, or pass --endpoint"
        );
        let (aggregates, (pool, series)) = (Aggregates::open(&config).into(), Default::default());
        let outlet = Rc::new(Self { config, health, pool, receivers, aggregates, series });
        for at in 0..outlet.receivers.len() {
            let pace = Pace {
                interval: outlet.config.interval(),
                send_every: outlet.config.agent.send_every.map(|time| time.0),
            };
            outlet.spawn(async move |outlet| outlet.receivers[at].lanes.live(pace).await);
            outlet.spawn(async move |outlet| outlet.receivers[at].lanes.replay().await);
        }
        (0..outlet.config.agent.aggregate.len())
            .for_each(|rule| _ = outlet.spawn(async move |outlet| outlet.close_windows(rule).await));
        Ok(outlet)
    }

    /// Starts a task that ends with this configuration.
    pub(crate) fn spawn<F: Future<Output = ()> + 'static>(
        self: &Rc<Self>,
        task: impl FnOnce(Rc<Self>) -> F,
    ) -> tokio::task::AbortHandle {
        tokio::task::spawn_local(task(Rc::clone(self))).abort_handle()
    }

    /// The send queues for `agent.endpoints`, if any are configured.
    pub(crate) fn cluster(&self) -> Option<&Lanes> {
        self.receivers.iter().find(|receiver| receiver.entry.is_none()).map(|receiver| &receiver.lanes)
    }

    pub(crate) fn series(&self) -> usize {
        self.series.borrow().values().sum()
    }

    /// Submits a regular collection to the live queues.
    pub(crate) fn take(&self, round: Round) {
        self.series.borrow_mut().insert(round.source, round.values.len());
        self.take_into(round, Lane::Live);
    }

    pub(crate) fn take_into(&self, round: Round, lane: Lane) {
        self.health.count("rounds_total", 1);
        let round = self.aggregates.borrow_mut().take(round, &self.pool, &self.health);
        self.receivers.iter().for_each(|receiver| receiver.take(&round, lane, &self.pool));
    }

    /// Removes a source and writes stale markers for its series.
    pub(crate) fn end(&self, source: u64, time_ms: i64) {
        self.receivers
            .iter()
            .for_each(|receiver| receiver.mark_stale(source, &Dictionary::new(Vec::new()), time_ms));
        self.hand_over(source);
    }

    /// Removes a source without stale markers, because another agent continues its series.
    pub(crate) fn hand_over(&self, source: u64) {
        self.series.borrow_mut().remove(&source);
        self.aggregates.borrow_mut().forget(source);
        self.receivers.iter().for_each(|receiver| receiver.forget(source));
    }

    /// The sources from earlier runs that have produced no collection in this run.
    pub(crate) fn unclaimed(&self) -> Vec<u64> {
        self.receivers.iter().flat_map(|receiver| receiver.lanes.spool.borrow().unclaimed()).collect()
    }

    /// Closes each window of an aggregation rule, with a delay of one fifth of its length.
    async fn close_windows(&self, rule: usize) {
        let interval = self.config.agent.aggregate[rule].interval.0;
        let mut schedule = Schedule::new(interval, 0);
        loop {
            let time_ms = schedule.tick().await;
            tokio::time::sleep(interval / 5).await;
            let round = self.aggregates.borrow_mut().close(
                rule,
                time_ms - time_ms % clock::ms(interval),
                &self.health,
            );
            self.receivers.iter().for_each(|receiver| receiver.take(&round, Lane::Live, &self.pool));
        }
    }

    /// Waits until the live queues have attempted all fresh collections.
    pub(crate) async fn flush(&self) {
        join_all(self.receivers.iter().map(|receiver| receiver.lanes.flush())).await;
    }
}

impl Drop for Outlet {
    fn drop(&mut self) {
        (0..self.config.agent.aggregate.len())
            .for_each(|rule| self.aggregates.borrow().save(rule, &self.health));
    }
}
