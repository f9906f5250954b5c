//! Sources that are not HTTP requests: line protocols on sockets, and Kafka records.
//!
//! There is no client that could be told to retry. A source therefore retries by itself, and meanwhile reads
//! only as much as it can buffer.

mod kafka;
mod listener;
mod sockets;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use axum::Router;
use axum::http::StatusCode;
use parking_lot::Mutex;
use saturn_cluster::tasks::{self, until_true};
use saturn_model::{Memory, TenantId};
use saturn_proto::senders::Points;
use saturn_query_frontend::Standing;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::intake::Written;
use super::owners::deltas::Sender;
use super::push::at_place;
use super::store::{Refused, Store};
use super::{Ingest, points};
use crate::access::door::Door;
use crate::config::sources::SourcesConfig;
use crate::quotas::{Bill, Good};

/// A source writes its buffer when it reaches this size.
const GATHERED_BYTES: usize = 4 << 20;
/// Maximum size of the buffer, which the flush of a full StatsD listener can reach.
const GATHERED_BYTES_MAX: usize = 512 << 20;
const TRY_AGAIN: Duration = Duration::from_secs(1);
const WARN_EVERY: Duration = Duration::from_secs(60);

/// All sources of a node.
pub(crate) struct Sources {
    stopping: watch::Sender<bool>,
    running: Vec<JoinHandle<()>>,
}

impl Sources {
    /// Starts the sources. OTLP addresses serve the routes `otlp` within the limits of the HTTP listener.
    pub(crate) async fn start(
        config: &SourcesConfig,
        ingest: &Ingest,
        (door, otlp): (&Door, Router),
    ) -> anyhow::Result<Self> {
        let (stopping, stop) = watch::channel(false);
        let in_use = |address: &dyn std::fmt::Display| format!("cannot listen on {address} (--sources.file)");
        let source = |name: &String| Source {
            ingest: ingest.clone(),
            name: name.clone(),
            stop: stop.clone(),
            warned: Mutex::default(),
        };
        let mut running = Vec::new();
        for address in &config.otlp {
            let listener = TcpListener::bind(address).await.with_context(|| in_use(address))?;
            let serving = door.clone().serve(listener, otlp.clone(), until_true(stop.clone()));
            running.push(tasks::spawn("listener for OTLP", async { _ = serving.await }));
        }
        for config in &config.listeners {
            let lines = sockets::open(&config.address, &ingest.metrics)
                .await
                .with_context(|| in_use(&config.address))?;
            let _work = ingest.work.enter();
            running.push(tasks::spawn(
                "listener",
                listener::run(source(&config.address), config.clone(), lines),
            ));
        }
        let _work = ingest.work.enter();
        running.extend(
            config
                .kafka
                .iter()
                .map(|config| tasks::spawn("topic", kafka::run(source(&config.topic), config.clone()))),
        );
        Ok(Self { stopping, running })
    }

    /// Stops the sources, and waits until they have stored their buffers. They need the cluster until then.
    pub(crate) async fn stop(self) {
        self.stopping.send_replace(true);
        futures::future::join_all(self.running).await;
    }
}

/// The state that socket listeners and Kafka consumers share.
struct Source {
    ingest: Ingest,
    name: String,
    stop: watch::Receiver<bool>,
    warned: Mutex<Option<Instant>>,
}

impl Source {
    /// Logs a problem, at most once a minute.
    fn warn(&self, what: &str, error: &str) {
        let mut warned = self.warned.lock();
        if warned.is_none_or(|warned| warned.elapsed() > WARN_EVERY) {
            *warned = Some(Instant::now());
            tracing::warn!(source = self.name, error, "{what}");
        }
    }

    /// Waits until the node serves, and returns an empty buffer for a tenant. Data that was read cannot be
    /// rejected, so the buffer has its own limit.
    async fn room(&self, tenant: &TenantId) -> Points {
        loop {
            if let Ok(store) = Store::new(&self.ingest, tenant) {
                return Points::new(
                    store.settings,
                    self.ingest.clock.now_ms(),
                    (GATHERED_BYTES_MAX, Memory::unlimited().take_nothing()),
                );
            }
            tokio::time::sleep(TRY_AGAIN / 10).await;
        }
    }

    /// Returns when the points are durable, or permanently rejected.
    async fn store(&self, tenant: &TenantId, points: Points, sender: Sender) {
        if points.iter().len() + points.refusals.count + points.refusals.ignored == 0 {
            return;
        }
        let points = Arc::new(points);
        let rejects = loop {
            match self.try_to_store(tenant, &points, sender).await {
                Ok(written) => break written.rejects,
                Err(Refused { text, wait_seconds: None, .. }) => {
                    let mut written = Written::default();
                    written.rejects.add(points.iter().len(), || text);
                    self.ingest.metrics.count_samples(&written);
                    break written.rejects;
                }
                Err(Refused { text, .. }) => {
                    self.warn("cannot store the samples of a source; trying again", &text)
                }
            }
            tokio::time::sleep(TRY_AGAIN).await;
        };
        if let Some(first) = rejects.texts.first() {
            self.warn(
                "left out invalid samples of a source; saturn_node_rejected_samples_total counts them",
                first,
            );
        }
    }

    /// Waits in the same queue as requests, so that a backlog does not starve them.
    async fn try_to_store(
        &self,
        tenant: &TenantId,
        points: &Arc<Points>,
        sender: Sender,
    ) -> Result<Written, Refused> {
        let store = Store::new(&self.ingest, tenant)?;
        if store.tenant.is_suspended {
            return Err(Refused::new(StatusCode::FORBIDDEN, format!("tenant {tenant} is suspended")));
        }
        let bill = Bill::of_tenant(&store.tenant, Good::Samples);
        store.admit(&bill)?;
        let place = self
            .ingest
            .gate
            .place(Standing { tenant: tenant.clone(), is_critical: false, running_max: usize::MAX })
            .await?;
        let written = at_place(place, points::write(&store, points, sender)).await?;
        store.charge(&bill, &written);
        Ok(written)
    }
}

/// Records that a whole datagram or record is invalid.
fn refuse(points: &mut Points, text: String) {
    points.refusals.count += 1;
    points.refusals.texts = vec![text];
}
