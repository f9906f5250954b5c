//! Measures packet loss as the share of TCP segments that are retransmitted. Retransmissions delay every call
//! that waits for them.
//!
//! The system's counters cover all connections of the host, or of the container.

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// Number of counter samples that are kept. One is taken with every heartbeat, so they cover 15 seconds.
const COUNTS: usize = 6;
/// The retransmission ratio from which packet loss is reported. Smaller ratios are common.
const LARGE: f64 = 0.01;
/// Minimum number of segments for a meaningful ratio.
const ENOUGH: u64 = 200;

/// TCP segments since the host started.
#[derive(Clone, Copy, Debug)]
struct Segments {
    sent: u64,
    sent_again: u64,
}

impl Segments {
    /// Parses `/proc/net/snmp` directly, because the `procfs` crate rejects the whole file on kernels without
    /// UDP-Lite.
    fn read() -> Option<Self> {
        let text = std::fs::read_to_string("/proc/net/snmp").ok()?;
        let mut rows = text.lines().filter(|line| line.starts_with("Tcp:"));
        let counts = rows.next()?.split(' ').zip(rows.next()?.split(' '));
        let count = |wanted| counts.clone().find(|(name, _)| *name == wanted)?.1.parse().ok();
        Some(Self { sent: count("OutSegs")?, sent_again: count("RetransSegs")? })
    }
}

/// The recent TCP retransmission ratio of this host.
#[derive(Debug, Default)]
pub(crate) struct Packets {
    /// Recent samples, oldest first.
    counts: Mutex<VecDeque<Segments>>,
    share: Gauge<f64, AtomicU64>,
}

impl Packets {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let packets = Self::default();
        let help = "Share of recent TCP segments that this host had to send again because packets were lost";
        registry.register("saturn_node_resent_segments_ratio", help, packets.share.clone());
        packets
    }

    /// Samples the system's counters.
    pub(crate) fn count(&self) {
        if let Some(segments) = Segments::read() {
            self.add(segments);
        }
    }

    fn add(&self, now: Segments) {
        let mut counts = self.counts.lock();
        counts.push_back(now);
        if counts.len() > COUNTS {
            counts.pop_front();
        }
        let before = counts.front().copied().unwrap_or(now);
        let sent = now.sent.saturating_sub(before.sent);
        let sent_again = now.sent_again.saturating_sub(before.sent_again);
        self.share.set(if sent < ENOUGH { 0.0 } else { sent_again as f64 / sent as f64 });
    }

    /// Returns the recent retransmission ratio, if it reaches the threshold.
    pub(crate) fn lost(&self) -> Option<f64> {
        Some(self.share.get()).filter(|share| *share >= LARGE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_lost_packets_are_noticed_and_forgotten() {
        let packets = Packets::default();
        let mut now = Segments { sent: 1_000_000, sent_again: 500_000 };
        let mut pass = |sent, sent_again| {
            now = Segments { sent: now.sent + sent, sent_again: now.sent_again + sent_again };
            packets.add(now);
            packets.lost()
        };
        assert_eq!(pass(0, 0), None, "what was before does not count");
        assert_eq!(pass(100, 50), None, "too few");
        assert_eq!(pass(900, 50), Some(0.1));
        let later: Vec<Option<f64>> = (0..6).map(|_| pass(1000, 1)).collect();
        assert_eq!(later.last(), Some(&None), "{later:?}");
    }

    #[test]
    fn the_system_counts() {
        let packets = Packets::default();
        packets.count();
        assert_eq!(packets.counts.lock().len(), 1);
    }
}
