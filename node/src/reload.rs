//! Reloads the settings while the node runs: on SIGHUP, and on `POST /-/reload`.
//!
//! The command line, the environment and the configuration file are read as at startup. If anything is
//! invalid, nothing changes. Some settings apply at once ([`RELOADABLE`]); the response lists the others as
//! needing a restart. The web configuration, certificates and the cluster secret are separate files, which
//! the node watches anyway.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_api::HttpListener;
use saturn_cluster::{MovesRate, clock};
use saturn_proto::report::ReloadReport;
use tokio::signal::unix::Signal;

use crate::config::{Config, ConfigError, EffectiveSettings, RELOADABLE};
use crate::process::logging::LogLevel;

/// A function that reads the settings again.
pub(crate) type ReadSettings = dyn Fn() -> Result<Config, ConfigError> + Send + Sync;

/// Applies new settings to the running components.
pub(crate) struct Reloader {
    /// Locked for a whole reload, so that the settings read last are those in effect.
    read: Mutex<Box<ReadSettings>>,
    /// The settings in effect. Never locked while files are read.
    current: Mutex<Config>,
    log_level: LogLevel,
    listener: HttpListener,
    moves_rate: MovesRate,
    /// Memory that the node may use; 0 if it is unknown.
    memory_bytes_max: Arc<AtomicU64>,
    is_valid: Gauge,
    last_success: Gauge,
}

impl Reloader {
    /// Creates a reloader for the settings in effect.
    pub(crate) fn new(
        current: Config,
        read: Box<ReadSettings>,
        log_level: LogLevel,
        listener: HttpListener,
        registry: &mut Registry,
    ) -> Self {
        let (is_valid, last_success) = (Gauge::default(), Gauge::default());
        let help = "Whether the last configuration reload succeeded";
        registry.register("saturn_node_config_last_reload_successful", help, is_valid.clone());
        let help = "Unix time of the last successful configuration reload";
        let name = "saturn_node_config_last_reload_success_timestamp_seconds";
        registry.register(name, help, last_success.clone());
        let memory_bytes_max = Arc::new(AtomicU64::new(current.memory_bytes_max.unwrap_or_default()));
        let moves_rate = MovesRate::new(current.moves_bytes_per_second);
        let reloader = Self {
            read: Mutex::new(read),
            current: Mutex::new(current),
            log_level,
            listener,
            moves_rate,
            memory_bytes_max,
            is_valid,
            last_success,
        };
        reloader.record_success();
        reloader
    }

    fn record_success(&self) {
        self.is_valid.set(1);
        self.last_success.set(clock::unix_ms() / 1000);
    }

    /// The settings in effect, as strings.
    pub(crate) fn effective(&self) -> EffectiveSettings {
        self.current.lock().effective.clone()
    }

    /// Whether the settings were valid when they were last read.
    pub(crate) fn is_valid(&self) -> bool {
        self.is_valid.get() == 1
    }

    /// When valid settings were last read, in Unix milliseconds.
    pub(crate) fn last_success_ms(&self) -> i64 {
        self.last_success.get() * 1000
    }

    /// How long the node still accepts requests when it stops.
    pub(crate) fn shutdown_delay(&self) -> Duration {
        self.current.lock().shutdown_delay
    }

    /// Memory that the node may use; 0 if it is unknown.
    pub(crate) fn memory_bytes_max(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.memory_bytes_max)
    }

    /// The rate limit for receiving shards that move to this node.
    pub(crate) fn moves_rate(&self) -> MovesRate {
        self.moves_rate.clone()
    }

    /// Reads the settings, and applies the reloadable ones.
    ///
    /// # Errors
    ///
    /// If the settings are invalid. Nothing has changed then.
    pub(crate) fn reload(&self) -> Result<ReloadReport, ConfigError> {
        let read = self.read.lock();
        let new = read().inspect_err(|_| _ = self.is_valid.set(0))?;
        let mut current = self.current.lock();
        let mut report = ReloadReport::default();
        let mut effective = current.effective.clone();
        for ((flag, text), (_, new_text)) in effective.0.iter_mut().zip(&new.effective.0) {
            if text == new_text {
                continue;
            }
            if RELOADABLE.contains(flag) {
                report.applied.push((*flag).to_owned());
                text.clone_from(new_text);
            } else {
                report.needs_restart.push((*flag).to_owned());
            }
        }
        self.log_level.set(&new.log_level);
        if new.connections_max != current.connections_max {
            self.listener.set_connections_max(new.connections_max);
        }
        self.moves_rate.set(new.moves_bytes_per_second);
        self.memory_bytes_max.store(new.memory_bytes_max.unwrap_or_default(), Ordering::Relaxed);
        let Config {
            log_level,
            connections_max,
            moves_bytes_per_second,
            memory_bytes_max,
            shutdown_delay,
            ..
        } = new;
        *current = Config {
            log_level,
            connections_max,
            moves_bytes_per_second,
            memory_bytes_max,
            shutdown_delay,
            effective,
            ..current.clone()
        };
        self.record_success();
        tracing::info!(
            applied = report.applied.join(" "),
            needs_restart = report.needs_restart.join(" "),
            "reloaded the configuration"
        );
        Ok(report)
    }

    /// Reloads on each SIGHUP. Never returns.
    pub(crate) async fn reload_on_hangup(self: Arc<Self>, mut hangup: Signal) {
        while hangup.recv().await.is_some() {
            let reloader = Arc::clone(&self);
            // The file may be on a slow disk.
            let reloaded = tokio::task::spawn_blocking(move || reloader.reload()).await;
            if let Ok(Err(error)) = reloaded {
                let error = format!("{:#}", anyhow::Error::new(error));
                tracing::warn!(
                    error,
                    "invalid configuration, keeping the previous settings (err-saturn-reload-failed)"
                );
            }
        }
    }
}
