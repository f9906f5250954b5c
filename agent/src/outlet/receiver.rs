//! A receiver of samples: the Saturn cluster or a `remote_write` entry. It applies external labels and write
//! relabelling to each collection, and adds stale markers.

use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use saturn_model::STALE_NAN_BITS;
use saturn_proto::prometheus::relabel::{LabelMap, relabel};
use saturn_proto::rounds::{ABSENT, Dictionary, Round, Series};

use super::endpoint::{self, Endpoint, Lane, Link};
use super::lanes::Lanes;
use super::rewrite::{BySource, Rewrite};
use crate::client::{self, Client};
use crate::clock::hash;
use crate::config::http::Http;
use crate::config::{Config, agent};
use crate::health::Health;
use crate::page::layout::{Pool, labels_of};
use crate::spool::Spool;

/// Metadata is sent with the first collection of a dictionary, and then at this interval.
const DESCRIBE_EVERY: Duration = Duration::from_mins(5);
/// The interval at which the spool is synced while there is a backlog. A power cut can lose this much data.
const SYNC_EVERY: Duration = Duration::from_mins(1);

/// One destination for samples, with its own spool and send queues.
pub(crate) struct Receiver {
    pub(crate) name: String,
    pub(crate) lanes: Lanes,
    config: Rc<Config>,
    /// The receiver's index in `remote_write`; `None` for the cluster.
    pub(super) entry: Option<usize>,
    rewrites: RefCell<BySource<Rewrite>>,
    described_at: RefCell<BySource<Option<Instant>>>,
    synced_at: Cell<Instant>,
}

impl Receiver {
    pub(super) fn open(config: &Rc<Config>, entry: Option<usize>, health: &Rc<Health>) -> Self {
        let settings = &config.agent;
        // Do not follow redirects: they turn a POST into a GET, whose success would count as a delivery.
        let client = |http: &Http| Client::new(&Http { follow_redirects: Some(false), ..http.clone() });
        let (name, folder, link, endpoints) = match entry.map(|at| &config.remote_write[at]) {
            None => {
                let headers = settings
                    .tenant
                    .iter()
                    .map(|tenant| ("x-scope-orgid".to_owned(), tenant.clone()))
                    .collect();
                let link = Link {
                    client: client(&settings.http),
                    headers,
                    timeout: client::TIMEOUT,
                    wire: settings.protocol,
                };
                let endpoints = endpoint::chosen(settings)
                    .into_iter()
                    .map(|one| Endpoint::new(one.clone(), one.below("/api/v1/write")));
                ("saturn".to_owned(), "saturn".to_owned(), link, endpoints.collect())
            }
            Some(other) => {
                let timeout = other.remote_timeout.map_or(client::TIMEOUT, |time| time.0);
                let link = Link {
                    client: client(&other.http),
                    headers: other.headers.clone(),
                    timeout,
                    wire: other.protobuf_message,
                };
                let folder = format!("remote-write-{:016x}", hash(&[&other.name()]));
                (other.name(), folder, link, vec![Endpoint::new(other.url.clone(), other.url.clone())])
            }
        };
        let spool = Spool::open(
            agent::Spool { path: settings.spool.path.join(folder), ..settings.spool },
            Rc::clone(health),
        );
        let lanes = Lanes::new(spool, link, endpoints, Rc::clone(health));
        lanes.is_in_order.set(entry.is_some());
        let (rewrites, described_at) = Default::default();
        Self {
            name,
            lanes,
            config: Rc::clone(config),
            entry,
            rewrites,
            described_at,
            synced_at: Instant::now().into(),
        }
    }

    pub(super) fn take(&self, round: &Round, lane: Lane, pool: &Pool) {
        let mut round = self.view(round, pool);
        if round.is_regular {
            self.mark_stale(round.source, &round.dictionary, round.time_ms);
        }
        if round.values.is_empty() {
            return self.lanes.spool.borrow_mut().forget(round.source);
        }
        let mut described_at = self.described_at.borrow_mut();
        let described_at = described_at.get(&round, || None);
        if described_at.is_none_or(|at| at.elapsed() >= DESCRIBE_EVERY) {
            (round.is_described, *described_at) = (true, Some(Instant::now()));
        }
        self.lanes.take(round, lane);
        if self.synced_at.get().elapsed() >= SYNC_EVERY {
            self.synced_at.set(Instant::now());
            let spool = self.lanes.spool.borrow();
            if spool.has_backlog() {
                let sync = spool.syncing();
                tokio::task::spawn_blocking(move || {
                    if let Err(error) = sync() {
                        tracing::warn!(%error, "cannot sync the spool, so a power cut may lose samples: check its disk");
                    }
                });
            }
        }
    }

    fn view(&self, round: &Round, pool: &Pool) -> Round {
        let (external, entry) =
            (&self.config.global.external_labels, self.entry.map(|at| &self.config.remote_write[at]));
        let rules = entry.map_or(&[][..], |entry| &entry.write_relabel_configs);
        let change = |series: Series| {
            let pairs =
                external.iter().map(|(name, value)| (&name[..], &value[..])).chain(series.labels.iter());
            let mut labels: LabelMap<'_> = pairs.map(|(name, value)| (name.into(), value.into())).collect();
            relabel(rules, &mut labels).then(|| Series { labels: labels_of(&labels), ..series.clone() })
        };
        let mut round = if external.is_empty() && rules.is_empty() {
            round.clone()
        } else {
            self.rewrites.borrow_mut().get(round, || Rewrite::new(round, pool, change)).apply(round)
        };
        let Some(entry) = entry else { return round };
        for (at, detail) in &mut round.details {
            detail.exemplars.retain(|_| entry.send_exemplars != Some(false));
            if detail.histogram.take_if(|_| entry.send_native_histograms == Some(false)).is_some() {
                round.values[*at] = ABSENT;
            }
        }
        round
    }

    /// Writes stale markers for the series that were in the source's previous collection but are not in
    /// `now`.
    pub(super) fn mark_stale(&self, source: u64, now: &Dictionary, time_ms: i64) {
        let Some(before) = self.lanes.spool.borrow().series_before(source, now) else { return };
        let mut seen: HashSet<_> = now.iter().map(|series| series.labels).collect();
        let gone = before.iter().filter(|series| series.is_tracked && seen.insert(series.labels.clone()));
        let gone: Vec<_> = gone.map(|series| Series::new(series.labels)).collect();
        if !gone.is_empty() {
            let markers = vec![f64::from_bits(STALE_NAN_BITS); gone.len()];
            self.lanes.take(
                Round {
                    is_regular: false,
                    ..Round::new(source, Dictionary::new(gone).into(), time_ms, markers)
                },
                Lane::Live,
            );
        }
    }

    pub(super) fn forget(&self, source: u64) {
        self.rewrites.borrow_mut().0.remove(&source);
        self.described_at.borrow_mut().0.remove(&source);
        self.lanes.spool.borrow_mut().forget(source);
    }
}
