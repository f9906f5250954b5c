//! Rows that shards' Raft groups hold for the rest of a node: rules, alerts, silences, and what the archive has.
//!
//! Only the leader of a group changes its rows, and only within one term of office, a [`Lead`]. So a leader that was
//! replaced without noticing cannot change anything. All other nodes ask the leader ([`Cluster::ask`]). What questions mean
//! is not known here: they go to whoever holds the other end of [`LocalNode::questions`](crate::LocalNode).

use bytes::Bytes;
use saturn_model::ShardId;
use saturn_ring::{NodeId, ShardRecord};
use saturn_storage::KeyValue;

use crate::core::{Cluster, Refusal};
use crate::membership::levels::LEVEL_OF_ROWS;
use crate::metadata::authority::Authority;
use crate::metadata::questions;
use crate::metadata::raft::{MetaCommand, ProposeError, Row, RowsCommand};

/// A shard whose Raft group this node leads, in one term of office.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lead {
    /// The shard.
    pub shard: ShardId,
    term: u64,
}

impl Lead {
    /// The number of the term, which no other leader of the group has.
    pub fn term(self) -> u64 {
        self.term
    }
}

impl Cluster {
    /// The shards whose Raft groups this node leads, as far as it knows.
    pub fn leads(&self) -> Vec<Lead> {
        let Ok(authority) = self.authority() else { return Vec::new() };
        authority.groups.led().into_iter().map(|(shard, term)| Lead { shard, term }).collect()
    }

    /// A lead with which rows can only be read, if the shard has no quorum and this node has a replica of it. These rows may lack
    /// the last changes.
    pub fn stand_in(&self, shard: ShardId) -> Option<Lead> {
        let authority = self.authority().ok()?;
        let is_replica = authority.placement.load().record(shard)?.slots.contains(&authority.me);
        // No leader has this term.
        (is_replica && self.0.ring.lacks_quorum(shard)).then_some(Lead { shard, term: 0 })
    }

    /// Returns if this node still leads a group, and has applied everything that was committed before the call.
    ///
    /// # Errors
    /// If it does not lead, or no majority confirms it.
    pub async fn confirm(&self, lead: Lead) -> Result<(), Refusal> {
        let authority = self.authority()?;
        authority.groups.linearize(lead.shard.into()).await?;
        if authority.groups.led().contains(&(lead.shard, lead.term)) {
            return Ok(());
        }
        Err(Refusal::Unavailable(format!("another node leads the Raft group of shard {} now", lead.shard)))
    }

    /// The rows of a shard that this node has applied, with their values, from those whose keys begin with `prefix`.
    ///
    /// # Errors
    /// If they cannot be read.
    pub fn rows(&self, shard: ShardId, prefix: &str) -> Result<Vec<KeyValue>, Refusal> {
        let rows = self.authority()?.groups.rows(shard, prefix.as_bytes());
        rows.map_err(|error| Refusal::Unavailable(error.to_string()))
    }

    /// Changes rows, all or none. If this fails, the change may still have taken effect: read the rows again.
    ///
    /// # Errors
    /// If this node does not lead any more, if there is no majority, or if some member runs a version without rows.
    pub async fn write_rows(&self, lead: Lead, rows: Vec<Row>) -> Result<(), Refusal> {
        let authority = self.authority()?;
        if authority.groups.control().spoken().level() < LEVEL_OF_ROWS {
            let text = "rules and alerts cannot be changed until all members run this version of saturn";
            return Err(Refusal::Unavailable(text.into()));
        }
        let command = MetaCommand::Rows(RowsCommand { term: lead.term, rows });
        let proposed = authority.groups.propose(lead.shard.into(), command).await;
        proposed.map(drop).map_err(|error| Refusal::Unavailable(error.to_string()))
    }

    /// Asks the leader of a shard's Raft group. A question may arrive twice.
    ///
    /// # Errors
    /// If nobody answers.
    pub async fn ask(&self, shard: ShardId, question: Bytes) -> Result<Bytes, Refusal> {
        let authority = self.authority()?;
        let ask = |node| self.ask_node(&authority, node, Some(shard), question.clone());
        authority.at_leader(shard.into(), ask).await.map_err(Refusal::from)
    }

    /// Asks all members at once that are there.
    ///
    /// # Errors
    /// If this node has not joined a cluster yet.
    pub async fn ask_members(
        &self,
        question: Bytes,
    ) -> Result<Vec<(NodeId, Result<Bytes, Refusal>)>, Refusal> {
        let authority = &self.authority()?;
        let members: Vec<NodeId> = {
            let (view, placement) = (self.0.view.borrow(), authority.placement.load());
            let members = placement.members.iter().map(|member| &member.id);
            members.filter(|id| **id == authority.me || view.is_alive(id)).cloned().collect()
        };
        let answers = members.into_iter().map(|node| {
            let question = question.clone();
            async move {
                let answer = self.ask_node(authority, node.clone(), None, question).await;
                (node, answer.map_err(Refusal::from))
            }
        });
        Ok(futures::future::join_all(answers).await)
    }

    /// Asks one member.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn ask_member(&self, node: NodeId, question: Bytes) -> Result<Bytes, Refusal> {
        Ok(self.ask_node(&self.authority()?, node, None, question).await?)
    }

    /// The other voters of a shard's Raft group that are there: each could lead it.
    pub fn followers(&self, shard: ShardId) -> Vec<NodeId> {
        let Ok(authority) = self.authority() else { return Vec::new() };
        let (view, placement) = (self.0.view.borrow(), authority.placement.load());
        let voters = placement.record(shard).map(ShardRecord::voters).unwrap_or_default();
        voters.into_iter().filter(|id| *id != authority.me && view.is_alive(id)).collect()
    }

    /// Asks the voters of a shard's Raft group to let this node lead it. They refuse while they hear from another leader.
    pub async fn stand_for_election(&self, shard: ShardId) {
        if let Ok(authority) = self.authority() {
            authority.groups.elect(shard.into()).await;
        }
    }

    async fn ask_node(
        &self,
        authority: &Authority,
        node: NodeId,
        shard: Option<ShardId>,
        question: Bytes,
    ) -> Result<Bytes, ProposeError> {
        if node == authority.me {
            return questions::answer(authority, &self.0.node.questions, shard, question).await;
        }
        authority.groups.control().ask(&node, shard, question).await
    }
}
