//! Handlers for Raft messages and forwarded proposals from other nodes.

use openraft::Snapshot;
use saturn_proto::peer;
use saturn_proto::peer::propose_reply::Outcome;

use super::RaftGroups;
use super::codec::SnapshotMessage;
use super::format::{decode, encode};
use super::network::BootstrapPhase;
use super::types::{GroupId, ProposeError};
use crate::peers::wire;

impl RaftGroups {
    /// Handles a Raft message from another voter, and joins the group if this node is not in it yet.
    /// `bootstrap_phase` says whether the group may not exist yet. Otherwise only nodes in the group may
    /// vote: a node that left is still a voter for nodes that missed its removal, and it must not help one of
    /// these to lead.
    pub(crate) async fn handle_message(
        &self,
        request: &peer::RaftRequest,
        bootstrap_phase: BootstrapPhase,
    ) -> anyhow::Result<Vec<u8>> {
        anyhow::ensure!(
            request.generation[..] == self.me.0.as_bytes()[..],
            "the message is for another data directory of this node"
        );
        if request.kind() == peer::RaftKind::Chunk {
            return self.reassembly.add(request).map(|()| Vec::new());
        }
        let id = GroupId(request.group);
        let may_join = bootstrap_phase == BootstrapPhase::Possible || request.kind() != peer::RaftKind::Vote;
        anyhow::ensure!(may_join || self.group(id).is_some(), "this node is not in the Raft group of {id}");
        self.join(id).await?;
        let group = self
            .group(id)
            .ok_or_else(|| anyhow::anyhow!("this node has just left the Raft group of {id}"))?;
        let (payload, metadata_version) =
            (&self.reassembly.finish(request)?, self.control.metadata_version());
        Ok(match request.kind() {
            peer::RaftKind::Append => {
                encode(&group.raft.append_entries(decode(payload)?).await?, metadata_version)
            }
            peer::RaftKind::Vote => encode(&group.raft.vote(decode(payload)?).await?, metadata_version),
            peer::RaftKind::Snapshot => {
                let (vote, meta, bytes): SnapshotMessage = decode(payload)?;
                let snapshot = Snapshot { meta, snapshot: Box::new(bytes) };
                encode(&group.raft.install_full_snapshot(vote, snapshot).await?, metadata_version)
            }
            peer::RaftKind::Unspecified | peer::RaftKind::Chunk => {
                anyhow::bail!("unknown kind of Raft message; a newer version of saturn may have sent it")
            }
        })
    }

    /// Proposes on behalf of another node.
    pub(crate) async fn handle_proposal(&self, request: &peer::ProposeRequest) -> peer::ProposeReply {
        let outcome = match decode(&request.command) {
            Ok(command) => self.propose(GroupId(request.group), command).await,
            Err(error) => Err(ProposeError::Rejected(format!("invalid command: {error}"))),
        };
        let reply = |outcome: Outcome| peer::ProposeReply { outcome: outcome.into(), ..Default::default() };
        match outcome {
            Ok(record) => peer::ProposeReply {
                record: record.map(|record| wire::record_message(&record)),
                ..reply(Outcome::Applied)
            },
            Err(ProposeError::Rejected(text)) => peer::ProposeReply { text, ..reply(Outcome::Refused) },
            Err(ProposeError::NotLeader(leader)) => {
                let leader = leader.map(|id| id.to_string()).unwrap_or_default();
                peer::ProposeReply { leader, ..reply(Outcome::NotLeader) }
            }
            Err(ProposeError::Unavailable(text)) => {
                peer::ProposeReply { text, ..reply(Outcome::Unavailable) }
            }
        }
    }
}
