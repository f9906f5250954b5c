//! The retraction marker, with which a recomputed series replaces a sample by a smaller one.
//!
//! The marker wins every conflict, and the new value is stored one millisecond earlier. Storage, repair and replication
//! treat it as a sample. Readers remove it once they have merged the replicas.

/// The bits of the NaN that hides the sample of its timestamp.
pub const RETRACTION_BITS: u64 = 0x7fff_ffff_ffff_fff2;

/// Whether `value` is the retraction marker and not just any NaN.
#[inline]
pub fn is_retraction(value: f64) -> bool {
    value.to_bits() == RETRACTION_BITS
}
