//! Runs loops with the widest vector instructions that the processor has.

/// The number of independent values that a loop computes at once.
pub(crate) const LANES: usize = 4;

/// Compiles an expression once for each instruction set, and evaluates the best one. That applies only to the code that
/// is inlined into it. The compiler neither reorders nor fuses operations on floats, so all give the same result.
macro_rules! vectorized {
    ($simd:ident => $expression:expr) => {
        fearless_simd::dispatch!(fearless_simd::Level::new(), $simd => $expression)
    };
    ($expression:expr) => {
        fearless_simd::dispatch!(fearless_simd::Level::new(), _ => $expression)
    };
}
pub(crate) use vectorized;
