//! Sources that are not HTTP requests: line protocols on sockets, and Kafka records.
//!
//! There is no client that could be told to retry. A source therefore retries by itself, and meanwhile reads
//! only as much as it can buffer.

pub(crate) mod config;
mod kafka;
mod listener;
mod sockets;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use axum::Router;
use axum::http::StatusCode;
use parking_lot::Mutex;
use saturn_api::{Charge, HttpListener, Requester, Resource, WriteSender, suspension_message};
use saturn_cluster::tasks::{self, until_true};
use saturn_formats::decoders::Points;
use saturn_formats::listen::{ListenAddress, with_host};
use saturn_model::{MemoryPool, TenantId};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::batch_builder::WriteSummary;
use super::pipeline;
use super::push::with_permit;
use super::writer::TenantWriter;
use crate::error::IngestError;
use crate::leader_state::total::DeltaSource;
use crate::sources::config::SourcesConfig;
use crate::state::Ingest;

/// A source writes its buffer when it reaches this size.
const FLUSH_BYTES: usize = 4 << 20;
/// Maximum size of the buffer, which the flush of a full StatsD listener can reach.
const BUFFER_BYTES_MAX: usize = 512 << 20;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// All sources of a node.
pub struct Sources {
    stopping: watch::Sender<bool>,
    running: Vec<JoinHandle<()>>,
}

impl Sources {
    /// Starts the sources. OTLP addresses serve the routes `otlp` within the limits of the HTTP listener.
    pub async fn start(
        config: &SourcesConfig,
        ingest: &Ingest,
        http: &HttpListener,
        otlp: Router,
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
        for ListenAddress(address) in &config.otlp {
            let listener = TcpListener::bind(address).await.with_context(|| in_use(address))?;
            let serving = http.clone().serve(listener, otlp.clone(), until_true(stop.clone()));
            running.push(tasks::spawn("OTLP listener", async { _ = serving.await }));
        }
        for config in &config.listeners {
            let lines = sockets::open(&with_host(&config.address), &ingest.metrics)
                .await
                .with_context(|| in_use(&config.address))?;
            let _work = ingest.workers.enter();
            running.push(tasks::spawn(
                "listener",
                listener::run(source(&config.address), config.clone(), lines),
            ));
        }
        let _work = ingest.workers.enter();
        running.extend(
            config
                .kafka
                .iter()
                .map(|config| tasks::spawn("topic", kafka::run(source(&config.topic), config.clone()))),
        );
        Ok(Self { stopping, running })
    }

    /// Stops the sources, and waits until they have stored their buffers. They need the cluster until then.
    pub async fn stop(self) {
        self.stopping.send_replace(true);
        futures::future::join_all(self.running).await;
    }
}

/// The state that socket listeners and Kafka consumers share.
struct Source {
    ingest: Ingest,
    name: String,
    stop: watch::Receiver<bool>,
    /// When each kind of problem was last logged, so that a constant one does not hide the others.
    warned: Mutex<HashMap<&'static str, Instant>>,
}

impl Source {
    /// Logs a problem, at most once a minute.
    fn warn(&self, what: &'static str, error: &str) {
        let mut warned = self.warned.lock();
        if warned.get(what).is_none_or(|warned| warned.elapsed() > WARN_INTERVAL) {
            warned.insert(what, Instant::now());
            tracing::warn!(source = self.name, error, "{what}");
        }
    }

    /// Waits until the node serves, and returns an empty buffer for a tenant. Data that was read cannot be
    /// rejected, so the buffer has its own limit.
    async fn buffer(&self, tenant: &TenantId) -> Points {
        loop {
            if let Ok(writer) = TenantWriter::new(&self.ingest, tenant) {
                return Points::new(
                    writer.settings,
                    self.ingest.clock.now_ms(),
                    (BUFFER_BYTES_MAX, MemoryPool::unlimited().empty_reservation()),
                );
            }
            tokio::time::sleep(RETRY_INTERVAL / 10).await;
        }
    }

    /// Returns when the points are durable, or permanently rejected.
    async fn store(&self, tenant: &TenantId, points: Points, origin: DeltaSource) {
        self.ingest.metrics.unrecognized.record(tenant, &self.name, &points.notes.warnings);
        if points.iter().len() + points.skipped.count + points.skipped.ignored == 0 {
            return;
        }
        let points = Arc::new(points);
        let rejects = loop {
            match self.try_to_store(tenant, &points, origin).await {
                Ok(written) => break written.rejects,
                Err(IngestError { message: text, wait_seconds: None, .. }) => {
                    let mut written = WriteSummary::default();
                    written.rejects.add(points.iter().len(), text);
                    self.ingest.metrics.count_samples(&written);
                    break written.rejects;
                }
                Err(IngestError { message: text, .. }) => {
                    self.warn("cannot store samples from a source; retrying", &text)
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };
        rejects.record(&self.ingest.limits.rejections, Some(tenant), || {
            WriteSender::named(format!("source {}", self.name))
        });
        if let Some(first) = rejects.messages.first() {
            self.warn(
                "rejected invalid samples from a source; see saturn_node_rejected_samples_total",
                first,
            );
        }
    }

    /// Waits in the same queue as requests, so that a backlog does not starve them.
    async fn try_to_store(
        &self,
        tenant: &TenantId,
        points: &Arc<Points>,
        origin: DeltaSource,
    ) -> Result<WriteSummary, IngestError> {
        let writer = TenantWriter::new(&self.ingest, tenant)?;
        if writer.tenant.is_suspended {
            return Err(IngestError::new(StatusCode::FORBIDDEN, suspension_message(tenant)));
        }
        let charge = Charge::of_tenant(&writer.tenant, Resource::Samples);
        writer.admit(&charge)?;
        let permit = self
            .ingest
            .admission
            .acquire(Requester { tenant: tenant.clone(), is_critical: false, running_max: usize::MAX })
            .await?;
        let written = with_permit(permit, pipeline::write(&writer, points, origin)).await?;
        writer.charge(&charge, &written);
        Ok(written)
    }
}

/// Records that a whole datagram or record is invalid.
fn reject(points: &mut Points, text: String) {
    points.skipped.count += 1;
    points.skipped.messages = vec![text];
}
