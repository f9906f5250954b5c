//! The compact columns of an append batch: series references and values.

use bytes::Bytes;
use saturn_model::WireError;
use saturn_model::varint::{put_varint, take_varint, unzigzag, zigzag};

/// The tag of a value is the index of the factor that makes it an integer.
const FACTORS: [f64; 3] = [1.0, 1e2, 1e6];
const TAG_BITS: u32 = 2;
/// The tag that is followed by the value's bits.
const RAW: u8 = 3;
/// The varint of a larger integer would be no shorter than the bits.
const INTEGER_MAX: u64 = 1 << 53;

/// Encodes one varint for each series: 0 if it has no reference, or else 1 plus the zigzag difference to the previous
/// reference.
pub fn references_to_bytes(references: &[Option<u32>]) -> Bytes {
    let mut bytes = Vec::with_capacity(references.len() + 8);
    let mut previous = 0;
    for reference in references {
        let Some(reference) = reference.map(i64::from) else {
            bytes.push(0);
            continue;
        };
        put_varint(&mut bytes, zigzag(reference - previous) + 1);
        previous = reference;
    }
    bytes.into()
}

/// Inverse of [`references_to_bytes`].
pub fn references_from_bytes(bytes: &[u8]) -> Result<Vec<Option<u32>>, WireError> {
    let mut references = Vec::with_capacity(bytes.len());
    let mut previous = 0;
    let mut at = 0;
    while at < bytes.len() {
        let malformed = WireError::Malformed { what: "invalid series reference", at };
        let Some(number) = take_varint(bytes, &mut at) else { return Err(malformed) };
        let Some(difference) = number.checked_sub(1).map(unzigzag) else {
            references.push(None);
            continue;
        };

        previous = u32::try_from(difference.saturating_add(previous.into())).map_err(|_| malformed)?;
        references.push(Some(previous));
    }
    Ok(references)
}

/// Encodes values without loss. Those with few decimal digits take a varint, and the others nine bytes.
pub fn pack_values(values: &[f64]) -> Bytes {
    let mut bytes = Vec::with_capacity(values.len() * 5);
    for value in values {
        match as_tagged_integer(*value) {
            Some(tagged) => put_varint(&mut bytes, tagged),
            None => {
                bytes.push(RAW);
                bytes.extend_from_slice(&value.to_le_bytes());
            }
        }
    }
    bytes.into()
}

fn as_tagged_integer(value: f64) -> Option<u64> {
    (0..).zip(FACTORS).find_map(|(tag, factor)| {
        let integer = (value * factor + 0.5_f64.copysign(value)) as i64;
        let is_exact = (integer as f64 / factor).to_bits() == value.to_bits();
        (is_exact && integer.unsigned_abs() < INTEGER_MAX).then(|| zigzag(integer) << TAG_BITS | tag)
    })
}

/// Inverse of [`pack_values`].
pub fn unpack_values(bytes: &[u8]) -> Result<Vec<f64>, WireError> {
    let mut values = Vec::with_capacity(bytes.len() / 2);
    let mut at = 0;
    while at < bytes.len() {
        let malformed = |at| WireError::Malformed { what: "truncated value", at };
        let tagged = take_varint(bytes, &mut at).ok_or_else(|| malformed(at))?;
        if let Some(factor) = FACTORS.get((tagged % (1 << TAG_BITS)) as usize) {
            values.push(unzigzag(tagged >> TAG_BITS) as f64 / factor);
            continue;
        }

        let bits = bytes[at..].first_chunk().ok_or_else(|| malformed(at))?;
        values.push(f64::from_le_bytes(*bits));
        at += bits.len();
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use saturn_model::STALE_NAN_BITS;

    use super::*;

    fn value() -> impl Strategy<Value = f64> {
        let special = [-0.0, f64::INFINITY, f64::from_bits(STALE_NAN_BITS), 9e15, -9.1e15, 2e19, 5e-324];
        prop_oneof![
            any::<u64>().prop_map(f64::from_bits),
            (any::<i64>(), 0..64, 0..9)
                .prop_map(|(n, shift, digits)| (n >> shift) as f64 / 10_f64.powi(digits)),
            proptest::sample::select(special.to_vec()),
        ]
    }

    proptest! {
        #[test]
        fn values_keep_their_bits(values in proptest::collection::vec(value(), 0..50)) {
            let unpacked = unpack_values(&pack_values(&values)).expect("valid");
            prop_assert!(unpacked.iter().map(|value| value.to_bits()).eq(values.iter().map(|value| value.to_bits())));
        }

        #[test]
        fn references_are_restored(references in any::<Vec<Option<u32>>>()) {
            prop_assert_eq!(references_from_bytes(&references_to_bytes(&references)).expect("valid"), references);
        }
    }

    #[test]
    fn the_format_is_fixed() {
        assert_eq!(pack_values(&[0.0, -1.0, 0.07, 0.000_002])[..], [0, 4, 57, 18]);
        assert_eq!(pack_values(&[-0.0])[..], [3, 0, 0, 0, 0, 0, 0, 0, 0x80]);
        assert_eq!(references_to_bytes(&[Some(5), None, Some(6), Some(4)])[..], [11, 0, 3, 4]);
    }

    #[test]
    fn invalid_columns_are_rejected() {
        assert!(unpack_values(&[RAW, 0, 0]).is_err());
        assert!(unpack_values(&[0x80]).is_err());
        assert!(references_from_bytes(&[2]).is_err(), "below zero");
        assert!(references_from_bytes(&[0xff; 9]).is_err());
    }
}
