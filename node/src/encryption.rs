//! Maintains the encryption of the data directory: follows the key file, and encrypts the files from before the key.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use saturn_cluster::{DataDir, Intervals, KeyStore, KeyStoreError, NodeState, SecretFile};
use saturn_proto::report::EncryptionReport;
use saturn_storage::{Engine, PlainFile};
use tokio::task::spawn_blocking;

use crate::config::Config;

/// How often the key file and the copies of the data key are read.
const KEY_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct EncryptionMonitor {
    data: DataDir,
    key_store: Arc<Mutex<KeyStore>>,
    key_file: PathBuf,
    report: Mutex<EncryptionReport>,
    plain_files: Gauge,
    is_key_valid: Gauge,
}

impl EncryptionMonitor {
    /// Returns `None` if the directory is not encrypted.
    pub(crate) fn new(data: &DataDir, config: &Config, registry: &mut Registry) -> Option<Arc<Self>> {
        let is_enabled: Gauge = Gauge::default();
        is_enabled.set(data.key_store.is_some().into());
        registry.register(
            "saturn_encryption_enabled",
            "Whether new files in the data directory are encrypted",
            is_enabled,
        );
        let plain_files = Gauge::default();
        let help = "Files with data from before the encryption was turned on";
        registry.register("saturn_encryption_plain_files", help, plain_files.clone());
        let is_key_valid = Gauge::default();
        is_key_valid.set(1);
        let help = "Whether the node could start with the current content of its encryption key file";
        registry.register("saturn_encryption_key_file_valid", help, is_key_valid.clone());

        let key_store = Arc::clone(data.key_store.as_ref()?);
        let report =
            EncryptionReport { master_key_id: key_store.lock().master_key_id(), ..Default::default() };
        Some(Arc::new(Self {
            data: data.clone(),
            key_store,
            key_file: config.encryption_key.as_ref()?.path.clone(),
            report: Mutex::new(report),
            plain_files,
            is_key_valid,
        }))
    }

    pub(crate) fn report(&self) -> EncryptionReport {
        self.report.lock().clone()
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>, state: NodeState) {
        tokio::join!(self.follow_key_file(), self.encrypt_plain_files(state));
    }

    async fn follow_key_file(self: &Arc<Self>) {
        loop {
            let monitor = Arc::clone(self);
            let refreshed = spawn_blocking(move || monitor.refresh_key()).await;
            if let Ok(refreshed) = refreshed {
                self.record_key(refreshed);
            }
            tokio::time::sleep(KEY_INTERVAL).await;
        }
    }

    /// Returns the id of the master key.
    fn refresh_key(&self) -> anyhow::Result<String> {
        let path = self.key_file.display();
        let file = SecretFile::read(self.key_file.clone()).map_err(|problem| anyhow!("{path} {problem}"))?;
        let mut store = self.key_store.lock();
        match store.refresh(&file.secrets) {
            Ok(()) => Ok(store.master_key_id()),
            Err(KeyStoreError::WrongKey) => Err(anyhow!(
                "{path} lacks the secret of master key {}: add it again as the second line",
                store.master_key_id()
            )),
            Err(error) => Err(error).context("the data directory cannot follow the key file"),
        }
    }

    fn record_key(&self, refreshed: anyhow::Result<String>) {
        self.is_key_valid.set(refreshed.is_ok().into());
        let mut report = self.report.lock();
        match refreshed {
            Ok(id) => {
                if id != report.master_key_id {
                    tracing::info!(master_key = id, "the data directory has a new master key");
                }
                report.master_key_id = id;
                report.key_problem = None;
            }
            Err(error) => {
                let error = format!("{error:#}");
                if report.key_problem.as_ref() != Some(&error) {
                    tracing::error!(error, "this node may not start again (err-saturn-encryption-key)");
                }
                report.key_problem = Some(error);
            }
        }
    }

    /// Returns when no plain file is left.
    async fn encrypt_plain_files(self: &Arc<Self>, state: NodeState) {
        // Until then, the node may replace its Raft log.
        let engine = state.until_serving().await.engine.clone();
        loop {
            let monitor = Arc::clone(self);
            let engine = engine.clone();
            if let Ok(outcome) = spawn_blocking(move || monitor.encrypt_once(&engine)).await {
                let mut report = self.report.lock();
                report.activation_problem = outcome.err().map(|error| format!("{error:#}"));
                if report.activation_problem.is_none() && report.plain_files == Some(0) {
                    report.is_complete = true;
                    return;
                }
            }
            tokio::time::sleep(Intervals::get().maintenance).await;
        }
    }

    fn encrypt_once(&self, engine: &Engine) -> anyhow::Result<()> {
        let in_use = self.list_plain_files()?;
        // After the activation, a plain file in use is damaged or forged, and the storage deals with it.
        if self.data.encryption.accepts_plain() {
            for file in in_use {
                engine.encrypt_file(&file)?;
                let left = self.plain_files.dec() - 1;
                self.report.lock().plain_files = u64::try_from(left).ok();
            }

            if self.list_plain_files()?.is_empty() {
                self.key_store.lock().finish_activation()?;
                tracing::info!("all files that this node uses are encrypted");
            }
        }
        Ok(())
    }

    /// Reports all plain files, and returns those that the node uses. The others were set aside, such as `removed-ID`.
    fn list_plain_files(&self) -> anyhow::Result<Vec<PlainFile>> {
        let storage = self.data.storage_path();
        let used =
            [storage.join("rocks"), storage.join("wal"), storage.join("checkpoint"), self.data.raft_path()];
        // An unknown number must not look like a finished activation.
        let all = PlainFile::list(self.data.path()).inspect_err(|_| _ = self.plain_files.set(1))?;
        let count = all.len();
        let (in_use, set_aside): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|file| used.iter().any(|path| file.path.starts_with(path)));

        let is_top_level = |path: &&Path| [Some(self.data.path()), Some(&*storage)].contains(&path.parent());
        let directories = set_aside.iter().filter_map(|file| file.path.ancestors().find(is_top_level));
        let directories: BTreeSet<String> = directories.map(|path| path.display().to_string()).collect();

        self.plain_files.set(i64::try_from(count).unwrap_or(i64::MAX));
        let mut report = self.report.lock();
        report.plain_files = Some(count as u64);
        report.plain_directories = directories.into_iter().collect();
        Ok(in_use)
    }
}
