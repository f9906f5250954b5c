//! The node's clock, with protection against jumps and against disagreement between nodes.
//!
//! The nodes' protocols do not depend on synchronised clocks. But retention deletes permanently by the clock,
//! the write path permanently rejects samples from the future, and a query without a timestamp means now. A
//! clock can jump because of a bad time source, a wrong image or a paused host. So a node remembers the last
//! time that it trusted, and adds the host's uptime, which does not jump.
//!
//! - If the clock differs from that by more than a minute, the node marks it untrusted and logs a warning.
//!   Retention then uses the remembered time.
//! - The node trusts the clock again when a majority of the members has the same time on trusted clocks, when
//!   the operator confirms it (`saturnctl clock confirm`), or after an hour if it jumped by less than a day.
//! - If most members have another time than this node, queries, rules and the write path use their time. After a jump,
//!   a node assumes this until heartbeats show otherwise. Rules that ran in the future once would pause until then.
//!
//! The remembered time is in `clock.json`. If a node was down for more than a day and its host has restarted,
//! it cannot know for how long, so it treats the difference like a jump.

use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::runtime::files::replace_file;
use crate::runtime::state_files;

/// The maximum difference between two clocks that count as agreeing.
pub const SKEW_MAX_MS: i64 = 60_000;
/// A smaller jump is trusted after a while; a larger one could delete days of data.
const DAY_MS: i64 = 24 * 3_600_000;
/// The time after which a jump of less than a day is trusted.
const TRUSTED_AFTER_MS: i64 = 3_600_000;
/// Interval at which the trusted time is saved to disk.
const SAVE_EVERY_MS: i64 = 600_000;

/// Milliseconds since the Unix epoch by this host's clock; 0 if it is set before it.
pub fn unix_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

/// A time as RFC 3339, in UTC.
pub fn rfc3339(unix_ms: i64) -> String {
    jiff::Timestamp::from_millisecond(unix_ms).map_or_else(|_| unix_ms.to_string(), |time| time.to_string())
}

/// A reading of the wall clock together with the monotonic uptime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClockReading {
    unix_ms: i64,
    /// Time since the host started, including the time that it was suspended.
    up_ms: i64,
}

impl ClockReading {
    fn now() -> Self {
        let up = clock_gettime(ClockId::Boottime);
        Self { unix_ms: unix_ms(), up_ms: up.tv_sec * 1000 + up.tv_nsec / 1_000_000 }
    }

    /// Returns the wall-clock time to expect at the `later` reading.
    fn expected_at(self, later: Self) -> i64 {
        self.unix_ms.saturating_add(later.up_ms - self.up_ms)
    }
}

/// The contents of `clock.json`.
#[derive(Debug, Serialize, Deserialize)]
struct ClockFile {
    #[serde(rename = "believed")]
    trusted: ClockReading,
    /// The host's boot id, to which the reading's uptime refers.
    #[serde(rename = "host_start")]
    boot_id: String,
}

/// An unconfirmed jump of the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockJump {
    /// How far the clock is ahead of the expected time.
    pub by_ms: i64,
    /// Whether the node was down in between, so that the real length of the gap is unknown.
    pub was_off: bool,
    seen_up_ms: i64,
}

/// Another member's clock, as reported in its heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerClock {
    /// How far it is ahead of this node's clock.
    pub ahead_ms: i64,
    /// Whether the member itself does not trust it.
    pub is_untrusted: bool,
}

#[derive(Clone, Copy, Debug)]
struct ClockState {
    trusted: ClockReading,
    jump: Option<ClockJump>,
    /// How far the clocks of most members are ahead, or 0 if they agree with this one.
    majority_ahead_ms: i64,
    /// Whether other members responded in the last round of heartbeats.
    has_peers: bool,
    /// The number of rounds that must end until all other clocks have been read after the last jump.
    rounds_pending: u8,
    saved_up_ms: i64,
}

/// The source of the current time for queries, writes and retention. It detects jumps of the host's clock.
#[derive(Debug)]
pub struct Clock {
    file: PathBuf,
    boot_id: String,
    state: Mutex<ClockState>,
    untrusted: Gauge,
    ahead: Gauge<f64, AtomicU64>,
}

impl Clock {
    /// Opens the clock, which keeps its last trusted time in `file`.
    pub fn open(file: PathBuf, registry: &mut Registry) -> Self {
        let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let boot_id = boot_id.trim().to_owned();
        let saved = state_files::load_optional(&file);
        let state = ClockState::start(ClockReading::now(), saved, &boot_id);
        let clock = Self {
            file,
            boot_id,
            state: Mutex::new(state),
            untrusted: Gauge::default(),
            ahead: Gauge::default(),
        };
        let registry = registry.sub_registry_with_prefix("saturn_node");
        let help = "1 while this node's clock has jumped and the new time is not confirmed; retention uses the \
             last trusted time";
        registry.register("clock_doubted", help, clock.untrusted.clone());
        let help = "Offset of the majority's clocks from this node's clock; 0 if it is below one minute";
        registry.register("clock_majority_ahead_seconds", help, clock.ahead.clone());
        clock.observe();
        clock
    }

    /// The time for queries and for records with a timestamp.
    pub fn now_ms(&self) -> i64 {
        let (now, state) = self.observe();
        now.unix_ms.saturating_add(state.majority_ahead_ms)
    }

    /// The latest time that a sample from now can have.
    pub fn latest_ms(&self) -> i64 {
        let (now, state) = self.observe();
        let by_majority = now.unix_ms.saturating_add(state.majority_ahead_ms);
        by_majority.max(now.unix_ms).max(state.trusted.expected_at(now))
    }

    /// The time that retention compares samples with.
    pub fn retention_ms(&self) -> i64 {
        let (now, state) = self.observe();
        let by_majority = now.unix_ms.saturating_add(state.majority_ahead_ms);
        by_majority.min(state.trusted.expected_at(now))
    }

    /// Returns the unconfirmed jump, if there is one.
    pub fn jump(&self) -> Option<ClockJump> {
        self.observe().1.jump
    }

    /// Returns a warning for queries that rely on the current time, if the clock is untrusted.
    pub fn warning(&self) -> Option<String> {
        let state = self.observe().1;
        let knows_time = state.majority_ahead_ms != 0 && state.rounds_pending == 0;
        let jump = state.jump.filter(|jump| !jump.was_off && !knows_time)?;
        Some(format!(
            "this node's clock jumped by {}, so \"now\" may be wrong: set the query time explicitly, or run \
             `saturnctl clock confirm` if the clock is correct (err-saturn-clock-jump)",
            describe_ms(jump.by_ms)
        ))
    }

    /// Trusts the current time, on the operator's confirmation.
    pub fn confirm(&self) {
        let (now, _) = self.observe();
        let mut state = self.state.lock();
        state.trust(now);
        if state.rounds_pending > 0 || !state.has_peers {
            state.majority_ahead_ms = 0;
        }
        drop(state);

        tracing::info!("the operator confirmed this node's clock");
        self.observe();
    }

    /// Compares this clock with the clocks of the members that responded. `members` is the number of all
    /// members.
    pub fn compare(&self, members: usize, others: &[PeerClock]) {
        let (now, _) = self.observe();
        let mut state = self.state.lock();
        state.compare(now, members, others);
        if state.rounds_pending > 0 {
            return;
        }

        let ahead = state.majority_ahead_ms;
        let was_ahead = self.ahead.set(ahead as f64 / 1000.0) as i64;
        match (was_ahead, ahead) {
            (0, 0) => {}
            (0, _) => tracing::warn!(
                ahead = describe_ms(ahead),
                "this node's clock differs from the majority of the members; using their time until this \
                 clock is corrected"
            ),
            (_, 0) => tracing::info!("this node's clock agrees with the majority of the members again"),
            _ => {}
        }

        if now.up_ms - state.saved_up_ms >= SAVE_EVERY_MS {
            state.saved_up_ms = now.up_ms;
            let saved = ClockFile { trusted: state.trusted, boot_id: self.boot_id.clone() };
            drop(state);
            let bytes = state_files::encode(&saved);
            let file = self.file.clone();
            // Heartbeats must not wait for a slow disk.
            tokio::task::spawn_blocking(move || {
                if let Err(error) = replace_file(&file, &bytes) {
                    tracing::warn!(error = format!("{error:#}"), "cannot save the last known time");
                }
            });
        }
    }

    fn observe(&self) -> (ClockReading, ClockState) {
        let now = ClockReading::now();
        let mut state = self.state.lock();
        state.observe(now);
        self.untrusted.set(i64::from(state.jump.is_some()));
        (now, *state)
    }
}

impl ClockState {
    fn start(now: ClockReading, saved: Option<ClockFile>, boot_id: &str) -> Self {
        let mut state = Self {
            trusted: now,
            jump: None,
            majority_ahead_ms: 0,
            has_peers: false,
            rounds_pending: 0,
            saved_up_ms: i64::MIN / 2,
        };
        let Some(ClockFile { trusted, boot_id: saved_boot_id }) = saved else { return state };
        if saved_boot_id == boot_id && trusted.up_ms <= now.up_ms {
            state.trusted = trusted;
        } else if !(-SKEW_MAX_MS..=DAY_MS).contains(&(now.unix_ms - trusted.unix_ms)) {
            // The real time is at least the remembered one; only the clock could say how much later.
            state.trusted = ClockReading { unix_ms: trusted.unix_ms, up_ms: now.up_ms };
            let by_ms = now.unix_ms - trusted.unix_ms;
            tracing::warn!(
                days = by_ms / DAY_MS,
                "this node was down for a long time, or its clock is wrong; retention uses the last trusted \
                 time until a majority of the members or `saturnctl clock confirm` confirms the clock \
                 (err-saturn-clock-jump)"
            );
            state.jump = Some(ClockJump { by_ms, was_off: true, seen_up_ms: now.up_ms });
        }
        state
    }

    fn observe(&mut self, now: ClockReading) {
        let by_ms = now.unix_ms - self.trusted.expected_at(now);
        let moved_ms = by_ms - self.jump.map_or(0, |jump| jump.by_ms);
        let follows_peers = self.majority_ahead_ms != 0 || self.has_peers && by_ms.abs() > SKEW_MAX_MS;
        if follows_peers && moved_ms.abs() > SKEW_MAX_MS {
            // The current round may have begun before the jump.
            self.rounds_pending = 2;
            // Only this clock has moved, so correct the offset to the others.
            let ahead_ms = self.majority_ahead_ms - moved_ms;
            self.majority_ahead_ms = if ahead_ms.abs() > SKEW_MAX_MS { ahead_ms } else { 0 };
        }
        if by_ms.abs() <= SKEW_MAX_MS {
            if self.jump.take().is_some() {
                tracing::info!("this node's clock shows the expected time again");
            }
            self.trusted = now;
            return;
        }
        match self.jump {
            Some(jump) if (jump.by_ms - by_ms).abs() <= SKEW_MAX_MS => {
                if by_ms.abs() < DAY_MS && now.up_ms - jump.seen_up_ms >= TRUSTED_AFTER_MS {
                    self.trust(now);
                }
            }
            _ => {
                tracing::warn!(
                    jump = describe_ms(by_ms),
                    "this node's clock jumped; retention uses the last trusted time until a majority of the \
                     members or `saturnctl clock confirm` confirms the clock (err-saturn-clock-jump)"
                );
                self.jump = Some(ClockJump { by_ms, was_off: false, seen_up_ms: now.up_ms });
            }
        }
    }

    fn compare(&mut self, now: ClockReading, members: usize, others: &[PeerClock]) {
        self.has_peers = !others.is_empty();
        // A node that is cut off keeps the offset that it knows.
        if !self.has_peers && members > 1 {
            return;
        }
        self.rounds_pending = self.rounds_pending.saturating_sub(1);
        if self.rounds_pending > 0 {
            return;
        }

        if self.jump.is_some() && is_confirmed(members, others) {
            tracing::info!("a majority of the members confirms this node's clock; trusting it again");
            self.trust(now);
        }
        self.majority_ahead_ms = majority_ahead(self.jump.is_some(), others);
    }

    fn trust(&mut self, now: ClockReading) {
        self.trusted = now;
        self.jump = None;
    }
}

/// Returns whether a majority of all members, including this one, has this node's time. Untrusted clocks do
/// not count.
fn is_confirmed(members: usize, others: &[PeerClock]) -> bool {
    let agree = |other: &&PeerClock| !other.is_untrusted && other.ahead_ms.abs() <= SKEW_MAX_MS;
    let agreeing = others.iter().filter(agree).count();
    agreeing > 0 && agreeing + 1 > members / 2
}

/// Returns how far the majority's clocks are ahead, where the majority is the largest group of clocks that
/// agree. Returns 0 if this node's clock is in that group, or if there is no majority. Untrusted clocks do
/// not count.
fn majority_ahead(is_untrusted: bool, others: &[PeerClock]) -> i64 {
    let mine = (!is_untrusted).then_some(0);
    let others = others.iter().filter(|other| !other.is_untrusted).map(|other| other.ahead_ms);
    let mut ahead: Vec<i64> = mine.into_iter().chain(others).collect();
    ahead.sort_unstable();
    let Some(median) = ahead.get(ahead.len() / 2).copied() else { return 0 };
    let agreeing = ahead.iter().filter(|ahead| (**ahead - median).abs() <= SKEW_MAX_MS).count();
    if median.abs() > SKEW_MAX_MS && 2 * agreeing > ahead.len() { median } else { 0 }
}

/// Formats a clock difference for humans.
pub fn describe_ms(ms: i64) -> String {
    let sign = if ms < 0 { "-" } else { "+" };
    let seconds = ms.unsigned_abs() / 1000;
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours) {
        (0, 0) => format!("{sign}{minutes}m{}s", seconds % 60),
        (0, _) => format!("{sign}{hours}h{minutes}m"),
        _ => format!("{sign}{days}d{hours}h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const NOW: i64 = 1_800_000_000_000;

    fn at(up_ms: i64, ahead: i64) -> ClockReading {
        ClockReading { unix_ms: NOW + up_ms + ahead, up_ms }
    }

    fn other(ahead_ms: i64, is_untrusted: bool) -> PeerClock {
        PeerClock { ahead_ms, is_untrusted }
    }

    #[test]
    fn jump_is_untrusted_and_trusted_time_keeps_advancing() {
        let mut state = ClockState::start(at(0, 0), None, "boot");
        state.observe(at(HOUR, 30_000));
        assert_eq!(state.jump, None, "half a minute is followed");
        state.observe(at(2 * HOUR, 365 * DAY_MS));
        assert_eq!(state.jump.map(|jump| jump.by_ms / DAY_MS), Some(364));
        state.observe(at(200 * HOUR, 365 * DAY_MS));
        assert_eq!(state.trusted.expected_at(at(200 * HOUR, 0)), NOW + 200 * HOUR + 30_000);
        state.observe(at(201 * HOUR, 0));
        assert_eq!((state.jump, state.trusted), (None, at(201 * HOUR, 0)), "it is back");
    }

    #[test]
    fn second_jump_does_not_shift_peer_clocks() {
        let mut state = ClockState::start(at(0, 0), None, "boot");
        state.observe(at(1000, HOUR));
        state.majority_ahead_ms = -HOUR;
        state.observe(at(2000, -HOUR));
        assert_eq!(state.majority_ahead_ms, HOUR);
        state.observe(at(3000, 0));
        assert_eq!(state.majority_ahead_ms, 0);
    }

    #[test]
    fn member_keeps_the_time_of_the_cluster_from_the_moment_of_its_jump() {
        let mut state = ClockState::start(at(0, 0), None, "boot");
        state.compare(at(0, 0), 3, &[other(0, false); 2]);
        let now = at(1000, HOUR);
        state.observe(now);
        assert_eq!(state.majority_ahead_ms, -HOUR);

        let read_before_the_jump = [other(0, false); 2];
        for others in [&read_before_the_jump[..], &[other(-HOUR, false); 2], &[]] {
            state.compare(now, 3, others);
            assert!(state.jump.is_some() && state.majority_ahead_ms == -HOUR, "{others:?}: {state:?}");
        }

        state.compare(now, 3, &[other(0, true); 2]);
        assert_eq!(state.majority_ahead_ms, 0, "all clocks have jumped");
        state.observe(at(2000, 0));
        assert_eq!(state.majority_ahead_ms, 0, "all clocks are correct again");
    }

    #[test]
    fn small_jump_is_trusted_after_an_hour() {
        let mut state = ClockState::start(at(0, 0), None, "boot");
        state.observe(at(HOUR, -HOUR));
        state.observe(at(2 * HOUR - 1, -HOUR));
        assert!(state.jump.is_some());
        state.observe(at(2 * HOUR, -HOUR));
        assert_eq!((state.jump, state.trusted), (None, at(2 * HOUR, -HOUR)));
    }

    #[test]
    fn a_restart_changes_nothing_unless_the_host_was_off_for_long() {
        let saved = |host: &str| Some(ClockFile { trusted: at(0, 0), boot_id: host.into() });
        let mut same_host = ClockState::start(at(90 * 24 * HOUR, 0), saved("boot"), "boot");
        same_host.observe(at(90 * 24 * HOUR, 0));
        assert_eq!(same_host.jump, None);
        let hours_later = ClockReading { unix_ms: NOW + 5 * HOUR, up_ms: 1000 };
        assert_eq!(ClockState::start(hours_later, saved("boot"), "other").jump, None);
        let years_later = ClockReading { unix_ms: NOW + 365 * DAY_MS, up_ms: 1000 };
        let mut away = ClockState::start(years_later, saved("boot"), "other");
        away.observe(years_later);
        assert!(away.jump.is_some_and(|jump| jump.was_off), "{away:?}");
        assert_eq!(away.trusted.expected_at(years_later), NOW);
    }

    #[test]
    fn untrusted_peer_clocks_do_not_confirm() {
        assert!(is_confirmed(3, &[other(500, false)]));
        assert!(!is_confirmed(3, &[other(500, true), other(-500, true)]));
        assert!(!is_confirmed(3, &[other(HOUR, false), other(HOUR, false)]));
        assert!(!is_confirmed(5, &[other(0, false)]));
        assert!(!is_confirmed(1, &[]));
    }

    #[test]
    fn majority_time_is_used() {
        assert_eq!(majority_ahead(false, &[other(HOUR, false), other(HOUR + 5, false)]), HOUR);
        assert_eq!(majority_ahead(false, &[other(HOUR, false), other(3, false)]), 0);
        assert_eq!(majority_ahead(false, &[other(HOUR, false)]), 0, "one against one");
        assert_eq!(majority_ahead(true, &[other(HOUR, false)]), HOUR, "a doubted clock has no voice");
        assert_eq!(majority_ahead(true, &[other(-HOUR, true), other(-HOUR, true)]), 0);
        assert_eq!(majority_ahead(true, &[]), 0);
    }

    #[test]
    fn differences_are_readable() {
        assert_eq!(describe_ms(-61_000), "-1m1s");
        assert_eq!(describe_ms(HOUR), "+1h0m");
        assert_eq!(describe_ms(365 * DAY_MS), "+365d0h");
    }
}
