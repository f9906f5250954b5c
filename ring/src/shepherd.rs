//! The Raft reconciler, which decides when groups elect leaders. Raft's own timers are disabled.
//!
//! Gossip reports the live nodes. If a group's leader is down, the voters campaign in turn; the group's
//! number determines the first one. A wrong report costs an election, but never affects safety. After a
//! failed election, a voter backs off for a random time, so that voters do not campaign in lockstep. A voter
//! that has seen a longer log waits longer, because each of its elections would raise the term and make the
//! other voter's next election fail too.
//!
//! The code is pure: times count from an arbitrary start, and random numbers are passed in. Nodes
//! (`cluster/src/metadata/reconciler.rs`) and the simulator (`replication/tests/sim/node/raft.rs`) carry out
//! the action that [`RaftReconciler::reconcile`] returns.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

/// The delay between the campaigns of consecutive voters of a leaderless group.
const TURN: Duration = Duration::from_millis(1000);
/// How long a leader that no longer holds the shard may take to transfer leadership.
const HAND_OVER: Duration = Duration::from_secs(5);
/// Minimum backoff after a failed election. For this long, voters that have heard from a leader grant no
/// other votes.
const PAUSE_MIN: Duration = Duration::from_millis(2000);
/// Maximum backoff after a failed election.
const PAUSE_MAX: Duration = Duration::from_millis(6000);
/// Backoff of a voter that has seen a longer log. The other voter needs two elections: one to learn the term,
/// and one to win.
const PAUSE_WITH_SHORT_LOG: Duration = PAUSE_MAX.saturating_mul(2).saturating_add(TURN).saturating_add(TURN);

/// The state of a Raft group as observed by one of its nodes.
#[derive(Clone, Copy, Debug)]
pub struct Sight<'a, V> {
    /// The group's number.
    pub group: u32,
    /// The group's voters.
    pub voters: &'a BTreeSet<V>,
    /// The leader, as far as this node knows.
    pub leader: Option<V>,
    /// Whether this node considers itself the leader.
    pub leads: bool,
    /// On the leader: the nodes that have not acknowledged its whole log.
    pub lagging: &'a BTreeSet<V>,
    /// Whether the leader is another node that should have handed over by now.
    pub hands_over: bool,
}

/// The action that a node takes for a Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Care {
    /// The group is healthy, or another voter should campaign first.
    Nothing,
    /// This node leads: send the others the entries that they miss, and check that it still leads.
    Resend,
    /// Start an election.
    AskForVotes,
}

/// Tracks leaderless groups and overdue leadership transfers between reconciliation passes.
#[derive(Debug, Default)]
pub struct Shepherd {
    leaderless: HashMap<u32, Leaderless>,
    /// Since when groups are led by a node that should have handed over.
    handing_over: HashMap<u32, Duration>,
}

/// Election state of a group without a leader.
#[derive(Clone, Copy, Debug)]
struct Leaderless {
    since: Duration,
    /// The earliest time of the next campaign.
    rests_until: Duration,
}

impl Leaderless {
    fn new(now: Duration) -> Self {
        Self { since: now, rests_until: now }
    }

    /// Returns whether the voter with this rank should campaign now. `random` returns a random number.
    fn should_ask(&mut self, now: Duration, place: u32, draw: impl FnOnce() -> u16) -> bool {
        if now < self.since + TURN * place || now < self.rests_until {
            return false;
        }
        self.rests_until =
            now + PAUSE_MIN + (PAUSE_MAX - PAUSE_MIN) * u32::from(draw()) / u32::from(u16::MAX);
        true
    }
}

impl Shepherd {
    /// Returns the action of node `me` for a group at `now`. `is_alive` reports whether gossip sees a voter
    /// alive with its known disk. `random` returns a random number.
    pub fn look_at<V: Copy + Ord>(
        &mut self,
        now: Duration,
        me: V,
        sight: &Sight<'_, V>,
        answers: impl Fn(V) -> bool,
        draw: impl FnOnce() -> u16,
    ) -> Care {
        let Sight { group, voters, .. } = *sight;
        if sight.leads {
            self.leaderless.remove(&group);
            self.handing_over.remove(&group);
            let can_follow = sight.lagging.iter().any(|voter| answers(*voter));
            return if can_follow { Care::Resend } else { Care::Nothing };
        }
        let leader = sight.leader.filter(|leader| voters.contains(leader) && answers(*leader));
        let is_led = leader.is_some() && self.is_in_time(now, sight);
        if is_led || !voters.contains(&me) {
            self.leaderless.remove(&group);
            return Care::Nothing;
        }
        let place = place(group, me, voters, &answers);
        let leaderless = self.leaderless.entry(group).or_insert_with(|| Leaderless::new(now));
        if leaderless.should_ask(now, place, draw) { Care::AskForVotes } else { Care::Nothing }
    }

    /// Records that another voter answered a vote request of this node with a longer log.
    pub fn saw_longer_log(&mut self, now: Duration, group: u32) {
        if let Some(leaderless) = self.leaderless.get_mut(&group) {
            leaderless.rests_until = now + PAUSE_WITH_SHORT_LOG;
        }
    }

    /// Returns false if a leadership transfer has timed out. The old leader may have left the group without
    /// knowing that it was the leader.
    fn is_in_time<V>(&mut self, now: Duration, sight: &Sight<'_, V>) -> bool {
        if !sight.hands_over {
            self.handing_over.remove(&sight.group);
            return true;
        }
        now.saturating_sub(*self.handing_over.entry(sight.group).or_insert(now)) < HAND_OVER
    }
}

/// Returns a voter's rank in the group's campaign order, where 0 is first. Voters that are down are skipped.
fn place<V: Copy + Ord>(group: u32, me: V, voters: &BTreeSet<V>, answers: impl Fn(V) -> bool) -> u32 {
    let alive: Vec<V> = voters.iter().copied().filter(|voter| *voter == me || answers(*voter)).collect();
    let turn = usize::try_from(group).unwrap_or_default() % alive.len().max(1);
    let place = alive.iter().position(|voter| *voter == me).unwrap_or_default();
    u32::try_from((place + alive.len() - turn) % alive.len().max(1)).unwrap_or_default()
}

/// Returns whether `me` is the live voter that creates the group.
pub fn founds<V: Copy + Ord>(group: u32, me: V, voters: &BTreeSet<V>, answers: impl Fn(V) -> bool) -> bool {
    let turn = usize::try_from(group).unwrap_or_default() % voters.len().max(1);
    let mut in_turn = voters.iter().cycle().skip(turn).take(voters.len());
    in_turn.find(|voter| **voter == me || answers(**voter)) == Some(&me)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_ask_in_turn_and_then_not_in_step() {
        let look_every = Duration::from_millis(500);
        let (voters, nobody) = (BTreeSet::from([1, 2]), BTreeSet::new());
        let sight = Sight {
            group: 0,
            voters: &voters,
            leader: None,
            leads: false,
            lagging: &nobody,
            hands_over: false,
        };
        let mut shepherds = [Shepherd::default(), Shepherd::default()];
        let mut asked: Vec<Vec<u32>> = vec![Vec::new(); 2];
        let mut draw = 1_u16;
        for tick in 0..2000 {
            for ((me, shepherd), asked) in (1..).zip(&mut shepherds).zip(&mut asked) {
                draw = draw.wrapping_mul(25_173).wrapping_add(13_849);
                if shepherd.look_at(look_every * tick, me, &sight, |_| true, || draw) == Care::AskForVotes {
                    asked.push(tick);
                }
            }
        }
        assert_eq!((asked[0][0], asked[1][0]), (0, 2), "the second one's turn is a second later");
        // An electable voter needs one election during which the other does not campaign.
        let alone = asked[0].iter().filter(|tick| !asked[1].contains(tick)).count();
        assert!(alone > asked[0].len() / 2, "{alone} of {}", asked[0].len());
        let pauses = asked[0].windows(2).map(|pair| look_every * (pair[1] - pair[0]));
        let limits = PAUSE_MIN..=PAUSE_MAX + look_every;
        assert!(pauses.clone().all(|pause| limits.contains(&pause)), "{:?}", pauses.collect::<Vec<_>>());
    }

    /// Voter 1 can win only with a term above that of voter 2, whose log is shorter.
    #[test]
    fn a_voter_with_a_short_log_does_not_prolong_the_election() {
        let look_every = Duration::from_millis(500);
        let (voters, nobody) = (BTreeSet::from([1, 2]), BTreeSet::new());
        let mut draw = 1_u16;
        for group in 0..200 {
            let sight = Sight {
                group,
                voters: &voters,
                leader: None,
                leads: false,
                lagging: &nobody,
                hands_over: false,
            };
            let (mut long, mut short) = (Shepherd::default(), Shepherd::default());
            let (mut long_term, mut short_term) = (1, 5);
            let is_elected = (0..=28).map(|tick| look_every * tick).any(|now| {
                let mut asks = |shepherd: &mut Shepherd, me| {
                    draw = draw.wrapping_mul(25_173).wrapping_add(13_849);
                    shepherd.look_at(now, me, &sight, |_| true, || draw) == Care::AskForVotes
                };
                if asks(&mut short, 2) {
                    short_term += 1;
                    short.saw_longer_log(now, group);
                }
                if asks(&mut long, 1) {
                    long_term = short_term.max(long_term + 1);
                }
                long_term > short_term
            });
            assert!(is_elected, "group {group} has no leader after 14 seconds");
        }
    }

    #[test]
    fn who_leads_is_followed_until_it_is_gone_or_late() {
        let (voters, behind) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([3]));
        let mut shepherd = Shepherd::default();
        let led = Sight {
            group: 2,
            voters: &voters,
            leader: Some(3),
            leads: false,
            lagging: &behind,
            hands_over: false,
        };
        let at = Duration::from_secs;
        assert_eq!(shepherd.look_at(at(1), 1, &led, |_| true, || 0), Care::Nothing);
        assert_eq!(shepherd.look_at(at(2), 1, &led, |voter| voter != 3, || 0), Care::AskForVotes);
        let late = Sight { hands_over: true, ..led };
        assert_eq!(shepherd.look_at(at(10), 1, &late, |_| true, || 0), Care::Nothing);
        assert_eq!(shepherd.look_at(at(16), 1, &late, |_| true, || 0), Care::Nothing, "another one's turn");
        assert_eq!(shepherd.look_at(at(17), 1, &late, |_| true, || 0), Care::AskForVotes);
        let leads = Sight { leads: true, leader: Some(1), ..led };
        assert_eq!(shepherd.look_at(at(20), 1, &leads, |_| true, || 0), Care::Resend);
        assert_eq!(shepherd.look_at(at(20), 1, &leads, |voter| voter != 3, || 0), Care::Nothing);
    }

    #[test]
    fn one_of_those_that_are_there_founds_a_group() {
        let voters = BTreeSet::from([1, 2, 3]);
        for group in 0..9 {
            for gone in 0..4 {
                let alive: Vec<i32> = voters.iter().copied().filter(|voter| *voter != gone).collect();
                let founders = alive.iter().filter(|me| founds(group, **me, &voters, |voter| voter != gone));
                assert_eq!(founders.count(), 1, "group {group} without {gone}");
            }
        }
    }
}
