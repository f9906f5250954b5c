//! Hash map that is optimized for lookups in insertion order.
//!
//! Clients repeat their series in the same order, so the next key is nearly always adjacent in memory. Such a
//! lookup needs no search and causes no cache miss.

use hashbrown::HashTable;

/// Map from 128-bit hashes to values that is fastest when keys are looked up in insertion order.
#[derive(Clone, Debug)]
pub struct InsertionOrderMap<V> {
    /// The keys in insertion order.
    keys: Vec<u128>,
    values: Vec<V>,
    /// The position of each key in `keys`.
    positions: HashTable<u32>,
}

impl<V> Default for InsertionOrderMap<V> {
    fn default() -> Self {
        Self::with_capacity(0)
    }
}

impl<V> InsertionOrderMap<V> {
    /// Creates an empty map with capacity for `keys` keys.
    pub fn with_capacity(keys: usize) -> Self {
        let positions = HashTable::with_capacity(keys);
        Self { keys: Vec::with_capacity(keys), values: Vec::with_capacity(keys), positions }
    }

    /// Creates a map from distinct keys and their values. Returns `None` if their numbers differ.
    pub fn from_columns(keys: Vec<u128>, values: Vec<V>) -> Option<Self> {
        let mut positions = HashTable::with_capacity(keys.len());
        for (position, key) in (0..).zip(&keys) {
            positions.insert_unique(hash(*key), position, |position: &u32| hash(keys[*position as usize]));
        }
        (keys.len() == values.len()).then_some(Self { keys, values, positions })
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether the map has no keys.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The entries in insertion order.
    pub fn iter(&self) -> impl Iterator<Item = (u128, &V)> {
        self.keys.iter().copied().zip(&self.values)
    }

    /// The value of a key.
    pub fn get(&self, key: u128) -> Option<&V> {
        self.position(key).map(|position| &self.values[position])
    }

    /// Looks up a key that is expected at position `next`. If the key is found, `next` is set to the position
    /// after it.
    pub fn get_next(&self, key: u128, next: &mut usize) -> Option<&V> {
        if self.keys.get(*next) != Some(&key) {
            *next = self.position(key)?;
        }
        let value = &self.values[*next];
        *next += 1;
        Some(value)
    }

    /// Finds the key of the value whose `rank` is `wanted`, with a hint as in [`Self::get_next`]. Can miss it unless
    /// ranks ascend in insertion order.
    pub fn find_sorted(&self, wanted: u32, rank: impl Fn(&V) -> u32, next: &mut usize) -> Option<u128> {
        if self.values.get(*next).map(&rank) != Some(wanted) {
            *next = self.values.binary_search_by_key(&wanted, rank).ok()?;
        }
        let key = self.keys[*next];
        *next += 1;
        Some(key)
    }

    /// Sets the value of a key. A new key is appended after all others.
    pub fn insert(&mut self, key: u128, value: V) {
        if let Some(position) = self.position(key) {
            self.values[position] = value;
            return;
        }
        let position = u32::try_from(self.keys.len()).expect("fewer keys than that fit into memory");
        self.keys.push(key);
        self.values.push(value);
        let keys = &self.keys;
        self.positions.insert_unique(hash(key), position, |position| hash(keys[*position as usize]));
    }

    /// Removes the entries whose value does not satisfy `keep`. This costs as much as inserting all remaining
    /// entries.
    pub fn retain(&mut self, keep: impl Fn(&V) -> bool) {
        let kept = self.values.iter().filter(|value| keep(value)).count();
        let before = std::mem::replace(self, Self::with_capacity(kept));
        for (key, value) in before.keys.into_iter().zip(before.values).filter(|(_, value)| keep(value)) {
            self.insert(key, value);
        }
    }

    fn position(&self, key: u128) -> Option<usize> {
        let is_match = |position: &u32| self.keys[*position as usize] == key;
        self.positions.find(hash(key), is_match).map(|position| *position as usize)
    }
}

/// Returns the half of a key that does not determine the shard, because it varies most within a shard.
fn hash(key: u128) -> u64 {
    u64::try_from(key >> 64).expect("64 bits are left")
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        Insert(u128, u8),
        Retain(u8),
    }

    fn key() -> impl Strategy<Value = u128> {
        // Some keys share the half that is used as their hash.
        (0..8_u128, 0..8_u128).prop_map(|(high, low)| high << 64 | low)
    }

    proptest! {
        #[test]
        fn behaves_like_a_hash_map(
            steps in proptest::collection::vec(
                prop_oneof![9 => (key(), any::<u8>()).prop_map(|(k, v)| Step::Insert(k, v)), 1 => any::<u8>().prop_map(Step::Retain)],
                0..200,
            ),
            lookups in proptest::collection::vec(key(), 0..100),
        ) {
            let (mut map, mut model) = (InsertionOrderMap::default(), HashMap::new());
            for step in steps {
                match step {
                    Step::Insert(key, value) => {
                        map.insert(key, value);
                        model.insert(key, value);
                    }
                    Step::Retain(least) => {
                        map.retain(|value| *value >= least);
                        model.retain(|_, value| *value >= least);
                    }
                }
                prop_assert_eq!(map.len(), model.len());
            }
            let mut next = 0;
            for key in lookups.iter().chain(model.keys()) {
                prop_assert_eq!(map.get(*key), model.get(key));
                prop_assert_eq!(map.get_next(*key, &mut next), model.get(key));
            }
        }
    }

    #[test]
    fn keys_are_found_by_ascending_values() {
        let mut map = InsertionOrderMap::default();
        [2, 3, 9].into_iter().for_each(|value| map.insert(u128::from(value) << 70, value));

        let mut next = 0;
        let found = [9, 2, 3, 4, 9, 10].map(|value| map.find_sorted(value, |value| *value, &mut next));
        assert_eq!(found, [Some(9 << 70), Some(2 << 70), Some(3 << 70), None, Some(9 << 70), None]);
    }

    #[test]
    fn next_key_is_at_the_expected_position() {
        let mut map = InsertionOrderMap::with_capacity(3);
        (0..3_u8).for_each(|value| map.insert(u128::from(value) << 70, value));
        let mut next = 0;
        for value in [0, 1, 2, 1, 2] {
            assert_eq!(map.get_next(u128::from(value) << 70, &mut next), Some(&value));
            assert_eq!(next, usize::from(value) + 1);
        }
        assert_eq!((map.get_next(7, &mut next), next), (None, 3), "an unknown key changes nothing");
    }
}
