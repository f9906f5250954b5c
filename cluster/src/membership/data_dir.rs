//! The data directory: its identity files and the paths of its contents.
//!
//! `node.json` is written when the directory is first used. It holds the node id and the generation, a UUID
//! that identifies this disk and changes only if the disk lost acknowledged data. `placement_file.rs` stores the
//! cluster's placement as last adopted. The empty file `member` says that the cluster has once confirmed the
//! node as a member: if the node was removed since then, the directory cannot be used any more. `losses.rs`
//! records lost data, and does so before the directory gets its new generation. These files are replaced atomically: temporary file, fsync, rename, fsync of the
//! directory.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use saturn_encryption::{Encryption, KeyStore, Secrets};
use saturn_ring::{Generation, NodeId};
use saturn_storage::GroupLog;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::membership::data_key;
use crate::membership::losses::{self, LocalLosses};
use crate::membership::placement_file::{self, PlacementFile};
use crate::runtime::files::{is_empty_dir, remove, rename, replace_file};
use crate::runtime::state_files;

/// Version of the data directory's layout.
const FORMAT: u32 = 1;
/// That of an encrypted directory. Earlier releases reject it, and so do not take its files for damaged.
const FORMAT_ENCRYPTED: u32 = 2;
/// Exists from the moment a node learns that it was removed until it has started as a new node.
const REMOVAL_FILE: &str = "removal.json";
pub(super) const PROGRESS_FILE: &str = "progress.json";
/// A complete Raft log that is about to replace the one in use.
const NEXT_RAFT_LOG: &str = "raft.next";
/// The files that belong to one membership. The audit log is not among them.
const MEMBER_FILES: [&str; 16] = [
    "storage",
    "raft",
    placement_file::BASE,
    placement_file::LOG,
    "member",
    losses::FILE,
    "damaged",
    "repair.json",
    "positions.json",
    "unverified.json",
    "recovery.json",
    PROGRESS_FILE,
    "placement.json.copy",
    "losses.json.copy",
    "node.json.copy",
    "node.json",
];

/// The contents of `node.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct NodeFile {
    format: u32,
    node_id: String,
    generation: Uuid,
    /// Identifies the data key of an encrypted directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    data_key: Option<String>,
}

/// The contents of [`REMOVAL_FILE`].
#[derive(Serialize, Deserialize)]
struct Removal {
    generation: Uuid,
    has_samples: bool,
}

/// The role of a node in its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRole {
    /// A member stores its share of the shards, accepts writes and serves queries.
    Member,
    /// A frontend accepts writes and serves queries, but stores nothing. It is not in the member list, so it
    /// can come and go at any time.
    Frontend,
}

/// An opened data directory.
#[derive(Clone, Debug)]
pub struct DataDir {
    path: PathBuf,
    /// The generation of the directory: another directory under the same name has none of its data.
    pub generation: Generation,
    pub(crate) losses: Arc<LocalLosses>,
    /// Writes the placement while the node serves.
    pub(crate) placement_writer: Arc<Mutex<PlacementFile>>,
    /// The encryption of its files.
    pub encryption: Encryption,
    /// The data key, if it is encrypted.
    pub key_store: Option<Arc<Mutex<KeyStore>>>,
}

impl DataDir {
    /// Opens `path` for the node `id`. A new directory gets a generation, and other users of the host cannot read it.
    /// With `secrets`, the directory is encrypted from now on.
    pub fn open(path: &Path, id: &NodeId, secrets: Option<&Secrets>) -> anyhow::Result<Self> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .with_context(|| format!("cannot create the data directory {}", path.display()))?;
        set_aside(path).with_context(|| format!("cannot reset the data directory {}", path.display()))?;
        let node = read_node_file(&path.join("node.json"))?;
        if let Some(node) = node.as_ref().filter(|node| node.node_id != id.as_str()) {
            bail!(
                "the data directory {} belongs to node {:?}, but this node is called {:?}: start it with \
                 --node.id={} or use another --data-dir (err-saturn-node-id-mismatch)",
                path.display(),
                node.node_id,
                id.as_str(),
                node.node_id
            );
        }

        let recorded_key = node.as_ref().and_then(|node| node.data_key.as_deref());
        let key_store = data_key::open(path, secrets, recorded_key)?;
        let encryption = key_store.as_ref().map(KeyStore::encryption).unwrap_or_default();
        let generation = Generation(node.as_ref().map_or_else(Uuid::new_v4, |node| node.generation));
        if node.is_none() || recorded_key.is_none() && key_store.is_some() {
            write_node_file(path, id, generation, &encryption)?;
        }
        if key_store.as_ref().is_some_and(KeyStore::has_plain_files) {
            data_key::encrypt_state_files(path, &encryption)?;
        }

        super::migrations::run(path, &encryption)?;
        let losses = Arc::new(LocalLosses::open(path, id, encryption.clone())?);
        let key_store = key_store.map(|store| Arc::new(Mutex::new(store)));
        let placement_writer = Arc::new(Mutex::new(PlacementFile::new(path, encryption.clone())));
        let mut data =
            Self { path: path.to_owned(), generation, losses, placement_writer, encryption, key_store };
        data.install_next_raft_log()?;
        if data.losses.former() == Some(data.generation) {
            remove(&data.raft_path())?;
            data.set_generation(id, Generation(Uuid::new_v4()))?;
        }
        Ok(data)
    }

    /// The id of the node to which an existing directory belongs.
    pub(crate) fn owner(path: &Path) -> anyhow::Result<NodeId> {
        let node = read_node_file(&path.join("node.json"))?;
        let node = node.with_context(|| format!("{} is not a data directory of Saturn", path.display()))?;
        Ok(NodeId::new(&node.node_id)?)
    }

    /// Makes the next [`DataDir::open`] start a new node. The old files are kept if they contain samples.
    pub(crate) fn record_removal(&self, has_samples: bool) -> anyhow::Result<()> {
        let removal = Removal { generation: self.generation.0, has_samples };
        replace_file(&self.path.join(REMOVAL_FILE), &serde_json::to_vec_pretty(&removal)?)
    }

    pub(crate) fn set_generation(&mut self, id: &NodeId, generation: Generation) -> anyhow::Result<()> {
        remove(&self.unverified_path())?;
        write_node_file(&self.path, id, generation, &self.encryption)?;
        self.generation = generation;
        Ok(())
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that the disk accepts a durable write.
    pub fn probe(&self) -> anyhow::Result<()> {
        let file = self.path.join("probe");
        replace_file(&file, &[0; 4096])?;
        fs::remove_file(&file).with_context(|| format!("cannot remove {}", file.display()))
    }

    /// Creates a file without a name, which disappears when it is closed.
    pub(crate) fn temporary_file(&self) -> std::io::Result<fs::File> {
        tempfile::tempfile_in(&self.path)
    }

    /// Where the storage engine keeps its files.
    pub fn storage_path(&self) -> PathBuf {
        self.path.join("storage")
    }

    /// Where the Raft groups keep their logs.
    pub fn raft_path(&self) -> PathBuf {
        self.path.join("raft")
    }

    /// Where a replacement of the Raft log is built.
    pub(crate) fn new_raft_path(&self) -> PathBuf {
        self.path.join("raft.new")
    }

    /// Replaces the Raft log with the one in [`Self::new_raft_path`]. After a crash, [`Self::open`] finishes that.
    pub(crate) fn replace_raft_log(&self) -> anyhow::Result<()> {
        rename(&self.new_raft_path(), &self.path.join(NEXT_RAFT_LOG))?;
        self.install_next_raft_log()
    }

    /// The folder of the log may be a mount point, which cannot be renamed.
    fn install_next_raft_log(&self) -> anyhow::Result<()> {
        let next = self.path.join(NEXT_RAFT_LOG);
        let installed = self.path.join("raft.installed");
        if next.exists() {
            remove(&self.raft_path())?;
            GroupLog::copy_files(&next, &self.raft_path())?;
            rename(&next, &installed)?;
        }
        remove(&installed)
    }

    /// Where the node remembers how far it has compared its shards with the other replicas.
    pub(crate) fn markers_path(&self) -> PathBuf {
        self.path.join("repair.json")
    }

    /// Where the node keeps damaged files until it has fetched their data again.
    pub(crate) fn damaged_path(&self) -> PathBuf {
        self.path.join("damaged")
    }

    /// The folders with damaged files that the node or a salvage has set aside.
    pub(crate) fn set_aside_paths(&self) -> std::io::Result<Vec<PathBuf>> {
        let paths = std::fs::read_dir(&self.path)?.map(|entry| Ok(entry?.path()));
        let mut paths = paths.collect::<std::io::Result<Vec<_>>>()?;
        let is_salvaged = |path: &Path| {
            path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("salvaged-"))
        };
        paths.retain(|path| *path == self.damaged_path() || is_salvaged(path));
        Ok(paths)
    }

    /// Where the node keeps the WAL position that it started with, until its peers have verified it.
    pub(crate) fn unverified_path(&self) -> PathBuf {
        self.path.join("unverified.json")
    }

    /// Where the node remembers the durable positions of the others.
    pub(crate) fn positions_path(&self) -> PathBuf {
        self.path.join("positions.json")
    }

    /// Where the node keeps the plan of a recovery until it has applied it.
    pub(crate) fn recovery_path(&self) -> PathBuf {
        self.path.join("recovery.json")
    }

    /// Where the node keeps the public keys of token issuers.
    pub fn issuer_keys_path(&self) -> PathBuf {
        self.path.join("issuer-keys.json")
    }

    /// Where the node remembers the tenant flags of its last start.
    pub(crate) fn flags_path(&self) -> PathBuf {
        self.path.join("flags.json")
    }

    /// Where the node remembers the time.
    pub fn clock_path(&self) -> PathBuf {
        self.path.join("clock.json")
    }

    /// Whether the node was ever confirmed as a member of its cluster.
    pub(crate) fn was_member(&self) -> bool {
        self.path.join("member").exists() || self.progress().is_some()
    }

    /// Records that the node was confirmed as a member.
    pub(crate) fn remember_membership(&self) -> anyhow::Result<()> {
        let file = self.path.join("member");
        if file.exists() { Ok(()) } else { replace_file(&file, b"") }
    }

    /// The files that hold the placement which the node adopted last.
    pub(crate) fn placement_file(&self) -> PlacementFile {
        PlacementFile::new(&self.path, self.encryption.clone())
    }

    /// Removes the placement and the Raft log, so that the node belongs to no cluster.
    pub(crate) fn remove_placement(&self) -> anyhow::Result<()> {
        self.placement_file().remove()?;
        remove(&self.raft_path())
    }
}

/// `node.json` stays plain, because it says whether a key is needed.
fn write_node_file(
    path: &Path,
    id: &NodeId,
    generation: Generation,
    encryption: &Encryption,
) -> anyhow::Result<()> {
    let data_key = encryption.key().map(|key| key.id());
    let format = if data_key.is_some() { FORMAT_ENCRYPTED } else { FORMAT };
    let node = NodeFile { format, node_id: id.to_string(), generation: generation.0, data_key };
    state_files::store_twice(&path.join("node.json"), &node, &Encryption::default()).map(drop)
}

fn read_node_file(file: &Path) -> anyhow::Result<Option<NodeFile>> {
    let node: Option<NodeFile> = state_files::load_either(file, &Encryption::default())?;
    if let Some(NodeFile { format, .. }) =
        node.as_ref().filter(|node| !(FORMAT..=FORMAT_ENCRYPTED).contains(&node.format))
    {
        bail!(
            "{} has format {format}, but this version of saturn supports only formats {FORMAT} and {FORMAT_ENCRYPTED}",
            file.display()
        );
    }
    Ok(node)
}

/// The error of a node that was removed from the cluster.
#[derive(Debug, thiserror::Error)]
#[error(
    "node {0} was removed from the cluster: to rejoin, start the node with an empty --data-dir or with \
     --cluster.rejoin (err-saturn-node-removed)"
)]
pub(crate) struct NodeRemoved(pub(crate) NodeId);

/// Moves the files of a removed member out of the way, if [`DataDir::record_removal`] has asked for that. It can be
/// interrupted and repeated.
fn set_aside(path: &Path) -> anyhow::Result<()> {
    let file = path.join(REMOVAL_FILE);
    if !file.exists() {
        return Ok(());
    }
    let Removal { generation, has_samples } = serde_json::from_slice(&fs::read(&file)?)?;
    let target = path.join(format!("removed-{generation}"));
    for name in MEMBER_FILES {
        let old = path.join(name);
        if has_samples && old.exists() && !is_empty_dir(&old) {
            fs::create_dir_all(&target)?;
            fs::rename(&old, target.join(name)).with_context(|| {
                format!("cannot move {}. If it is a mount point, move its contents elsewhere", old.display())
            })?;
        } else {
            remove(&old)?;
        }
    }
    if has_samples {
        tracing::warn!(
            directory = %target.display(),
            "kept the samples that this node had when it was removed; the cluster does not use them"
        );
    }
    let directory = fs::File::open(path)?;
    directory.sync_all()?;
    fs::remove_file(&file)?;
    Ok(directory.sync_all()?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_directory_keeps_its_generation_and_its_owner() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let id = NodeId::new("n1").expect("valid");
        let first = DataDir::open(dir.path(), &id, None).expect("opens");
        let again = DataDir::open(dir.path(), &id, None).expect("opens again");
        assert_eq!(first.generation, again.generation);
        let other = DataDir::open(dir.path(), &NodeId::new("n2").expect("valid"), None).expect_err("refused");
        assert!(other.to_string().contains("belongs to node \"n1\""), "{other}");
    }

    #[test]
    fn other_users_of_the_host_cannot_read_a_new_directory() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("node/data");
        DataDir::open(&path, &NodeId::new("n1").expect("valid"), None).expect("opens");
        assert_eq!(fs::metadata(path).expect("there").permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn a_removed_member_starts_anew_and_keeps_its_samples_aside() {
        for has_samples in [false, true] {
            let dir = tempfile::tempdir().expect("temporary directory");
            let open = || DataDir::open(dir.path(), &NodeId::new("n1").expect("valid"), None).expect("opens");
            let old = open();
            old.remember_membership().expect("writes");
            fs::create_dir_all(old.storage_path().join("wal")).expect("made");
            fs::create_dir(dir.path().join("audit")).expect("made");
            old.record_removal(has_samples).expect("writes");
            let new = open();
            assert!(new.generation != old.generation && !new.was_member() && !new.storage_path().exists());
            assert!(dir.path().join("audit").exists());
            assert_eq!(
                dir.path().join(format!("removed-{}/storage", old.generation.0)).exists(),
                has_samples
            );
            assert_eq!(open().generation, new.generation);
        }
    }

    #[test]
    fn an_interrupted_replacement_of_the_raft_log_is_finished() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let open = || DataDir::open(dir.path(), &NodeId::new("n1").expect("valid"), None).expect("opens");
        let raft = open().raft_path();
        for (folder, file) in [(&raft, "old"), (&dir.path().join(NEXT_RAFT_LOG), "new")] {
            fs::create_dir(folder).expect("made");
            fs::write(folder.join(file), file).expect("writes");
        }
        open();
        assert!(!raft.join("old").exists());

        fs::write(raft.join("later"), "").expect("writes");
        open();
        assert_eq!(fs::read(raft.join("new")).expect("kept"), b"new");
        assert!(raft.join("later").exists());
    }

    #[test]
    fn data_loss_renews_the_generation_once() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let open = || DataDir::open(dir.path(), &NodeId::new("n1").expect("valid"), None).expect("opens");
        let data = open();
        fs::create_dir(data.raft_path()).expect("made");
        fs::write(data.raft_path().join("log"), b"votes").expect("writes");
        data.losses
            .request_renewal(data.generation, Some(saturn_ring::LossCause::RolledBack))
            .expect("writes");
        let renewed = open();
        assert_ne!(renewed.generation, data.generation);
        assert!(!data.raft_path().exists());
        assert_eq!((renewed.losses.noticed(), renewed.losses.former()), (1, Some(data.generation)));
        assert!(renewed.losses.affects_all_shards());
        assert_eq!(open().generation, renewed.generation);
        fs::write(dir.path().join("placement.json"), b"{").expect("writes");
        let error = data.placement_file().load().expect_err("damaged");
        assert!(format!("{error:#}").contains("placement.json is damaged"), "{error:#}");
    }
}
