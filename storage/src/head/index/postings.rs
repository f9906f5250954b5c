//! Posting lists: the series of a shard that have a label pair. Most pairs have few series, or a run of
//! consecutive ordinals (all series of one target), so these cases avoid the cost of a bitmap.

use std::hash::Hasher;

use roaring::RoaringBitmap;

/// Maximum number of ordinals that are stored as a list.
const FEW_MAX: usize = 64;

/// A non-empty set of series ordinals.
#[derive(Debug)]
pub(crate) enum Posting {
    /// Consecutive ordinals from `first` to `last`, both inclusive.
    Run { first: u32, last: u32 },
    /// A short ascending list.
    #[expect(clippy::box_collection, reason = "a pointer is what keeps all postings at 16 bytes")]
    Few(Box<Vec<u32>>),
    /// A bitmap, for all other cases.
    Many(Box<RoaringBitmap>),
}

impl Posting {
    pub(crate) fn of(ordinal: u32) -> Self {
        Self::Run { first: ordinal, last: ordinal }
    }

    /// Adds an ordinal above all others.
    pub(crate) fn push(&mut self, ordinal: u32) {
        match self {
            Self::Run { last, .. } if last.checked_add(1) == Some(ordinal) => *last = ordinal,
            Self::Run { first, last } => {
                let (first, last) = (*first, *last);
                *self = if (last - first) as usize + 2 <= FEW_MAX {
                    Self::Few(Box::new((first..=last).chain([ordinal]).collect()))
                } else {
                    let mut many = RoaringBitmap::new();
                    many.insert_range(first..=last);
                    many.insert(ordinal);
                    Self::Many(Box::new(many))
                };
            }
            Self::Few(few) if few.len() < FEW_MAX => few.push(ordinal),
            Self::Few(few) => {
                let many = few.iter().copied().chain([ordinal]).collect();
                *self = Self::Many(Box::new(many));
            }
            Self::Many(many) => {
                many.insert(ordinal);
            }
        }
    }

    /// Returns the posting without the ordinals in `removed`, or `None` if none are left.
    pub(crate) fn without(self, removed: &RoaringBitmap) -> Option<Self> {
        match self {
            Self::Run { first, last } if removed.range_cardinality(first..=last) == 0 => Some(self),
            Self::Many(mut many) => {
                *many -= removed;
                Self::from_bitmap(*many)
            }
            few => {
                let mut left = few.to_bitmap();
                left -= removed;
                Self::from_bitmap(left)
            }
        }
    }

    /// Converts a bitmap to the smallest representation. Returns `None` if it is empty.
    fn from_bitmap(mut bitmap: RoaringBitmap) -> Option<Self> {
        let (first, last, count) = (bitmap.min()?, bitmap.max()?, bitmap.len());
        Some(if u64::from(last - first) + 1 == count {
            Self::Run { first, last }
        } else if count <= FEW_MAX as u64 {
            Self::Few(Box::new(bitmap.iter().collect()))
        } else {
            bitmap.optimize();
            Self::Many(Box::new(bitmap))
        })
    }

    /// Minimizes the memory use of the posting.
    pub(crate) fn optimize(&mut self) {
        match self {
            Self::Run { .. } => {}
            Self::Few(few) => few.shrink_to_fit(),
            Self::Many(many) => {
                many.optimize();
            }
        }
    }

    /// Adds the ordinals to `set`.
    pub(crate) fn add_to(&self, set: &mut RoaringBitmap) {
        match self {
            Self::Run { first, last } => {
                set.insert_range(*first..=*last);
            }
            Self::Few(few) => set.extend(few.iter().copied()),
            Self::Many(many) => *set |= &**many,
        }
    }

    /// Removes the ordinals from `set`.
    pub(crate) fn remove_from(&self, set: &mut RoaringBitmap) {
        match self {
            Self::Run { first, last } => {
                set.remove_range(*first..=*last);
            }
            Self::Few(few) => {
                for ordinal in &**few {
                    set.remove(*ordinal);
                }
            }
            Self::Many(many) => *set -= &**many,
        }
    }

    /// Adds the ordinals that are in `within` to `set`. `None` stands for all ordinals.
    pub(crate) fn add_within(&self, within: Option<&RoaringBitmap>, set: &mut RoaringBitmap) {
        let Some(within) = within else { return self.add_to(set) };
        match self {
            // Seeking to a range costs as much as several lookups.
            Self::Run { first, last } if last - first < 8 => {
                (*first..=*last).filter(|ordinal| within.contains(*ordinal)).for_each(|ordinal| {
                    set.insert(ordinal);
                });
            }
            Self::Run { first, last } => set.extend(within.range(*first..=*last)),
            Self::Few(few) => set.extend(few.iter().copied().filter(|ordinal| within.contains(*ordinal))),
            Self::Many(many) if set.is_empty() => *set = within & &**many,
            Self::Many(many) => *set |= within & &**many,
        }
    }

    /// Whether any of the ordinals is in `set`.
    pub(crate) fn touches(&self, set: &RoaringBitmap) -> bool {
        match self {
            Self::Run { first, last } => set.range_cardinality(*first..=*last) > 0,
            Self::Few(few) => few.iter().any(|ordinal| set.contains(*ordinal)),
            Self::Many(many) => !many.is_disjoint(set),
        }
    }

    /// The number of ordinals that are in `set`.
    pub(crate) fn count_in(&self, set: &RoaringBitmap) -> u64 {
        match self {
            Self::Run { first, last } => set.range_cardinality(*first..=*last),
            Self::Few(few) => few.iter().filter(|ordinal| set.contains(**ordinal)).count() as u64,
            Self::Many(many) => many.intersection_len(set),
        }
    }

    pub(crate) fn to_bitmap(&self) -> RoaringBitmap {
        let mut set = RoaringBitmap::new();
        self.add_to(&mut set);
        set
    }

    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Run { first, last } => u64::from(last - first) + 1,
            Self::Few(few) => few.len() as u64,
            Self::Many(many) => many.len(),
        }
    }

    /// Approximate heap size in bytes.
    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Run { .. } => 0,
            Self::Few(few) => size_of::<Vec<u32>>() + few.capacity() * size_of::<u32>(),
            Self::Many(many) => size_of::<RoaringBitmap>() + many.serialized_size() + 48,
        }
    }
}

/// Hasher for pair IDs. They are small and dense, so one multiplication spreads them.
#[derive(Debug, Default)]
pub(crate) struct PairHasher(u64);

impl Hasher for PairHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        }
    }

    fn write_u32(&mut self, pair: u32) {
        self.0 = u64::from(pair).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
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
            steps in proptest::collection::vec(prop_oneof![4 => Just(1_u32), 1 => 2..50_u32], 1..300),
            removed in proptest::collection::btree_set(0..2000_u32, 0..300),
            from in 0..2000_u32, other in proptest::collection::btree_set(0..2000_u32, 0..100),
        ) {
            let ordinals: Vec<u32> =
                steps.iter().scan(0, |at, step| { *at += step; Some(*at) }).collect();
            let mut posting = Posting::of(ordinals[0]);
            for ordinal in &ordinals[1..] {
                posting.push(*ordinal);
            }
            let mut want: RoaringBitmap = ordinals.iter().copied().collect();
            let other: RoaringBitmap = other.into_iter().chain(from..from + 40).collect();
            let check = |posting: &Posting, want: &RoaringBitmap| {
                assert_eq!(posting.to_bitmap(), *want);
                assert_eq!(posting.len(), want.len());
                assert_eq!(posting.touches(&other), !want.is_disjoint(&other));
                assert_eq!(posting.count_in(&other), want.intersection_len(&other));
                let mut set = other.clone();
                posting.remove_from(&mut set);
                assert_eq!(set, &other - want);
                let mut set = RoaringBitmap::new();
                posting.add_within(Some(&other), &mut set);
                assert_eq!(set, &other & want);
            };
            check(&posting, &want);
            let removed: RoaringBitmap = removed.into_iter().collect();
            want -= &removed;
            let Some(mut left) = posting.without(&removed) else {
                prop_assert!(want.is_empty());
                return Ok(());
            };
            check(&left, &want);
            for ordinal in 20_000..20_003 {
                left.push(ordinal);
                want.insert(ordinal);
            }
            left.optimize();
            check(&left, &want);
        }
    }
}
