//! The end of a downsampled chunk of version 2: where its gaps are, how many samples they omit, and their sketches.
//!
//! | field | bytes | content |
//! |---|---|---|
//! | distances | column | for each gap: the number of values since the previous one |
//! | counts | column | for each gap: the number of omitted samples |
//! | sketches | rest | nothing, or for each gap: its number of buckets (varint; 0 if it has no sketch), and these |
//!
//! A bucket is a zigzag varint: twice its distance from the previous bucket, plus 1 if a count (varint) follows. The
//! count is 1 otherwise. The first bucket of a sketch is relative to the first of the previous sketch.

use saturn_model::Sketch;
use saturn_model::varint::{put_varint, put_zigzag};

use super::values::{decode_values, encode_values};
use super::{Effort, Scratch};
use crate::wire::Reader;

/// Appends a chunk of values with its length. An empty column has no chunk.
pub(super) fn put_column(values: &[f64], effort: Effort, scratch: &mut Scratch, out: &mut Vec<u8>) {
    let mut bytes = Vec::new();
    if !values.is_empty() {
        encode_values(values, effort, scratch, &mut bytes);
    }
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(&bytes);
}

/// Decodes the bytes of a column.
pub(super) fn decode_column(bytes: &[u8], scratch: &mut Scratch) -> Option<Vec<f64>> {
    let mut values = Vec::new();
    if !bytes.is_empty() {
        decode_values(bytes, scratch, &mut values)?;
    }
    Some(values)
}

/// Appends the positions and sizes of the gaps. `omitted` has an entry for each value.
pub(super) fn put_counts(omitted: &[u32], effort: Effort, scratch: &mut Scratch, out: &mut Vec<u8>) {
    let mut distances = Vec::new();
    let mut counts = Vec::new();
    let mut previous = 0;
    for (position, count) in (1_u32..).zip(omitted).filter(|(_, count)| **count > 0) {
        distances.push(f64::from(position - previous));
        counts.push(f64::from(*count));
        previous = position;
    }

    put_column(&distances, effort, scratch, out);
    put_column(&counts, effort, scratch, out);
}

/// Sets the entries of `omitted` that follow a gap. It has a zero for each value.
pub(super) fn read_counts(reader: &mut Reader<'_>, scratch: &mut Scratch, omitted: &mut [u32]) -> Option<()> {
    let distances = decode_column(reader.bytes()?, scratch)?;
    let counts = decode_column(reader.bytes()?, scratch)?;
    if distances.len() != counts.len() {
        return None;
    }

    let mut position = 0;
    for (distance, count) in distances.into_iter().zip(counts) {
        position += positive_integer(distance)? as usize;
        *omitted.get_mut(position - 1)? = positive_integer(count)?;
    }
    Some(())
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the result is checked")]
fn positive_integer(value: f64) -> Option<u32> {
    Some(value as u32).filter(|integer| *integer > 0 && f64::from(*integer) == value)
}

/// Appends the sketches of the gaps. `sketches` is empty, or parallel to `omitted`.
pub(super) fn put_sketches(omitted: &[u32], sketches: &[Sketch], out: &mut Vec<u8>) {
    if sketches.iter().all(Sketch::is_empty) {
        return;
    }

    let mut first = 0;
    for (sketch, _) in sketches.iter().zip(omitted).filter(|(_, count)| **count > 0) {
        put_varint(out, sketch.entries().len() as u64);

        let mut previous = first;
        for (at, (value, count)) in sketch.entries().iter().enumerate() {
            let bucket = i64::from(Sketch::bucket_of(*value));
            put_zigzag(out, 2 * (bucket - previous) + i64::from(*count > 1));
            if *count > 1 {
                put_varint(out, u64::from(*count));
            }

            previous = bucket;
            if at == 0 {
                first = bucket;
            }
        }
    }
}

/// Reads a sketch for each entry of `omitted`. `bounds` gives the lowest and the highest value that the gap before an entry
/// can have, or NaN. Keeping the values within them makes a constant series exact.
pub(super) fn read_sketches(
    reader: &mut Reader<'_>,
    omitted: &[u32],
    mut bounds: impl FnMut(usize) -> (f64, f64),
) -> Option<Vec<Sketch>> {
    let mut sketches = vec![Sketch::default(); omitted.len()];
    let mut first = 0;
    for (at, count) in omitted.iter().enumerate().filter(|(_, count)| **count > 0) {
        let (min, max) = bounds(at);
        let mut entries = Vec::new();
        let mut bucket: i32 = first;
        for _ in 0..reader.count()? {
            let code = i32::try_from(reader.zigzag()?).ok()?;
            bucket = bucket.checked_add(code >> 1)?;
            let count = if code & 1 == 0 { 1 } else { u32::try_from(reader.varint()?).ok()? };
            if entries.is_empty() {
                first = bucket;
            }

            let value = Sketch::value_of(bucket);
            entries.push((if value.is_nan() { value } else { value.max(min).min(max) }, count));
        }

        sketches[at] = entries.into_iter().collect();
        if !sketches[at].is_empty() && sketches[at].count() != u64::from(*count) {
            return None;
        }
    }
    reader.is_empty().then_some(sketches)
}
