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
const SAMPLES_MAX: usize = 6;
/// The share of lost segments from which packet loss is reported. Smaller ratios are common.
const RATIO_THRESHOLD: f64 = 0.01;
/// Minimum number of segments for a meaningful ratio.
const SEGMENTS_MIN: u64 = 200;

/// TCP segments since the host started.
#[derive(Clone, Copy, Debug, Default)]
struct TcpCounters {
    sent: u64,
    retransmitted: u64,
    /// Retransmissions that their receiver reported as duplicates. A busy host causes them by acknowledging late.
    spurious: u64,
}

impl TcpCounters {
    /// Parses `/proc/net/snmp` directly, because the `procfs` crate rejects the whole file on kernels without
    /// UDP-Lite.
    fn read() -> Option<Self> {
        let text = std::fs::read_to_string("/proc/net/snmp").ok()?;
        let extended = std::fs::read_to_string("/proc/net/netstat").unwrap_or_default();
        Some(Self {
            sent: counter(&text, "Tcp:", "OutSegs")?,
            retransmitted: counter(&text, "Tcp:", "RetransSegs")?,
            spurious: counter(&extended, "TcpExt:", "TCPDSACKRecv").unwrap_or(0),
        })
    }
}

/// Reads a counter from a table that has a row of names and a row of values for each protocol.
fn counter(table: &str, protocol: &str, wanted: &str) -> Option<u64> {
    let mut rows = table.lines().filter(|line| line.starts_with(protocol));
    let mut counts = rows.next()?.split(' ').zip(rows.next()?.split(' '));
    counts.find(|(name, _)| *name == wanted)?.1.parse().ok()
}

/// The recent TCP retransmission ratio of this host.
#[derive(Debug, Default)]
pub(crate) struct PacketLoss {
    /// Recent samples, oldest first.
    counts: Mutex<VecDeque<TcpCounters>>,
    ratio: Gauge<f64, AtomicU64>,
    /// The same without spurious retransmissions.
    lost_ratio: Gauge<f64, AtomicU64>,
}

impl PacketLoss {
    pub(crate) fn new(registry: &mut Registry) -> Self {
        let packets = Self::default();
        let help = "Fraction of recent TCP segments that this host retransmitted";
        registry.register("saturn_node_resent_segments_ratio", help, packets.ratio.clone());
        packets
    }

    /// Samples the system's counters.
    pub(crate) fn sample(&self) {
        if let Some(segments) = TcpCounters::read() {
            self.add(segments);
        }
    }

    fn add(&self, now: TcpCounters) {
        let mut counts = self.counts.lock();
        counts.push_back(now);
        if counts.len() > SAMPLES_MAX {
            counts.pop_front();
        }

        let before = counts.front().copied().unwrap_or(now);
        let sent = now.sent.saturating_sub(before.sent);
        let retransmitted = now.retransmitted.saturating_sub(before.retransmitted);
        let spurious = now.spurious.saturating_sub(before.spurious);

        let share = |segments: u64| if sent < SEGMENTS_MIN { 0.0 } else { segments as f64 / sent as f64 };
        self.ratio.set(share(retransmitted));
        self.lost_ratio.set(share(retransmitted.saturating_sub(spurious)));
    }

    /// Returns the recent retransmission ratio, if the lost segments reach the threshold.
    pub(crate) fn high_ratio(&self) -> Option<f64> {
        (self.lost_ratio.get() >= RATIO_THRESHOLD).then(|| self.ratio.get())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_loss_is_reported_and_expires() {
        let packets = PacketLoss::default();
        let mut now = TcpCounters { sent: 1_000_000, retransmitted: 500_000, spurious: 0 };
        let mut pass = |sent, retransmitted| {
            now = TcpCounters {
                sent: now.sent + sent,
                retransmitted: now.retransmitted + retransmitted,
                ..now
            };
            packets.add(now);
            packets.high_ratio()
        };
        assert_eq!(pass(0, 0), None, "what was before does not count");
        assert_eq!(pass(100, 50), None, "too few");
        assert_eq!(pass(900, 50), Some(0.1));
        let later: Vec<Option<f64>> = (0..6).map(|_| pass(1000, 1)).collect();
        assert_eq!(later.last(), Some(&None), "{later:?}");
    }

    #[test]
    fn spurious_retransmissions_are_not_packet_loss() {
        let packets = PacketLoss::default();
        packets.add(TcpCounters::default());
        packets.add(TcpCounters { sent: 1000, retransmitted: 50, spurious: 49 });
        assert_eq!(packets.high_ratio(), None);
        assert!(packets.ratio.get() > RATIO_THRESHOLD, "the metric counts all retransmissions");
    }

    #[test]
    fn system_counters_are_read() {
        let packets = PacketLoss::default();
        packets.sample();
        assert_eq!(packets.counts.lock().len(), 1);
    }
}
