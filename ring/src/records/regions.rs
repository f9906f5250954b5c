//! Other regions, and the state of each tenant's replication to one of them. The code is pure.
//!
//! Each of a tenant's two regions stores its own [`Replication`], and periodically reads that of its peer. A
//! promotion starts a new term, and a primary that sees a later term becomes the standby.

use std::fmt;

use saturn_model::{Selection, TenantId};
use serde::{Deserialize, Serialize};

use super::record::is_zero;

/// The first metadata version with regions, replicated tenants and source tenants of rules.
pub const REGIONS_VERSION: u32 = 11;
/// Maximum number of deletions that the standby has not confirmed.
const PENDING_DELETIONS_MAX: u64 = 100;
/// Number of confirmed deletions that are kept for the shards that have not seen them yet.
const CONFIRMED_DELETIONS_KEPT: u64 = 10;

/// How to reach another region.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Region {
    /// The base URLs of its nodes or load balancers.
    pub urls: Vec<String>,
    /// One of its API keys. Empty if it needs none.
    pub key: String,
    /// The CA certificates to trust, in PEM format. If empty, those of the system apply.
    pub ca: String,
    /// A client certificate and its private key, in PEM format. May be empty.
    pub client_identity: String,
    /// How long a query waits for the region.
    pub timeout_ms: u64,
}

impl fmt::Debug for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Region").field("urls", &self.urls).finish_non_exhaustive()
    }
}

/// A region's role for a replicated tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicationRole {
    /// Accepts writes, evaluates rules and sends notifications.
    Primary,
    /// Holds a read-only copy.
    #[default]
    Standby,
    /// A standby that waits for the primary to step down.
    Promoting,
}

/// The promotion that made a region the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    /// Its time, in Unix milliseconds.
    pub at_ms: i64,
    /// The time up to which the copy was complete.
    pub received_ms: i64,
    /// The number of deletions that the copy had.
    pub deletions: u64,
    /// Whether the former primary had sent all its samples, since metadata version 12.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", with = "super::json_only")]
    pub is_complete: bool,
}

/// One region's knowledge of the handovers of a term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Handover {
    /// The number of the latest attempt.
    pub number: u64,
    /// When this region gives up its attempt, in Unix milliseconds.
    pub deadline_ms: Option<i64>,
    /// Whether this region has stepped down for that attempt, and waits for its outcome.
    pub is_yielding: bool,
}

impl Handover {
    fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// One region's side of a tenant's replication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    /// A random number that changes with every update.
    pub revision: u64,
    /// A random number that both regions share.
    pub pair_id: u64,
    /// A random number for this region's copy. A rebuilt region has a new one.
    pub id: u64,
    /// The `id` of the peer, or 0 until it is known.
    pub peer_id: u64,
    /// The region in which the replication was set up. It is the tenant's `__region__` in both regions.
    pub home: String,
    /// The other region.
    pub peer: String,
    /// This region's role.
    pub role: ReplicationRole,
    /// Grows with each promotion.
    pub term: u64,
    /// When this region took its role, in Unix milliseconds.
    pub since_ms: i64,
    /// Whether this standby may have samples that the primary lacks.
    pub is_returning: bool,
    /// This region's last promotion.
    pub promotion: Option<Promotion>,
    /// The number of deletions so far. Samples are accepted only from a sender with the same number.
    pub deletions: u64,
    /// The number of deletions that the standby has applied. No samples are sent while it is behind.
    pub deletions_done: u64,
    /// The last deletions, oldest first.
    pub recent_deletions: Vec<Vec<Selection>>,
    /// The planned changes of roles in this term, since metadata version 12.
    #[serde(default, skip_serializing_if = "Handover::is_unused", with = "super::json_only")]
    pub handover: Handover,
    /// Identifies the cluster that holds the peer's copy. It is 0 until both regions have metadata version 12.
    #[serde(default, skip_serializing_if = "is_zero", with = "super::json_only")]
    pub peer_cluster: u64,
}

impl Replication {
    /// Whether this region is the primary.
    pub fn is_primary(&self) -> bool {
        self.role == ReplicationRole::Primary
    }

    /// Whether this region has samples to send to its peer now.
    pub fn is_sending(&self) -> bool {
        (self.is_primary() || self.is_returning) && self.peer_id != 0 && self.deletions == self.deletions_done
    }

    /// The error for a change that only the primary accepts. `None` in the primary.
    pub fn standby_error(&self, tenant: &TenantId) -> Option<String> {
        (!self.is_primary()).then(|| {
            format!(
                "this region is the standby of tenant {tenant}: use region {}, or promote this one with \
                 `saturnctl region failover` (err-saturn-region-standby)",
                self.peer
            )
        })
    }

    /// The deletions after the first `count`, or `None` if some of them are no longer kept.
    pub fn deletions_after(&self, count: u64) -> Option<&[Vec<Selection>]> {
        let wanted = usize::try_from(self.deletions.checked_sub(count)?).ok()?;
        self.recent_deletions.get(self.recent_deletions.len().checked_sub(wanted)?..)
    }

    /// Whether another deletion can wait for the standby.
    pub fn has_room_for_deletion(&self) -> bool {
        self.deletions - self.deletions_done < PENDING_DELETIONS_MAX
    }

    /// Records a deletion that this primary has applied.
    #[must_use]
    pub fn with_deletion(&self, selections: Vec<Selection>) -> Self {
        let kept = self.deletions_after(self.deletions_done.saturating_sub(CONFIRMED_DELETIONS_KEPT));
        let recent_deletions = [kept.unwrap_or(&self.recent_deletions), &[selections]].concat();
        Self { deletions: self.deletions + 1, recent_deletions, ..self.clone() }
    }

    /// Makes this region the primary of a new term.
    #[must_use]
    pub fn promoted(&self, now_ms: i64, received_ms: i64) -> Self {
        Self {
            role: ReplicationRole::Primary,
            term: self.term + 1,
            since_ms: now_ms,
            is_returning: false,
            promotion: Some(Promotion {
                at_ms: now_ms,
                received_ms,
                deletions: self.deletions,
                is_complete: false,
            }),
            handover: Handover::default(),
            ..self.clone()
        }
    }

    pub(super) fn step_down(&mut self, now_ms: i64) {
        if self.is_primary() {
            self.is_returning = true;
            self.since_ms = now_ms;
            // It has applied its own deletions, and a promoting peer still fetches them.
            self.deletions_done = self.deletions;
        }
        self.role = ReplicationRole::Standby;
    }

    /// The state of a new standby of `primary`, which is in the region `from`.
    pub fn standby_of(primary: &Self, from: &str, id: u64, now_ms: i64) -> Self {
        Self {
            pair_id: primary.pair_id,
            id,
            peer_id: primary.id,
            home: primary.home.clone(),
            peer: from.to_owned(),
            term: primary.term,
            since_ms: now_ms,
            deletions: primary.deletions,
            deletions_done: primary.deletions,
            ..Self::default()
        }
    }

    /// The state that follows from having seen that of the peer.
    #[must_use]
    pub fn after_seeing(&self, peer: &Self, now_ms: i64) -> Self {
        let mut next = Self { peer_id: peer.id, ..self.clone() };
        let is_same_term = peer.term == self.term;
        // If both regions promoted themselves at once, the home region wins.
        let is_replaced = peer.is_primary()
            && (peer.term > self.term || is_same_term && self.is_primary() && self.peer == self.home);
        if peer.id != self.peer_id && self.is_primary() {
            next.handover = Handover::default();
        }

        if is_replaced {
            next.step_down(now_ms);
            next.handover = Handover::default();
            // The deletions that the new primary never received are lost.
            let shared = peer.promotion.map_or(0, |promotion| promotion.deletions);
            if shared != self.deletions {
                next.recent_deletions.clear();
            }
            (next.term, next.deletions, next.deletions_done) = (peer.term, shared, shared);
        } else if is_same_term {
            next.follow_handover(peer, now_ms);
        }

        if next.term == peer.term && peer.deletions > next.deletions && !next.is_primary() {
            next.deletions = peer.deletions;
            next.recent_deletions.clone_from(&peer.recent_deletions);
        }
        if next.term == peer.term && next.is_primary() && !peer.is_primary() {
            next.deletions_done = next.deletions_done.max(peer.deletions_done.min(next.deletions));
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use saturn_model::TimestampMs;

    use super::*;

    fn deletion(number: i64) -> Vec<Selection> {
        let tenant = TenantId::new("shop").expect("valid");
        vec![Selection { start: TimestampMs(number), ..Selection::whole_tenant(tenant) }]
    }

    /// The primary in `eu` and the standby in `us`.
    fn pair() -> (Replication, Replication) {
        let (home, peer) = ("eu".to_owned(), "us".to_owned());
        let eu = Replication { id: 1, home, peer, role: ReplicationRole::Primary, ..Replication::default() };
        let us = Replication::standby_of(&eu, "eu", 2, 0);
        (eu.after_seeing(&us, 0), us)
    }

    fn applied(standby: Replication) -> Replication {
        Replication { deletions_done: standby.deletions, ..standby }
    }

    #[test]
    fn samples_wait_until_the_standby_has_applied_a_deletion() {
        let (eu, us) = pair();
        assert!(eu.is_sending() && !us.is_sending());
        let eu = eu.with_deletion(deletion(1)).with_deletion(deletion(2));
        let us = us.after_seeing(&eu, 0);
        assert_eq!(us.deletions_after(us.deletions_done), Some(&[deletion(1), deletion(2)][..]));
        assert!(!eu.after_seeing(&us, 0).is_sending());
        assert!(eu.after_seeing(&applied(us), 0).is_sending());
    }

    #[test]
    fn all_unconfirmed_deletions_are_kept_up_to_a_limit() {
        let (mut eu, _) = pair();
        (eu.deletions, eu.deletions_done) = (50, 50);
        while eu.has_room_for_deletion() {
            eu = eu.with_deletion(deletion(0));
        }
        assert_eq!(eu.deletions_after(50).map(<[_]>::len), Some(100));
        eu.deletions_done = 150;
        let eu = eu.with_deletion(deletion(0));
        assert_eq!((eu.recent_deletions.len(), eu.deletions_after(139)), (11, None));
    }

    #[test]
    fn a_planned_failover_never_has_two_primaries_and_keeps_pending_deletions() {
        let (eu, us) = pair();
        let us = Replication { role: ReplicationRole::Promoting, ..us };
        let eu = eu.with_deletion(deletion(1)).after_seeing(&us, 5);
        assert!(!eu.is_primary() && eu.is_returning);
        let us = applied(us.after_seeing(&eu, 6)).promoted(7, 3);
        let eu = eu.after_seeing(&us, 8);
        assert_eq!((eu.term, eu.deletions, eu.since_ms, eu.is_sending()), (us.term, 1, 5, true));
        assert_eq!(us.after_seeing(&eu, 9), us);
    }

    #[test]
    fn a_replaced_primary_applies_the_deletions_of_the_new_one_before_it_returns_samples() {
        let (eu, us) = pair();
        let (eu, us) = (eu.with_deletion(deletion(1)), us.promoted(5, 3).with_deletion(deletion(2)));
        assert_eq!(us.after_seeing(&eu, 6), us, "the old term has no effect");
        let eu = eu.after_seeing(&us, 6);
        assert!(!eu.is_primary() && !eu.is_sending());
        assert_eq!(eu.deletions_after(eu.deletions_done), Some(&[deletion(2)][..]));
        assert!(applied(eu).is_sending());
    }

    #[test]
    fn the_home_region_wins_a_tie() {
        let (eu, us) = pair();
        let (eu, us) = (eu.promoted(1, 0), us.promoted(1, 0));
        assert!(eu.after_seeing(&us, 2).is_primary() && !us.after_seeing(&eu, 2).is_primary());
    }
}
