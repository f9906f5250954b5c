//! The state that a service holds in memory as the leader of shards.

use std::collections::HashMap;
use std::convert::Infallible;
use std::hash::Hash;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use parking_lot::Mutex;
use saturn_model::{Fingerprint, ShardId, TenantId};
use tokio::sync::OwnedMutexGuard;

use crate::metadata::raft::Leadership;

/// Identifies a value within a shard.
pub trait LeaderKey: Clone + Eq + Hash + Send + Sync + 'static {
    /// Whether the value may have data of this tenant.
    fn concerns(&self, tenant: &TenantId) -> bool;
}

/// One value for all tenants of a shard.
impl LeaderKey for () {
    fn concerns(&self, _: &TenantId) -> bool {
        true
    }
}

impl LeaderKey for TenantId {
    fn concerns(&self, tenant: &TenantId) -> bool {
        self == tenant
    }
}

impl LeaderKey for (TenantId, Fingerprint) {
    fn concerns(&self, tenant: &TenantId) -> bool {
        self.0 == *tenant
    }
}

/// Values that are loaded on first use, and locked during each. A value is dropped after a failed or cancelled update, at
/// the end of its [`Leadership`], and when its tenant is deleted. Clones share the values.
pub struct LeaderMap<K, T>(Arc<Mutex<Slots<K, T>>>);

type Slots<K, T> = HashMap<(ShardId, K), Slot<T>>;

struct Slot<T> {
    /// Also excludes the updates of an earlier leadership that are still running.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// The leadership in which the value is valid, if it is.
    leadership: Option<Leadership>,
    /// `None` while a [`Locked`] has the value.
    value: Option<T>,
}

impl<T> Slot<T> {
    fn is_unused(&self) -> bool {
        self.value.is_none() && Arc::strong_count(&self.turn) == 1
    }
}

impl<K, T> Clone for LeaderMap<K, T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K: LeaderKey, T> LeaderMap<K, T> {
    pub(super) fn new() -> Self {
        Self(Arc::default())
    }

    /// Locks a value. Runs `load` only if there is none from this leadership.
    ///
    /// # Errors
    ///
    /// Those of `load`.
    pub async fn lock<E>(
        &self,
        leadership: Leadership,
        key: K,
        load: impl Future<Output = Result<T, E>>,
    ) -> Result<Locked<'_, K, T>, E> {
        let key = (leadership.shard, key);
        let empty = || Slot { turn: Arc::default(), leadership: None, value: None };
        let turn = Arc::clone(&self.0.lock().entry(key.clone()).or_insert_with(empty).turn);
        let turn = turn.lock_owned().await;

        let value = self.0.lock().get_mut(&key).and_then(|slot| {
            let previous = slot.leadership.replace(leadership);
            slot.value.take().filter(|_| previous == Some(leadership))
        });
        let mut locked = Locked { map: self, key, value, turn: Some(turn), is_kept: false };
        if locked.value.is_none() {
            locked.value = Some(load.await?);
        }
        Ok(locked)
    }

    /// Locks a value that `create` can make without reading anything.
    pub async fn lock_or_create(
        &self,
        leadership: Leadership,
        key: K,
        create: impl FnOnce() -> T,
    ) -> Locked<'_, K, T> {
        let Ok(locked) = self.lock(leadership, key, async { Ok::<_, Infallible>(create()) }).await;
        locked
    }

    /// Locks a value, if it is loaded.
    pub async fn lock_loaded(&self, leadership: Leadership, key: K) -> Option<Locked<'_, K, T>> {
        let key = (leadership.shard, key);
        let turn = Arc::clone(&self.0.lock().get(&key)?.turn);
        self.take_loaded(leadership, key, turn.lock_owned().await)
    }

    /// Calls `update` with a value, if it is loaded and not locked.
    pub fn try_update<R>(
        &self,
        leadership: Leadership,
        key: K,
        update: impl FnOnce(&mut T) -> R,
    ) -> Option<R> {
        let key = (leadership.shard, key);
        let turn = Arc::clone(&self.0.lock().get(&key)?.turn).try_lock_owned().ok()?;
        let mut locked = self.take_loaded(leadership, key, turn)?;

        let result = update(&mut locked);
        locked.keep();
        Some(result)
    }

    fn take_loaded(
        &self,
        leadership: Leadership,
        key: (ShardId, K),
        turn: OwnedMutexGuard<()>,
    ) -> Option<Locked<'_, K, T>> {
        let value =
            self.0.lock().get_mut(&key).filter(|slot| slot.leadership == Some(leadership))?.value.take()?;
        Some(Locked { map: self, key, value: Some(value), turn: Some(turn), is_kept: false })
    }

    /// The keys of the values that are loaded or locked.
    pub fn keys(&self) -> Vec<(Leadership, K)> {
        self.0.lock().iter().filter_map(|((_, key), slot)| Some((slot.leadership?, key.clone()))).collect()
    }

    /// Drops the values for which `is_needed` returns false.
    pub async fn retain(&self, is_needed: impl Fn(&mut T) -> bool) {
        for (leadership, key) in self.keys() {
            if let Some(mut locked) = self.lock_loaded(leadership, key).await
                && is_needed(&mut locked)
            {
                locked.keep();
            }
        }
    }

    /// Drops values. Those that are locked are dropped when they are unlocked.
    pub fn invalidate(&self, is_invalid: impl Fn(Leadership, &K) -> bool) {
        // Freeing large values takes long, so that happens after the map is unlocked.
        let mut dropped = Vec::new();
        self.0.lock().retain(|(_, key), slot| {
            if slot.leadership.take_if(|leadership| is_invalid(*leadership, key)).is_some() {
                dropped.push(slot.value.take());
            }
            !slot.is_unused()
        });
    }
}

/// A [`LeaderMap`] of any type.
pub(super) trait LeaderState: Send + Sync {
    fn drop_tenant(&self, tenant: &TenantId);
    fn drop_ended(&self, is_current: &dyn Fn(Leadership) -> bool);
}

impl<K: LeaderKey, T: Send> LeaderState for LeaderMap<K, T> {
    fn drop_tenant(&self, tenant: &TenantId) {
        self.invalidate(|_, key| key.concerns(tenant));
    }

    fn drop_ended(&self, is_current: &dyn Fn(Leadership) -> bool) {
        self.invalidate(|leadership, _| !is_current(leadership));
    }
}

/// Exclusive access to a value. Without a call of [`Locked::keep`], the value is dropped, because it may differ from what is
/// stored.
pub struct Locked<'a, K: LeaderKey, T> {
    map: &'a LeaderMap<K, T>,
    key: (ShardId, K),
    value: Option<T>,
    turn: Option<OwnedMutexGuard<()>>,
    is_kept: bool,
}

impl<K: LeaderKey, T> Locked<'_, K, T> {
    /// Unlocks the value, and keeps it for the next use.
    pub fn keep(mut self) {
        self.is_kept = true;
    }
}

impl<K: LeaderKey, T> Drop for Locked<'_, K, T> {
    fn drop(&mut self) {
        let mut slots = self.map.0.lock();
        let Some(slot) = slots.get_mut(&self.key) else { return };
        if self.is_kept && slot.leadership.is_some() {
            slot.value = self.value.take();
        }

        self.turn = None;
        if slot.is_unused() {
            slots.remove(&self.key);
        }
    }
}

impl<K: LeaderKey, T> Deref for Locked<'_, K, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("a locked value is loaded")
    }
}

impl<K: LeaderKey, T> DerefMut for Locked<'_, K, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("a locked value is loaded")
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const FIRST: Leadership = Leadership { shard: ShardId(0), term: 1, restores: 0 };
    const RESTORED: Leadership = Leadership { restores: 1, ..FIRST };

    fn tenant(name: &str) -> TenantId {
        TenantId::new(name).unwrap()
    }

    /// Returns how often the value has been used since it was loaded.
    async fn count(map: &LeaderMap<TenantId, u32>, leadership: Leadership, name: &str) -> u32 {
        let mut uses = map.lock_or_create(leadership, tenant(name), || 0).await;
        *uses += 1;
        let count = *uses;
        uses.keep();
        count
    }

    #[tokio::test]
    async fn a_new_term_or_a_restore_loads_the_value_again() {
        let map = LeaderMap::new();
        for leadership in [FIRST, RESTORED, Leadership { term: 2, ..RESTORED }] {
            assert_eq!(map.try_update(leadership, tenant("a"), |uses| *uses), None);
            assert_eq!(count(&map, leadership, "a").await, 1);
            assert_eq!(count(&map, leadership, "a").await, 2);
        }

        map.drop_ended(&|_| false);
        assert!(map.0.lock().is_empty());
    }

    #[tokio::test]
    async fn failed_and_cancelled_updates_leave_nothing() {
        let map = LeaderMap::new();
        count(&map, FIRST, "a").await;
        let cancelled = async {
            let locked = map.lock_or_create(FIRST, tenant("a"), || 0).await;
            std::future::pending::<()>().await;
            locked.keep();
        };

        assert!(cancelled.now_or_never().is_none());
        assert!(map.lock(FIRST, tenant("b"), async { Err(()) }).await.is_err());
        assert!(map.0.lock().is_empty());
    }

    #[tokio::test]
    async fn a_deletion_also_drops_a_value_that_is_in_use() {
        let map = LeaderMap::new();
        count(&map, FIRST, "other").await;
        let locked = map.lock_or_create(FIRST, tenant("a"), || 7).await;

        map.drop_tenant(&tenant("a"));
        assert!(count(&map, RESTORED, "a").now_or_never().is_none(), "it is still locked");
        locked.keep();

        assert_eq!(count(&map, FIRST, "a").await, 1);
        assert_eq!(count(&map, FIRST, "other").await, 2);
    }
}
