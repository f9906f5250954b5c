//! Opens a data directory whose storage or Raft log is damaged.
//!
//! A node whose shards have other replicas removes the damage by itself, because it can fetch everything again. Any
//! other node stops, so that its operator can copy the directory first, and then run `saturn salvage`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use prometheus_client::registry::Registry;
use saturn_encryption::{KeyStore, Secrets};
use saturn_ring::{Generation, NodeId, Placement};
use saturn_storage::{Engine, EngineOpener, EngineOptions, GroupLog, Loss, Salvage};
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

fn needs_operator(data: &DataDir) -> String {
    let key_flag = if data.key_store.is_some() { " --key-file FILE" } else { "" };
    format!(
        "the data directory is damaged, and no other node has its data: run `saturn salvage --data-dir {}{key_flag}` \
         (err-saturn-data-damaged)",
        data.path().display()
    )
}

impl DataDir {
    /// Opens the storage of this directory. Blocks.
    ///
    /// # Errors
    /// As [`EngineOpener::open`], except for damage that other replicas make up for.
    pub fn open_storage(&self, opener: EngineOpener) -> anyhow::Result<Engine> {
        if self.placement_file().load()?.is_some_and(|placement| is_replicated(&placement)) {
            let record = &mut |loss| Ok(self.losses.add_damage(loss)?);
            return Ok(opener.open_salvaging(&mut Salvage { keep_in: self.damaged_path(), record })?);
        }
        opener.open().map_err(|error| match error.is_damage() {
            true => anyhow::Error::new(error).context(needs_operator(self)),
            false => error.into(),
        })
    }
}

/// Opens the Raft log. If it is damaged, the node gives it up and restarts as another voter. Blocks.
pub(crate) fn open_raft_log(data: &DataDir, placement: &Placement) -> anyhow::Result<GroupLog> {
    match GroupLog::open(&data.raft_path(), &data.encryption) {
        Err(error) if error.is_damage() && is_replicated(placement) => {
            tracing::error!(%error, "fetching the damaged Raft log again from the other nodes (err-saturn-data-damaged)");
            data.losses.request_renewal(data.generation, None)?;
            Err(RestartRequired.into())
        }
        Err(error) if error.is_damage() => Err(error).context(needs_operator(data)),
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
    let metadata = match GroupLog::open(&data.raft_path(), &data.encryption) {
        Err(error) if error.is_damage() => {
            Some((error.to_string(), salvage_raft_log(&mut data, &me, &keep_in)?))
        }
        opened => opened.map(|_| None)?,
    };
    let placement = data.placement_file().load()?;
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
    let opener = || EngineOpener::new(options.clone(), &mut Registry::default());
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

    let (raft, new) = (data.raft_path(), data.raft_path().with_extension("new"));
    remove(&new)?;
    let entries = GroupLog::salvage_store_entries(&raft, &data.encryption);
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
    fs::create_dir_all(keep_in)?;
    fs::rename(&raft, keep_in.join("raft"))?;
    fs::rename(&new, &raft)?;
    fs::File::open(data.path())?.sync_all()?;
    Ok(count)
}
