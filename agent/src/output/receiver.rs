//! A receiver of samples: the Saturn cluster or a `remote_write` entry. It applies external labels, host tags and write
//! relabelling to each collection, adds stale markers, and leaves out steady samples.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use saturn_formats::collection::{ABSENT, Collection, Dictionary, DictionaryEntry};
use saturn_formats::fleet::{AGENT_HEADER, SamplingPolicy};
use saturn_formats::prometheus::relabel::{LabelMap, relabel};
use saturn_model::STALE_NAN_BITS;

use super::endpoint::{self, Endpoint, QueueKind, Transport};
use super::host_tags::HostTags;
use super::queues::SendQueues;
use super::rewrite::{Rewrite, SourceCache};
use super::sampling::AdaptiveSampling;
use crate::cipher::Cipher;
use crate::client::{self, HttpClient};
use crate::clock::hash;
use crate::config::http::HttpConfig;
use crate::config::{Config, agent};
use crate::exposition::layout::{DictionaryPool, labels_of};
use crate::health::Health;
use crate::spool::Spool;

/// Metadata is sent with the first collection of a dictionary, and then at this interval.
const METADATA_INTERVAL: Duration = Duration::from_mins(5);
/// The interval at which the spool is synced while there is a backlog. A power cut can lose this much data.
const SYNC_EVERY: Duration = Duration::from_mins(1);

/// One destination for samples, with its own spool and send queues.
pub(crate) struct Receiver {
    pub(crate) name: String,
    pub(crate) queues: SendQueues,
    config: Arc<Config>,
    /// The receiver's index in `remote_write`; `None` for the cluster.
    pub(super) entry: Option<usize>,
    /// Only the cluster has any.
    host_tags: RefCell<HostTags>,
    /// Only the cluster has a policy.
    sampling: RefCell<AdaptiveSampling>,
    health: Arc<Health>,
    rewrites: RefCell<SourceCache<Rewrite>>,
    metadata_sent_at: RefCell<SourceCache<Option<Instant>>>,
    synced_at: Cell<Instant>,
}

impl Receiver {
    pub(super) fn open(
        config: &Arc<Config>,
        entry: Option<usize>,
        cipher: &Cipher,
        health: &Arc<Health>,
    ) -> Self {
        let settings = &config.agent;
        // Do not follow redirects: they turn a POST into a GET, whose success would count as a delivery.
        let client = |http: &HttpConfig| {
            HttpClient::new(&HttpConfig { follow_redirects: Some(false), ..http.clone() })
        };
        let (name, directory, transport, endpoints) = match entry.map(|at| &config.remote_write[at]) {
            None => {
                let headers = settings
                    .tenant
                    .iter()
                    .map(|tenant| ("x-scope-orgid".to_owned(), tenant.clone()))
                    .chain([(AGENT_HEADER.to_owned(), settings.instance.escape_default().to_string())])
                    .collect();
                let transport = Transport {
                    client: client(&settings.http),
                    headers,
                    timeout: client::TIMEOUT,
                    protocol: settings.protocol,
                };
                let endpoints = endpoint::select_endpoints(settings)
                    .into_iter()
                    .map(|one| Endpoint::new(one.clone(), one.join_path("/api/v1/write")));
                ("saturn".to_owned(), "saturn".to_owned(), transport, endpoints.collect())
            }
            Some(other) => {
                let timeout = other.remote_timeout.map_or(client::TIMEOUT, |time| time.0);
                let transport = Transport {
                    client: client(&other.http),
                    headers: other.headers.clone(),
                    timeout,
                    protocol: other.protobuf_message,
                };
                let directory = format!("remote-write-{:016x}", hash(&[&other.name()]));
                (
                    other.name(),
                    directory,
                    transport,
                    vec![Endpoint::new(other.url.clone(), other.url.clone())],
                )
            }
        };
        let spool = Spool::open(
            agent::SpoolConfig { path: settings.spool.path.join(directory), ..settings.spool.clone() },
            cipher.clone(),
            Arc::clone(health),
        );
        let queues = SendQueues::new(spool, transport, endpoints, Arc::clone(health));
        queues.is_in_order.set(entry.is_some());
        let host_tags = if entry.is_none() { HostTags::load(config, cipher) } else { HostTags::default() };
        let (rewrites, metadata_sent_at) = Default::default();
        Self {
            name,
            queues,
            config: Arc::clone(config),
            entry,
            host_tags: host_tags.into(),
            sampling: RefCell::default(),
            health: Arc::clone(health),
            rewrites,
            metadata_sent_at,
            synced_at: Instant::now().into(),
        }
    }

    /// Changes the labels of all series from their next collection on. The old series get stale markers.
    pub(super) fn set_host_tags(&self, tags: BTreeMap<String, String>, cipher: &Cipher) {
        let mut host_tags = self.host_tags.borrow_mut();
        if !host_tags.replace(tags) {
            return;
        }

        self.rewrites.take();
        if let Err(error) = host_tags.save(&self.config, cipher) {
            tracing::warn!(%error, "cannot save the host tags; after a restart, they are missing until the first heartbeat");
        }
    }

    pub(super) fn set_sampling(&self, policy: Option<SamplingPolicy>) {
        self.sampling.borrow_mut().set_policy(policy);
    }

    pub(super) fn submit(&self, collection: &Collection, queue: QueueKind, pool: &DictionaryPool) {
        let mut collection = self.transform(collection, pool);
        if collection.is_regular {
            self.mark_stale(collection.source, &collection.dictionary, collection.time_ms);
        }
        if collection.values.is_empty() {
            self.sampling.borrow_mut().forget(collection.source);
            return self.queues.spool.borrow_mut().forget(collection.source);
        }
        let mut metadata_sent_at = self.metadata_sent_at.borrow_mut();
        let metadata_sent_at = metadata_sent_at.get(&collection, || None);
        if metadata_sent_at.is_none_or(|at| at.elapsed() >= METADATA_INTERVAL) {
            (collection.includes_metadata, *metadata_sent_at) = (true, Some(Instant::now()));
        }
        let zeros = self.sampling.borrow_mut().thin(
            &mut collection,
            &self.queues.spool.borrow(),
            &self.config,
            &self.health,
        );
        zeros.into_iter().chain([collection]).for_each(|collection| self.queues.enqueue(collection, queue));
        if self.synced_at.get().elapsed() >= SYNC_EVERY {
            self.synced_at.set(Instant::now());
            let spool = self.queues.spool.borrow();
            if spool.has_backlog() {
                let sync = spool.sync_task();
                tokio::task::spawn_blocking(move || {
                    if let Err(error) = sync() {
                        tracing::warn!(%error, "cannot sync the spool; a power failure may lose samples");
                    }
                });
            }
        }
    }

    fn transform(&self, collection: &Collection, pool: &DictionaryPool) -> Collection {
        let (external, entry) =
            (&self.config.global.external_labels, self.entry.map(|at| &self.config.remote_write[at]));
        let rules = entry.map_or(&[][..], |entry| &entry.write_relabel_configs);
        let host_tags = self.host_tags.borrow();
        let change = |series: DictionaryEntry| {
            // Later pairs replace earlier ones.
            let added = external.iter().chain(host_tags.of(&series.labels));
            let pairs = added.map(|(name, value)| (&name[..], &value[..])).chain(series.labels.iter());
            let mut labels: LabelMap<'_> = pairs.map(|(name, value)| (name.into(), value.into())).collect();
            relabel(rules, &mut labels)
                .then(|| DictionaryEntry { labels: labels_of(&labels), ..series.clone() })
        };
        let mut collection = if external.is_empty() && host_tags.is_empty() && rules.is_empty() {
            collection.clone()
        } else {
            self.rewrites
                .borrow_mut()
                .get(collection, || Rewrite::new(collection, pool, change))
                .apply(collection)
        };
        let Some(entry) = entry else { return collection };
        for (at, detail) in &mut collection.details {
            detail.exemplars.retain(|_| entry.send_exemplars != Some(false));
            if detail.histogram.take_if(|_| entry.send_native_histograms == Some(false)).is_some() {
                collection.values[*at] = ABSENT;
            }
        }
        collection
    }

    /// Writes stale markers for the series that were in the source's previous collection but are not in
    /// `now`, unless another source continues them.
    pub(super) fn mark_stale(&self, source: u64, now: &Dictionary, time_ms: i64) {
        let Some((gone, time_ms)) = self.queues.spool.borrow_mut().ended_series(source, now, time_ms) else {
            return;
        };
        let markers = vec![f64::from_bits(STALE_NAN_BITS); gone.len()];
        let gone = Dictionary::new(gone.into_iter().map(DictionaryEntry::new).collect());
        let markers =
            Collection { is_regular: false, ..Collection::new(source, gone.into(), time_ms, markers) };
        self.queues.enqueue(markers, QueueKind::Live);
    }

    pub(super) fn forget(&self, source: u64) {
        self.rewrites.borrow_mut().0.remove(&source);
        self.metadata_sent_at.borrow_mut().0.remove(&source);
        self.sampling.borrow_mut().forget(source);
        self.queues.spool.borrow_mut().forget(source);
    }
}
