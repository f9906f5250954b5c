//! Checks at startup that the disk has all that it had acknowledged, by asking the members for the last WAL position
//! of this node (`membership/durability.rs`).
//!
//! Silence proves nothing. Until a majority has answered, the node neither serves nor exchanges Raft messages, and
//! keeps the position that it has found in `unverified.json`, because each start advances the WAL.
//!
//! A node that is behind a remembered position may also have lost Raft votes and entries, and a voter that forgets is
//! worse than one that is gone. So it continues under a new generation with an empty Raft log, which the cluster
//! accepts once (`MemberChange::Renew`). It keeps its samples, and records the loss (`membership/losses.rs`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use saturn_proto::peer::{ConfirmReply, ConfirmRequest};
use saturn_ring::{DurablePosition, Liveness, LossCause, Member, NodeId, Placement, has_majority};
use saturn_storage::{Engine, GroupLog};
use serde::{Deserialize, Serialize};

use crate::joining::divergence::{LackingVoters, LocalState};
use crate::joining::{JoinContext, RestartRequired, registration};
use crate::membership::durability::position_from;
use crate::metadata::leader_client::LeaderClient;
use crate::metadata::raft::starting_log::StartingLog;
use crate::metadata::raft::{GroupId, Voter};
use crate::runtime::files::{remove, replace_file};
use crate::runtime::state_files;

/// Interval between requests to the members that have not answered.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// The same interval once the node serves.
const LATE_POLL_EVERY: Duration = Duration::from_millis(500);
/// How long a node waits for further members that gossip does not report as down.
const POSITION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it waits if gossip has not reported any member yet.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits for the disk checks of members that lack its Raft entries.
const OTHER_CHECKS_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a node that serves may try to replicate the entries that a majority lacks.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a node waits before it changes its generation after a loss. If its data directory is a copy and the
/// original still runs, gossip reports that within this time, and this node ends.
const RENEWAL_DELAY: Duration = Duration::from_secs(10);

/// The contents of `unverified.json`.
#[derive(Serialize, Deserialize)]
struct UnverifiedPosition {
    segment: u64,
    offset: u64,
}

/// The state of the check.
pub(crate) struct DiskCheck<'a> {
    context: &'a JoinContext,
    /// The end of the WAL at the first start that has not been verified.
    found: DurablePosition,
    answered: BTreeSet<NodeId>,
    /// The highest positions that members have reported.
    remembered: DurablePosition,
    saved: DurablePosition,
    lacking: LackingVoters,
    is_verified: bool,
}

impl<'a> DiskCheck<'a> {
    pub(crate) fn new(context: &'a JoinContext) -> Self {
        let file = context.data.unverified_path();
        let earlier = state_files::load_optional(&file);
        let earlier =
            earlier.map(|UnverifiedPosition { segment, offset }| DurablePosition { segment, offset });
        let found = earlier.unwrap_or_else(|| context.positions.recovered());

        if earlier.is_none() && context.data.was_member() {
            let position = UnverifiedPosition { segment: found.segment, offset: found.offset };
            // A node must start on a full disk too.
            if let Err(error) = replace_file(&file, &state_files::encode(&position)) {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "cannot store the position of the write-ahead log"
                );
            }
        }

        let none = DurablePosition::default();
        Self {
            context,
            found,
            answered: BTreeSet::new(),
            remembered: none,
            saved: none,
            lacking: LackingVoters::default(),
            is_verified: false,
        }
    }

    /// Asks the members for a few seconds at most, and concludes if enough have answered.
    ///
    /// # Errors
    /// [`RestartRequired`] if the node needs a new generation, or has adopted the metadata of the others.
    pub(crate) async fn begin(
        &mut self,
        placement: &Placement,
        engine: &Engine,
        log: &GroupLog,
    ) -> anyhow::Result<()> {
        if !self.context.data.was_member() {
            self.answered.extend(placement.members.iter().map(|member| member.id.clone()));
            return self.conclude().await;
        }

        self.ask_for_a_while(placement).await;
        if self.has_loss() {
            return self.conclude().await;
        }

        let voters = Placement::metadata_voters(&placement.members);
        let is_decided = has_majority(&voters.iter().collect(), |voter| self.has_answered(voter));
        if is_decided {
            self.await_other_checks(placement).await;
        }
        if let Some(starting) = self.context.starting_log.get() {
            let state = LocalState { context: self.context, engine, placement, log };
            state.follow_majority(&self.lacking, starting).await?;
        }
        if is_decided { self.conclude().await } else { Ok(()) }
    }

    /// Waits until the voters of the member list can elect a leader, and concludes.
    ///
    /// # Errors
    /// As [`DiskCheck::begin`].
    pub(crate) async fn finish(&mut self, leader_client: &LeaderClient) -> anyhow::Result<()> {
        while !self.is_verified {
            self.context.waiting_for.send_replace(
                "waiting for the cluster to confirm this node: too few members are reachable".to_owned(),
            );
            self.ask(&leader_client.placement.load()).await;

            if self.has_loss()
                || self.is_majority(leader_client)
                || registration::has_leader(leader_client).await
            {
                let placement = leader_client.placement.load();
                self.ask_for_a_while(&placement).await;
                if !self.has_loss() {
                    self.await_other_checks(&placement).await;
                    anyhow::ensure!(!self.is_ahead_of_others(), RestartRequired);
                }
                return self.conclude().await;
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
        Ok(())
    }

    /// Asks the remaining members as they return, and those that lack entries until a majority has them. Never returns
    /// unless it fails.
    ///
    /// # Errors
    /// [`RestartRequired`] if a majority goes on without the entries, or the node needs a new generation after all.
    pub(crate) async fn ask_latecomers(mut self, leader_client: &LeaderClient) -> anyhow::Result<()> {
        let mut last_agreement = Instant::now();
        while self.silent(&leader_client.placement.load()).next().is_some() || !self.unconfirmed().is_empty()
        {
            tokio::time::sleep(LATE_POLL_EVERY).await;
            let was_older = self.saved > self.found;
            self.ask(&leader_client.placement.load()).await;
            // A lower position may be one of this run. A higher one would be taken for a loss at every start.
            if self.remembered > self.context.positions.own() {
                self.report_loss();
                return self.renew();
            }
            if !was_older {
                self.check_saved()?;
            }

            if !self.is_ahead_of_others() {
                last_agreement = Instant::now();
            }
            anyhow::ensure!(last_agreement.elapsed() < CATCH_UP_TIMEOUT, RestartRequired);
        }
        std::future::pending().await
    }

    /// Announces that this node keeps its Raft log, and waits until the members that lack its entries know the same.
    async fn await_other_checks(&mut self, placement: &Placement) {
        let Some(log) = self.context.starting_log.get() else { return };
        log.is_kept.get_or_init(|| true);

        let started = Instant::now();
        while !self.lacking.undecided(log).is_empty() && started.elapsed() < OTHER_CHECKS_TIMEOUT {
            tokio::time::sleep(POLL_EVERY).await;
            let undecided = self.lacking.undecided(log);
            for (member, reply) in self.call(&undecided, placement).await {
                self.lacking.update(member, &reply);
            }
        }
    }

    /// Whether the next start has to change Raft groups, which are running by now.
    fn is_ahead_of_others(&self) -> bool {
        self.context.starting_log.get().is_some_and(|log| !self.lacking.rolled_back(log).is_empty())
    }

    fn unconfirmed(&self) -> Vec<Member> {
        self.context.starting_log.get().map(|log| self.lacking.unconfirmed(log)).unwrap_or_default()
    }

    fn has_loss(&self) -> bool {
        self.remembered > self.found
    }

    fn has_answered(&self, node: &NodeId) -> bool {
        *node == self.context.me.id || self.answered.contains(node)
    }

    /// Other nodes may substitute for the preferred voters, so this looks at the Raft group itself.
    fn is_majority(&self, leader_client: &LeaderClient) -> bool {
        let placement = leader_client.placement.load();
        let answered = placement.members.iter().filter(|member| self.has_answered(&member.id));
        let answered: BTreeSet<Voter> = answered.map(Voter::from).collect();

        let preferred = Placement::metadata_voters(&placement.members);
        let actual =
            leader_client.groups.status(GroupId::CLUSTER).map(|status| status.voters).unwrap_or_default();
        has_majority(&preferred.iter().collect(), |voter| self.has_answered(voter))
            || has_majority(&actual, |voter| answered.contains(&voter))
    }

    fn silent<'p>(&self, placement: &'p Placement) -> impl Iterator<Item = &'p NodeId> {
        placement.members.iter().map(|member| &member.id).filter(|id| !self.has_answered(id))
    }

    /// Asks until each member has answered or is down, or until a timeout.
    async fn ask_for_a_while(&mut self, placement: &Placement) {
        let started = Instant::now();
        loop {
            self.ask(placement).await;

            let view = self.context.view.borrow().clone();
            let is_down = |id: &NodeId| view.member(id).is_some_and(|state| state.liveness == Liveness::Down);
            let has_contact = !self.answered.is_empty() || self.silent(placement).any(|id| view.is_alive(id));
            let timeout = if has_contact { POSITION_TIMEOUT } else { FIRST_CONTACT_TIMEOUT };
            if self.silent(placement).all(is_down) || started.elapsed() > timeout {
                return;
            }

            self.context.waiting_for.send_replace(
                "waiting for the other members to report the last durable position of this node's \
                 write-ahead log"
                    .to_owned(),
            );
            tokio::time::sleep(POLL_EVERY).await;
        }
    }

    /// Asks each member once that is not down, and has not answered yet or lacks unconfirmed entries.
    async fn ask(&mut self, placement: &Placement) {
        let view = self.context.view.borrow().clone();
        let unconfirmed = self.unconfirmed();
        let ids = self.silent(placement).chain(unconfirmed.iter().map(|member| &member.id));
        let known = ids.filter_map(|id| view.member(id));
        let members: Vec<Member> = known
            .filter(|state| state.liveness != Liveness::Down)
            .map(|state| state.member.clone())
            .collect();

        for (member, reply) in self.call(&members, placement).await {
            self.lacking.update(member, &reply);
            if let Some(log) = self.context.starting_log.get() {
                log.add_new_terms(&reply.new_terms);
            }
            // Only the first reply is about earlier runs of this node.
            if self.answered.insert(member.id.clone()) {
                let position = |message: Option<_>| message.map(position_from).unwrap_or_default();
                self.remembered = self.remembered.max(position(reply.remembered.as_ref()));
                self.saved = self.saved.max(position(reply.saved.as_ref()));
            }
        }
    }

    /// Returns the members that reply.
    async fn call<'m>(
        &self,
        members: &'m [Member],
        placement: &Placement,
    ) -> Vec<(&'m Member, ConfirmReply)> {
        let context = self.context;
        let log = context.starting_log.get();
        let request = |member: &Member| ConfirmRequest {
            position_only: true,
            committed: log.map(|log| log.entries_for(member.generation.into())).unwrap_or_default(),
            new_terms: log.map(StartingLog::new_terms).unwrap_or_default(),
            ..registration::confirm_request(placement, &context.me)
        };

        let calls = members.iter().map(|member| registration::call_confirm(member, request(member), context));
        let replies = members.iter().zip(futures::future::join_all(calls).await);
        replies.filter_map(|(member, reply)| Some((member, reply.ok()?))).collect()
    }

    async fn conclude(&mut self) -> anyhow::Result<()> {
        let context = self.context;
        if let Some(log) = context.starting_log.get() {
            log.is_kept.get_or_init(|| !self.has_loss());
        }
        if self.has_loss() {
            self.report_loss();
            context
                .waiting_for
                .send_replace("the disk lost acknowledged data; restarting to repair it".to_owned());
            tokio::time::sleep(RENEWAL_DELAY).await;
            return self.renew();
        }

        self.check_saved()?;
        remove(&context.data.unverified_path())?;
        context.positions.mark_verified();
        self.is_verified = true;
        Ok(())
    }

    fn report_loss(&self) {
        tracing::error!(
            remembered = %self.remembered, found = %self.found,
            "the disk lost acknowledged data: the write-ahead log ends before the position that other members \
             recorded. Either the disk does not honor fsync, or the data directory was replaced with an older \
             copy. This node restarts and copies the missing data from the other replicas before it serves \
             reads (err-saturn-disk-lost-data)"
        );
    }

    fn renew(&self) -> anyhow::Result<()> {
        self.context.data.losses.request_renewal(self.context.me.generation, Some(LossCause::RolledBack))?;
        Err(RestartRequired.into())
    }

    fn check_saved(&self) -> anyhow::Result<()> {
        if self.saved <= self.found {
            return Ok(());
        }
        tracing::warn!(
            saved = %self.saved, found = %self.found,
            "the data directory is older than those of other members; copying the missing data from the other \
             replicas (err-saturn-disk-lost-data)"
        );
        self.context.data.losses.add_disk(LossCause::OlderSnapshot)
    }
}
