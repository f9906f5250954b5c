//! Reconstructs the numbers of an integer column from its residuals.

use saturn_model::varint::unzigzag;

/// Which differences of the numbers are encoded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::codec) enum Order {
    Values,
    Deltas,
    DeltasOfDeltas,
}

impl Order {
    pub(in crate::codec) const ALL: [Self; 3] = [Self::Values, Self::Deltas, Self::DeltasOfDeltas];

    /// The count of leading numbers that have no residual.
    pub(in crate::codec) fn head(self) -> usize {
        if self == Self::DeltasOfDeltas { 2 } else { 1 }
    }
}

/// The parameters and the running state for turning residuals into numbers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::codec) struct Reconstructor {
    pub(in crate::codec) order: Order,
    pub(in crate::codec) first: i64,
    pub(in crate::codec) gcd: u64,
    pub(in crate::codec) centre: i64,
    /// The last `y`, and the last difference.
    pub(in crate::codec) y: i64,
    pub(in crate::codec) slope: i64,
}

impl Reconstructor {
    /// Reconstructs the number of each residual and passes it to `each`.
    #[inline]
    pub(in crate::codec) fn reconstruct(&mut self, residuals: &[u64], mut each: impl FnMut(usize, i64)) {
        // Keep the sums in local variables, because fields would live in memory.
        let Self { order, first, gcd, centre, mut y, mut slope } = *self;
        let gcd = gcd.cast_signed();
        let residuals = residuals.iter().map(|residual| unzigzag(*residual).wrapping_add(centre)).enumerate();
        match order {
            Order::Values => {
                for (at, residual) in residuals {
                    y = residual;
                    each(at, first.wrapping_add(y.wrapping_mul(gcd)));
                }
            }
            Order::Deltas => {
                for (at, residual) in residuals {
                    y = y.wrapping_add(residual);
                    each(at, first.wrapping_add(y.wrapping_mul(gcd)));
                }
            }
            Order::DeltasOfDeltas => {
                for (at, residual) in residuals {
                    slope = slope.wrapping_add(residual);
                    y = y.wrapping_add(slope);
                    each(at, first.wrapping_add(y.wrapping_mul(gcd)));
                }
            }
        }
        (self.y, self.slope) = (y, slope);
    }
}
