//! Posting lists: the series that have a label pair. Most pairs have few series, or consecutive ones, so these cases
//! avoid the cost of a bitmap.

use roaring::RoaringBitmap;
use saturn_model::varint::put_varint;

use crate::wire::{Reader, put_bitmap};

/// Maximum number of series that are stored as a list.
const FEW_MAX: usize = 64;

/// A set of slots or ordinals.
#[derive(Debug, Default)]
pub(crate) enum Posting {
    #[default]
    Empty,
    /// Consecutive numbers from `first` to `last`, both inclusive.
    Run { first: u32, last: u32 },
    /// A short ascending list.
    #[expect(clippy::box_collection, reason = "a pointer is what keeps all postings at 16 bytes")]
    Few(Box<Vec<u32>>),
    /// A bitmap, for all other cases.
    Many(Box<RoaringBitmap>),
}

impl Posting {
    /// Adds a number that the posting does not have.
    pub(crate) fn insert(&mut self, new: u32) {
        match self {
            Self::Empty => *self = Self::Run { first: new, last: new },
            Self::Run { last, .. } if last.checked_add(1) == Some(new) => *last = new,
            Self::Run { first, last } if ((*last - *first) as usize) < FEW_MAX - 1 => {
                *self = Self::Few(Box::new((*first..=*last).collect()));
                self.insert(new);
            }
            Self::Few(few) if few.len() < FEW_MAX => few.insert(few.partition_point(|old| *old < new), new),
            Self::Many(many) => {
                if many.try_push(new).is_err() {
                    many.insert(new);
                }
            }
            Self::Run { .. } | Self::Few(_) => {
                *self = Self::Many(Box::new(self.to_bitmap()));
                self.insert(new);
            }
        }
    }

    pub(crate) fn remove(&mut self, removed: &RoaringBitmap) {
        if !self.touches(removed) {
            return;
        }
        let mut left = match std::mem::take(self) {
            Self::Many(many) => *many,
            few => few.to_bitmap(),
        };
        left -= removed;
        *self = Self::from_bitmap(left);
    }

    /// Converts a bitmap to the smallest representation.
    pub(crate) fn from_bitmap(bitmap: RoaringBitmap) -> Self {
        let Some((first, last)) = bitmap.min().zip(bitmap.max()) else { return Self::Empty };
        if u64::from(last - first) + 1 == bitmap.len() {
            Self::Run { first, last }
        } else if bitmap.len() <= FEW_MAX as u64 {
            Self::Few(Box::new(bitmap.iter().collect()))
        } else {
            Self::Many(Box::new(bitmap))
        }
    }

    /// The numbers in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = u32> {
        let mut run = None;
        let mut few = &[][..];
        let mut many = None;
        match self {
            Self::Empty => {}
            Self::Run { first, last } => run = Some(*first..=*last),
            Self::Few(list) => few = list,
            Self::Many(bitmap) => many = Some(bitmap.iter()),
        }
        run.into_iter().flatten().chain(few.iter().copied()).chain(many.into_iter().flatten())
    }

    pub(crate) fn first(&self) -> Option<u32> {
        match self {
            Self::Many(many) => many.min(),
            _ => self.iter().next(),
        }
    }

    pub(crate) fn contains(&self, number: u32) -> bool {
        match self {
            Self::Empty => false,
            Self::Run { first, last } => (*first..=*last).contains(&number),
            Self::Few(few) => few.binary_search(&number).is_ok(),
            Self::Many(many) => many.contains(number),
        }
    }

    /// Adds the numbers to `set`.
    pub(crate) fn add_to(&self, set: &mut RoaringBitmap) {
        match self {
            Self::Empty => {}
            Self::Run { first, last } => _ = set.insert_range(*first..=*last),
            Self::Few(few) => set.extend(few.iter()),
            Self::Many(many) => *set |= &**many,
        }
    }

    /// Keeps the numbers of `set` that the posting has, or those that it lacks if `wanted` is false.
    pub(crate) fn retain_in(&self, set: &mut RoaringBitmap, wanted: bool) {
        match self {
            Self::Many(many) if wanted => *set &= &**many,
            Self::Many(many) => *set -= &**many,
            _ if set.len() <= self.len() => set.retain(|number| self.contains(number) == wanted),
            _ if wanted => *set = self.iter().filter(|number| set.contains(*number)).collect(),
            _ => self.iter().for_each(|number| _ = set.remove(number)),
        }
    }

    /// Whether any of the numbers is in `set`.
    pub(crate) fn touches(&self, set: &RoaringBitmap) -> bool {
        match self {
            Self::Run { first, last } => set.range_cardinality(*first..=*last) > 0,
            Self::Many(many) => !many.is_disjoint(set),
            _ => self.iter().any(|number| set.contains(number)),
        }
    }

    /// How many of the numbers are in `set`.
    pub(crate) fn count_in(&self, set: &RoaringBitmap) -> u64 {
        match self {
            Self::Run { first, last } => set.range_cardinality(*first..=*last),
            Self::Many(many) => many.intersection_len(set),
            _ => self.iter().filter(|number| set.contains(*number)).count() as u64,
        }
    }

    /// Has no run containers, which are slow to combine.
    pub(crate) fn to_bitmap(&self) -> RoaringBitmap {
        let mut set = RoaringBitmap::new();
        self.add_to(&mut set);
        set.remove_run_compression();
        set
    }

    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Empty)
    }

    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Empty => 0,
            Self::Run { first, last } => u64::from(last - first) + 1,
            Self::Few(few) => few.len() as u64,
            Self::Many(many) => many.len(),
        }
    }

    /// Approximate heap size in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Empty | Self::Run { .. } => 0,
            Self::Few(few) => size_of::<Vec<u32>>() + few.capacity() * size_of::<u32>(),
            Self::Many(many) => size_of::<RoaringBitmap>() + many.serialized_size() + 48,
        }
    }

    /// Appends the form in checkpoints: the number of the variant, and its content.
    pub(crate) fn save(&self, out: &mut Vec<u8>) {
        match self {
            Self::Empty => out.push(0),
            Self::Run { first, last } => {
                out.push(1);
                put_varint(out, (*first).into());
                put_varint(out, (last - first).into());
            }
            Self::Few(few) => {
                out.push(2);
                put_varint(out, few.len() as u64);
                few.iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
            }
            Self::Many(many) => {
                out.push(3);
                put_bitmap(out, many);
            }
        }
    }

    /// Reads the output of [`Posting::save`].
    pub(crate) fn load(reader: &mut Reader<'_>) -> Option<Self> {
        Some(match reader.u8()? {
            0 => Self::Empty,
            1 => {
                let first: u32 = reader.number()?;
                Self::Run { first, last: first.checked_add(reader.number()?)? }
            }
            2 => Self::Few(Box::new(reader.array_of(u32::from_le_bytes)?)),
            3 => Self::Many(Box::new(reader.bitmap()?)),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_posting_is_two_words() {
        assert_eq!(size_of::<Posting>(), 16);
    }

    proptest! {
        #[test]
        fn a_posting_is_a_set(
            steps in proptest::collection::vec(prop_oneof![9 => Just(1_u32), 1 => 2..50_u32], 0..300),
            removed in proptest::collection::btree_set(0..2000_u32, 0..300),
            from in 0..2000_u32, other in proptest::collection::btree_set(0..2000_u32, 0..100),
        ) {
            let mut want: RoaringBitmap = steps.iter().scan(0, |at, step| { *at += step; Some(*at) }).collect();
            let mut posting = Posting::default();
            want.iter().for_each(|number| posting.insert(number));
            let other: RoaringBitmap = other.into_iter().chain(from..from + 40).collect();
            let check = |posting: &Posting, want: &RoaringBitmap| {
                let mut saved = Vec::new();
                posting.save(&mut saved);
                let posting = Posting::load(&mut Reader::new(&saved)).expect("valid");

                assert!(posting.iter().eq(want));
                assert_eq!((posting.len(), posting.is_empty()), (want.len(), want.is_empty()));
                assert_eq!(posting.touches(&other), !want.is_disjoint(&other));
                assert_eq!(posting.count_in(&other), want.intersection_len(&other));
                for (wanted, expected) in [(true, &other & want), (false, &other - want)] {
                    let mut set = other.clone();
                    posting.retain_in(&mut set, wanted);
                    assert_eq!(set, expected);
                }
            };
            check(&posting, &want);

            let removed: RoaringBitmap = removed.into_iter().collect();
            want -= &removed;
            posting.remove(&removed);
            check(&posting, &want);

            for number in removed.iter().rev().step_by(3) {
                posting.insert(number);
                want.insert(number);
            }
            check(&posting, &want);
        }
    }
}
