//! Allocates ports that a node can bind again after it was killed.
//!
//! The kernel hands out ports from 32768 upwards to outgoing connections, so a port from there may be
//! taken while its node is down. These are from below. Each test that nextest runs at the same time has a range of its own.

use std::net::{TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

const FIRST: u32 = 10_000;
const COUNT: u32 = 20_000;
/// Ports of one of nextest's slots.
const SLOT_COUNT: u32 = 500;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Ports on 127.0.0.1 that are free for TCP and UDP, and that this process does not hand out again.
///
/// # Panics
/// When there are none.
pub fn free_ports(count: usize) -> Vec<u16> {
    let slot = std::env::var("NEXTEST_TEST_GLOBAL_SLOT").ok().and_then(|slot| slot.parse::<u32>().ok());
    let (first, range) = slot.map_or((FIRST, COUNT), |slot| (FIRST + slot * SLOT_COUNT % COUNT, SLOT_COUNT));
    // Other processes, such as an earlier test of this slot, begin in different places.
    let start = std::process::id().wrapping_mul(97);
    let steps =
        std::iter::repeat_with(|| NEXT.fetch_add(1, Ordering::Relaxed)).take_while(|step| *step < range);
    let candidates = steps
        .map(|step| u16::try_from(first + (start % range + step) % range).expect("the range ends at 30000"));
    let is_free = |port: &u16| {
        TcpListener::bind(("127.0.0.1", *port)).is_ok() && UdpSocket::bind(("127.0.0.1", *port)).is_ok()
    };
    let ports: Vec<u16> = candidates.filter(is_free).take(count).collect();
    assert_eq!(ports.len(), count, "no free ports on 127.0.0.1");
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_free_and_distinct() {
        let mut ports = free_ports(10);
        ports.extend(free_ports(10));
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 20);
        assert!(ports.iter().all(|port| (10_000..30_000).contains(port)));
    }
}
