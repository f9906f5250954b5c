//! Opens a data directory whose storage or Raft log is damaged.
//!
//! A node whose shards have other replicas removes the damage by itself, because it can fetch everything again. Any
//! other node stops, so that its operator can copy the directory first, and then run `saturn salvage`.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use prometheus_client::registry::Registry;
use saturn_encryption::{KeyStore, Secrets};
use saturn_ring::{Generation, NodeId, Placement};
use saturn_storage::{Engine, EngineOpener, EngineOptions, GroupLog, Loss, Salvage, StorageError};
use uuid::Uuid;

use crate::joining::RestartRequired;
use crate::membership::data_dir::DataDir;
use crate::metadata::raft::reseed;
use crate::runtime::clock;
use crate::runtime::files::remove;
use crate::shards::deletions;

/// The result of `saturn salvage`.
#[derive(Debug)]
pub struct SalvageReport {
    /// The samples that could not be read.
    pub losses: Vec<Loss>,
    /// If the Raft log was damaged: why, and the number of rules, dashboards and other entries that were readable.
    pub metadata: Option<(String, usize)>,
    /// Whether the storage has lost deletions, so that deleted samples may be visible again.
    pub has_lost_deletions: bool,
    /// The directory with the damaged files, if there were any.
    pub kept_in: Option<PathBuf>,
}

/// Whether every shard has more than one node.
pub(crate) fn is_replicated(placement: &Placement) -> bool {
    placement.shards.iter().all(|record| record.holders().nth(1).is_some())
}

/// The error of a node that cannot heal itself.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data directory is damaged, and no other node has its data: run `{command}` (err-saturn-data-damaged)"
)]
pub struct NeedsSalvage {
    command: String,
}

impl DataDir {
    pub(crate) fn needs_salvage(&self) -> NeedsSalvage {
        let key_flag = if self.key_store.is_some() { " --key-file FILE" } else { "" };
        NeedsSalvage { command: format!("saturn salvage --data-dir {}{key_flag}", self.path().display()) }
    }

    /// Fails if a folder is missing or empty. Opening it would leave files below a mount point.
    fn require_folder(&self, folder: &Path) -> anyhow::Result<()> {
        let names = fs::read_dir(folder).map(|entries| entries.flatten().map(|entry| entry.file_name()));
        match names.map(|mut names| names.any(|name| name != "lost+found")) {
            Ok(false) => {}
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Ok(true) | Err(_) => return Ok(()),
        }
        let cause = anyhow!(
            "{} is missing or empty. If it is on its own volume, mount that instead",
            folder.display()
        );
        Err(cause.context(self.needs_salvage()))
    }

    /// Opens the storage of this directory. Blocks.
    ///
    /// # Errors
    /// As [`EngineOpener::open`], except for damage that other replicas make up for.
    pub fn open_storage(&self, opener: EngineOpener) -> anyhow::Result<Engine> {
        let opener = opener.expecting(self.expected_wal_position());
        if self.placement_file().load()?.is_some_and(|placement| is_replicated(&placement)) {
            let record = &mut |loss| Ok(self.losses.add_damage(loss)?);
            return Ok(opener.open_salvaging(&mut Salvage { keep_in: self.damaged_path(), record })?);
        }

        if self.was_member() {
            self.require_folder(&self.storage_path())?;
        }
        opener.open().map_err(|error| match error.is_damage() {
            true => anyhow::Error::new(error).context(self.needs_salvage()),
            false => error.into(),
        })
    }

    /// Opens the Raft log, which must have at least `writes`.
    fn open_group_log(&self, writes: u64) -> Result<GroupLog, StorageError> {
        let open = || {
            let log = GroupLog::open(&self.raft_path(), &self.encryption)?;
            log.expect_writes(writes).map(|()| log)
        };
        match open() {
            // A disk that was briefly unavailable looks damaged too.
            Err(error) if error.is_damage() => {
                let action = "write to the data directory".to_owned();
                self.probe().map_err(|source| StorageError::Unavailable { action, source: source.into() })?;
                open()
            }
            opened => opened,
        }
    }
}

/// Opens the Raft log. If it is damaged, the node gives it up and restarts as another voter. Blocks.
pub(crate) fn open_raft_log(data: &DataDir, me: &NodeId, placement: &Placement) -> anyhow::Result<GroupLog> {
    let writes = data.expected_raft_writes(me, placement);
    if writes > 0 && !is_replicated(placement) {
        data.require_folder(&data.raft_path())?;
    }
    match data.open_group_log(writes) {
        Err(error) if error.is_damage() && is_replicated(placement) => {
            tracing::error!(%error, "fetching the damaged Raft log again from the other nodes (err-saturn-data-damaged)");
            data.losses.request_renewal(data.generation, None)?;
            Err(RestartRequired.into())
        }
        Err(error) if error.is_damage() => Err(error).context(data.needs_salvage()),
        opened => opened.context("cannot open the cluster metadata log"),
    }
}

/// Removes all damage from the data directory of a stopped node. The node then warns about the lost times, and fetches
/// what it can. Blocks.
///
/// # Errors
/// If a node is using the directory, or it cannot be changed.
pub fn salvage(path: &Path, secrets: Option<&Secrets>) -> anyhow::Result<SalvageReport> {
    let me = DataDir::owner(path)?;
    anyhow::ensure!(
        secrets.is_some() || !KeyStore::exists(path),
        "the data directory is encrypted: pass --key-file (err-saturn-encryption-key)"
    );
    // A key must not turn on encryption here.
    let mut data = DataDir::open(path, &me, secrets.filter(|_| KeyStore::exists(path)))?;
    let keep_in = path.join(format!("salvaged-{}", clock::unix_ms()));

    let mut losses = Vec::new();
    let record = &mut |loss: Loss| {
        losses.push(loss.clone());
        Ok(data.losses.add_damage(loss)?)
    };
    let engine = salvage_storage(&data, &mut Salvage { keep_in: keep_in.clone(), record })?;

    // The open engine keeps a node from starting meanwhile.
    let placement = data.placement_file().load()?;
    let writes = placement.as_ref().map_or(0, |placement| data.expected_raft_writes(&me, placement));
    let metadata = match data.open_group_log(writes) {
        Err(error) if error.is_damage() => {
            Some((error.to_string(), salvage_raft_log(&mut data, &me, &keep_in)?))
        }
        opened => opened.map(|_| None)?,
    };
    let has_lost_deletions = placement
        .is_some_and(|placement| !losses.is_empty() && deletions::has_missed(&engine, &me, &placement));
    engine.close()?;
    Ok(SalvageReport {
        losses,
        metadata,
        has_lost_deletions,
        kept_in: Some(keep_in).filter(|path| path.exists()),
    })
}

fn salvage_storage(data: &DataDir, salvage: &mut Salvage<'_>) -> anyhow::Result<Engine> {
    let encryption = data.encryption.clone();
    let options = EngineOptions { encryption, ..EngineOptions::without_maintenance(data.storage_path()) };
    let opener = || {
        EngineOpener::new(options.clone(), &mut Registry::default()).expecting(data.expected_wal_position())
    };
    let mut engine = opener().open_salvaging(salvage)?;
    engine.scrub()?;
    if engine.database_damage().is_some() {
        engine.close()?;
        drop(engine);
        engine = opener().open_salvaging(salvage)?;
        engine.scrub()?;
    }
    engine.salvage_segments(salvage)?;
    Ok(engine)
}

/// Restarts the groups that have no other voter, from the placement and the readable entries. The node has forgotten its
/// votes in the others, so it gets a new generation. Returns the number of entries.
fn salvage_raft_log(data: &mut DataDir, me: &NodeId, keep_in: &Path) -> anyhow::Result<usize> {
    let mut placement = data.placement_file().load()?.context("the directory belongs to no cluster")?;
    let is_only_voter = Placement::metadata_voters(&placement.members) == std::slice::from_ref(me);
    let member =
        placement.members.iter_mut().find(|member| member.id == *me).context("the node is no member")?;
    let (former, generation) = (member.generation, Generation(Uuid::new_v4()));
    if is_only_voter {
        member.generation = generation;
        placement.version += 1;
    }

    let raft = data.raft_path();
    let new = data.new_raft_path();
    remove(&new)?;
    let entries = GroupLog::salvage_store_entries(&raft, &new, &data.encryption)?;
    remove(&new)?;
    let count = futures::executor::block_on(reseed::reseed_alone(
        GroupLog::open(&new, &data.encryption)?,
        (me, generation.into()),
        &placement,
        entries,
    ))?;

    // The damaged log stays until the end, so that the command can be repeated.
    data.set_generation(me, generation)?;
    data.losses.request_renewal(former, None)?;
    data.placement_file().replace(&placement)?;
    GroupLog::copy_files(&raft, &keep_in.join("raft"))?;
    data.replace_raft_log()?;
    Ok(count)
}
