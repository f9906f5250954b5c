//! The shard store: a key-value store in each shard's Raft group, which holds rules, alerts, silences and the
//! archive index.
//!
//! Only the leader of a group changes its entries, and only within one Raft term, a [`Leadership`]. So a
//! leader that was replaced without noticing cannot change anything. All other nodes call the leader
//! ([`Cluster::call_leader`]). This crate does not interpret their requests: it passes them to the receiver
//! of [`LocalNode::service_requests`](crate::LocalNode).

use bytes::Bytes;
use saturn_model::ShardId;
use saturn_ring::{NodeId, ShardRecord};
use saturn_storage::KeyValue;

use crate::core::{Cluster, Refusal};
use crate::membership::levels::LEVEL_OF_ROWS;
use crate::metadata::authority::Authority;
use crate::metadata::questions;
use crate::metadata::raft::{MetaCommand, ProposeError, Row, RowsCommand};

/// This node's leadership of a shard's Raft group in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lead {
    /// The shard.
    pub shard: ShardId,
    term: u64,
}

impl Lead {
    /// Returns the Raft term, which no other leader of the group has.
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

    /// Returns a read-only handle for a shard that has no quorum, if this node has a replica of it. Its
    /// entries may lack the last changes.
    pub fn stand_in(&self, shard: ShardId) -> Option<Lead> {
        let authority = self.authority().ok()?;
        let is_replica = authority.placement.load().record(shard)?.slots.contains(&authority.me);
        // No leader has this term.
        (is_replica && self.0.ring.lacks_quorum(shard)).then_some(Lead { shard, term: 0 })
    }

    /// Succeeds if this node still leads the group and has applied everything that was committed before the
    /// call.
    ///
    /// # Errors
    ///
    /// If it is not the leader, or no majority confirms it.
    pub async fn confirm(&self, lead: Lead) -> Result<(), Refusal> {
        let authority = self.authority()?;
        authority.groups.linearize(lead.shard.into()).await?;
        if authority.groups.led().contains(&(lead.shard, lead.term)) {
            return Ok(());
        }
        Err(Refusal::Unavailable(format!("another node leads the Raft group of shard {} now", lead.shard)))
    }

    /// Returns the entries of a shard's store whose keys begin with `prefix`, as this node has applied them.
    ///
    /// # Errors
    ///
    /// If they cannot be read.
    pub fn rows(&self, shard: ShardId, prefix: &str) -> Result<Vec<KeyValue>, Refusal> {
        let rows = self.authority()?.groups.rows(shard, prefix.as_bytes());
        rows.map_err(|error| Refusal::Unavailable(error.to_string()))
    }

    /// Writes entries atomically. If this fails, the write may still have taken effect, so read the entries
    /// again.
    ///
    /// # Errors
    ///
    /// If this node is no longer the leader, if there is no majority, or if some member runs a release
    /// without shard stores.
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

    /// Sends a service request to the leader of a shard's Raft group. The request may arrive twice.
    ///
    /// # Errors
    ///
    /// If no leader responds.
    pub async fn ask(&self, shard: ShardId, question: Bytes) -> Result<Bytes, Refusal> {
        let authority = self.authority()?;
        let ask = |node| self.ask_node(&authority, node, Some(shard), question.clone());
        authority.at_leader(shard.into(), ask).await.map_err(Refusal::from)
    }

    /// Sends a service request to all live members concurrently.
    ///
    /// # Errors
    ///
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

    /// Sends a service request to one member.
    ///
    /// # Errors
    ///
    /// If it does not respond.
    pub async fn ask_member(&self, node: NodeId, question: Bytes) -> Result<Bytes, Refusal> {
        Ok(self.ask_node(&self.authority()?, node, None, question).await?)
    }

    /// Returns the other live voters of a shard's Raft group. Each of them could become its leader.
    pub fn followers(&self, shard: ShardId) -> Vec<NodeId> {
        let Ok(authority) = self.authority() else { return Vec::new() };
        let (view, placement) = (self.0.view.borrow(), authority.placement.load());
        let voters = placement.record(shard).map(ShardRecord::voters).unwrap_or_default();
        voters.into_iter().filter(|id| *id != authority.me && view.is_alive(id)).collect()
    }

    /// Starts an election for this node in a shard's Raft group. The voters deny it while they hear from
    /// another leader.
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
