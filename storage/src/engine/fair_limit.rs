//! A limit that the tenants of a node share, but that no tenant can use up for the others.

/// Above a limit, there is a reserve of one part in this many.
const RESERVE_PARTS: u64 = 8;
/// A tenant is small if it has less than one part in this many of the limit.
const SMALL_PARTS: u64 = 256;

/// Whether a tenant that has `own` of the total `used` must stop growing.
///
/// A tenant that is alone stops at `max`. The others may then use the reserve, and the less one has, the more of it. So the
/// tenant that has caused the shortage is the first to stop. Its concurrent requests can overshoot the reserve, so small
/// tenants stop only at 3/2 of `max`.
pub(crate) fn is_reached(own: u64, used: u64, max: u64) -> bool {
    let Some(excess) = used.checked_sub(max) else { return false };
    if own < max / SMALL_PARTS {
        return excess >= max / 2;
    }
    excess.saturating_mul(RESERVE_PARTS) >= max.saturating_sub(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_later_tenant_gets_most_of_what_is_left() {
        let mut used = 0;
        let shares = [0; 3].map(|_| {
            let own = (0..).find(|own| is_reached(*own, used + own, 8000)).expect("there is a limit");
            used += own;
            own
        });
        assert_eq!(shares, [8000, 889, 99]);
        let beside_overshoot = [(30, 11_999), (31, 11_999), (30, 12_000)];
        assert_eq!(beside_overshoot.map(|(own, used)| is_reached(own, used, 8000)), [false, true, true]);
        assert!(!is_reached(u64::MAX - 1, u64::MAX - 1, u64::MAX));
    }
}
