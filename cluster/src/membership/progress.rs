//! How far the WAL and the Raft log have been durable, in `progress.json`.
//!
//! The file is outside of their folders. It so reveals a folder that is lost, is not mounted, or was replaced with an older
//! copy, even to a node without peers. It may lag, but is never ahead.

use std::sync::Arc;
use std::time::Duration;

use saturn_ring::{ClusterId, Generation, NodeId, Placement};
use saturn_storage::{Engine, LogPosition};
use serde::{Deserialize, Serialize};

use crate::membership::data_dir::{DataDir, PROGRESS_FILE};
use crate::metadata::leader_client::LeaderClient;
use crate::runtime::files::replace_file;
use crate::runtime::state_files;

const SAVE_EVERY: Duration = Duration::from_secs(10);

#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// A new generation or a recovered cluster begins a new Raft log.
    generation: Generation,
    cluster: ClusterId,
    wal_file: u64,
    wal_offset: u64,
    raft_writes: u64,
}

impl DataDir {
    /// Returns `None` unless this generation has served as a member.
    pub(super) fn progress(&self) -> Option<Progress> {
        state_files::load_optional(&self.path().join(PROGRESS_FILE))
            .filter(|saved: &Progress| saved.generation == self.generation)
    }

    /// The position that the WAL must have reached.
    pub(crate) fn expected_wal_position(&self) -> LogPosition {
        match self.progress() {
            Some(saved) => LogPosition { log_file: saved.wal_file, offset: saved.wal_offset },
            None => LogPosition { log_file: self.was_member().into(), offset: 0 },
        }
    }

    /// The number of writes that the Raft log must have.
    pub(crate) fn expected_raft_writes(&self, me: &NodeId, placement: &Placement) -> u64 {
        let is_only_voter = Placement::metadata_voters(&placement.members) == std::slice::from_ref(me);
        let has_voted = self.was_member() && is_only_voter && self.losses.noticed() == 0;
        self.saved_raft_writes(placement.cluster).max(has_voted.into())
    }

    fn saved_raft_writes(&self, cluster: ClusterId) -> u64 {
        self.progress().filter(|saved| saved.cluster == cluster).map_or(0, |saved| saved.raft_writes)
    }
}

/// Writes the file of a member.
pub(crate) struct ProgressRecorder {
    pub(crate) data: DataDir,
    pub(crate) engine: Engine,
    pub(crate) leader_client: LeaderClient,
}

impl ProgressRecorder {
    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            Arc::clone(&self).save().await;
            tokio::time::sleep(SAVE_EVERY).await;
        }
    }

    /// The disk monitor reports a disk that fails.
    pub(crate) async fn save(self: Arc<Self>) {
        let _ = tokio::task::spawn_blocking(move || self.write()).await;
    }

    fn write(&self) -> anyhow::Result<()> {
        let Self { data, engine, leader_client } = self;
        if !data.was_member() {
            return Ok(());
        }

        let LogPosition { log_file, offset } = engine.durable_position();
        let cluster = leader_client.placement.load().cluster;
        let raft_writes = leader_client.groups.synced_writes().max(data.saved_raft_writes(cluster));
        let now = Progress {
            generation: data.generation,
            cluster,
            wal_file: log_file,
            wal_offset: offset,
            raft_writes,
        };
        if data.progress().as_ref() == Some(&now) {
            return Ok(());
        }
        replace_file(&data.path().join(PROGRESS_FILE), &state_files::encode(&now))
    }
}
