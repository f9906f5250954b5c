//! A cache with a size limit in bytes and second-chance eviction.

use std::borrow::Borrow;
use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

/// Key-value cache with a size limit in bytes. An entry that was used since its last turn for eviction gets a
/// second chance.
#[derive(Debug)]
pub struct BoundedCache<K, V> {
    entries: HashMap<K, Entry<V>>,
    /// The eviction queue. It contains every key once.
    order: VecDeque<K>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
struct Entry<V> {
    value: V,
    bytes: usize,
    used: bool,
}

impl<K: Clone + Eq + Hash, V> BoundedCache<K, V> {
    /// Creates a cache that holds at most `bytes_max` bytes of values.
    pub fn new(bytes_max: usize) -> Self {
        Self { entries: HashMap::new(), order: VecDeque::new(), bytes: 0, bytes_max }
    }

    /// Returns the cached value and marks it as used.
    pub fn get<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let entry = self.entries.get_mut(key)?;
        entry.used = true;
        Some(&entry.value)
    }

    /// Whether the cache accepts a value of this size. A value above a quarter of the capacity would evict
    /// too many others.
    pub fn accepts(&self, bytes: usize) -> bool {
        bytes <= self.bytes_max / 4
    }

    /// Inserts a value with an approximate size of `bytes`, unless it is too large for the cache.
    pub fn insert(&mut self, key: K, value: V, bytes: usize) {
        if !self.accepts(bytes) {
            return;
        }
        self.bytes += bytes;
        match self.entries.get_mut(&key) {
            Some(entry) => {
                self.bytes -= entry.bytes;
                *entry = Entry { value, bytes, used: true };
            }
            None => {
                self.order.push_back(key.clone());
                self.entries.insert(key, Entry { value, bytes, used: false });
            }
        }
        while self.bytes > self.bytes_max {
            let Some(key) = self.order.pop_front() else {
                return;
            };
            let Some(entry) = self.entries.get_mut(&key) else {
                continue;
            };
            if std::mem::take(&mut entry.used) {
                self.order.push_back(key);
            } else {
                self.bytes -= entry.bytes;
                self.entries.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_is_bounded_and_keeps_used_entries() {
        let mut cache = BoundedCache::new(100);
        for i in 0..1000_u32 {
            cache.insert(i, i, 10);
            assert!(cache.bytes <= 100 && cache.entries.len() == cache.order.len());
            assert_eq!(cache.get(&0), Some(&0));
        }
        assert!(cache.entries.len() <= 10);
        cache.insert(0, 7, 20);
        assert_eq!(cache.get(&0), Some(&7));
        cache.insert(5000, 1, 26);
        assert_eq!(cache.get(&5000), None, "larger than a quarter");
        let counted: usize = cache.entries.values().map(|entry| entry.bytes).sum();
        assert_eq!(counted, cache.bytes);
    }
}
