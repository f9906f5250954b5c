//! The shared handle to the placement that this node acts on.
//!
//! Readers get a consistent snapshot. Changes only move a shard's epoch forward, and are durable before they
//! become visible: a node that acted under an epoch and then forgot it would break the fence. Changes that
//! arrive while another one is being stored are then stored together, because each write contains the whole
//! placement. This module makes no ownership decisions.

use std::any::Any;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use saturn_model::ShardId;
use saturn_ring::{
    ApiKeys, Epoch, NodeId, Placement, PlacementError, PlacementMember, SettingsLog, ShardRecord,
    TenantConfigs,
};

use crate::read_roles::ReadRoles;

/// Error from storing a placement.
pub type PersistError = Box<dyn Error + Send + Sync>;

type PersistFn = Box<dyn Fn(&Placement) -> Result<PersistGuard, PersistError> + Send + Sync>;

/// A guard to hold until a stored placement is in force.
pub type PersistGuard = Option<Box<dyn Any + Send>>;

/// The current placement, shared by all parts of this node.
#[derive(derive_more::Debug)]
#[debug("PlacementHandle({:?})", self.load().version)]
pub struct PlacementHandle {
    current: RwLock<Arc<Placement>>,
    /// The last result of [`Self::read_roles`].
    read_roles: RwLock<Option<Arc<ReadRoles>>>,
    /// Held while changes are stored, so that they happen one after another.
    persist: Mutex<PersistFn>,
    /// Valid records that wait for `persist`: the task that gets it next stores them all.
    waiting: Mutex<Vec<(ShardId, ShardRecord)>>,
    /// When `persist` last returned. `None` while it runs.
    idle_since: Mutex<Option<Instant>>,
}

/// The members, the tenant settings and the API keys, with their version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberList {
    /// Number of slots that each shard should have.
    pub replication_factor: u8,
    /// Grows with every change.
    pub version: u64,
    /// The members, sorted by id.
    pub members: Vec<PlacementMember>,
    /// The tenant settings.
    pub tenants: Arc<TenantConfigs>,
    /// The API keys.
    pub keys: Arc<ApiKeys>,
    /// The tenants and keys that recent versions changed.
    pub settings_log: SettingsLog,
}

/// The result of offering a record or placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adoption {
    /// The newer version is now in force.
    Adopted,
    /// Nothing in it is newer than the current placement.
    AlreadyKnown,
}

/// Error for a record or placement that was not adopted. The old one stays in force.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    /// The placement belongs to another cluster.
    #[error("the placement belongs to another cluster")]
    ForeignCluster,
    /// The placement or record fails validation.
    #[error("the newer placement is invalid")]
    Invalid(#[from] PlacementError),
    /// There is no such shard.
    #[error("shard {0} does not exist")]
    NoSuchShard(ShardId),
    /// The placement could not be stored.
    #[error("cannot store the newer placement")]
    Persist(#[source] PersistError),
}

impl PlacementHandle {
    /// Starts with a placement that is already durable. `persist` must make its argument durable before it
    /// returns; it may block.
    pub fn new(
        placement: Placement,
        persist: impl Fn(&Placement) -> Result<PersistGuard, PersistError> + Send + Sync + 'static,
    ) -> Self {
        Self {
            current: RwLock::new(Arc::new(placement)),
            read_roles: RwLock::default(),
            persist: Mutex::new(Box::new(persist)),
            waiting: Mutex::default(),
            idle_since: Mutex::new(Some(Instant::now())),
        }
    }

    /// Returns the current placement.
    pub fn load(&self) -> Arc<Placement> {
        Arc::clone(&self.current.read())
    }

    /// Returns the roles of a node under the current placement.
    pub fn read_roles(&self, node: &NodeId) -> Arc<ReadRoles> {
        let placement = self.load();
        let known = self.read_roles.read().clone();
        known.filter(|known| known.are_for(node, &placement)).unwrap_or_else(|| {
            let roles = Arc::new(ReadRoles::new(node, placement));
            *self.read_roles.write() = Some(Arc::clone(&roles));
            roles
        })
    }

    /// Returns how long no change has been waiting for the disk.
    pub fn idle_time(&self) -> Duration {
        self.idle_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Adopts a record of a shard if it is newer. Blocks while it is stored.
    pub fn adopt(&self, shard: ShardId, record: ShardRecord) -> Result<Adoption, AdoptError> {
        self.adopt_all(&[(shard, record)], None)
    }

    /// Adopts the records that are newer, and the member list if it is newer. Blocks while they are stored, all
    /// at once.
    pub fn adopt_all(
        &self,
        records: &[(ShardId, ShardRecord)],
        members: Option<&MemberList>,
    ) -> Result<Adoption, AdoptError> {
        if !is_newer(&self.load(), records, members)? {
            return Ok(Adoption::AlreadyKnown);
        }
        self.waiting.lock().extend_from_slice(records);
        let persist = self.persist.lock();
        let mut placement = Placement::clone(&self.load());
        let mine = merge_newer(&mut placement, records, members);
        let others = std::mem::take(&mut *self.waiting.lock());
        let others = merge_newer(&mut placement, &others, None);
        if mine == Adoption::AlreadyKnown && others == Adoption::AlreadyKnown {
            // Another thread has stored the records in the meantime.
            return Ok(Adoption::Adopted);
        }
        placement.validate()?;

        *self.idle_since.lock() = None;
        let persisted = persist(&placement);
        *self.idle_since.lock() = Some(Instant::now());

        let guard = persisted.map_err(AdoptError::Persist)?;
        *self.current.write() = Arc::new(placement);
        drop(guard);
        Ok(Adoption::Adopted)
    }

    /// Adopts the newer parts of `theirs`: each shard's record with a higher epoch, and the member list with a
    /// higher version. Blocks while they are stored.
    pub fn adopt_placement(&self, theirs: &Placement) -> Result<Adoption, AdoptError> {
        theirs.validate()?;
        if theirs.cluster != self.load().cluster {
            return Err(AdoptError::ForeignCluster);
        }
        let records: Vec<_> = (0..).map(ShardId).zip(theirs.shards.iter().cloned()).collect();
        let members = MemberList {
            replication_factor: theirs.replication_factor,
            version: theirs.version,
            members: theirs.members.clone(),
            tenants: Arc::clone(&theirs.tenants),
            keys: Arc::clone(&theirs.keys),
            settings_log: theirs.settings_log.clone(),
        };
        self.adopt_all(&records, Some(&members))
    }

    /// Runs `work` while no record can change. `work` gets the shards whose record still has the given epoch.
    /// Blocks.
    pub fn with_epochs_locked<R>(
        &self,
        shards: &[(ShardId, Epoch)],
        work: impl FnOnce(Vec<ShardId>) -> R,
    ) -> R {
        let _unchanged = self.persist.lock();
        let placement = self.load();
        let is_at = |shard, epoch| placement.record(shard).is_some_and(|record| record.epoch == epoch);
        work(shards.iter().filter(|(shard, epoch)| is_at(*shard, *epoch)).map(|(shard, _)| *shard).collect())
    }
}

/// Whether anything is newer than in a placement. Returns an error if it is invalid.
fn is_newer(
    placement: &Placement,
    records: &[(ShardId, ShardRecord)],
    members: Option<&MemberList>,
) -> Result<bool, AdoptError> {
    let members = members.filter(|list| list.version > placement.version);
    let mut newer = members.is_some();
    for (shard, record) in records {
        let is_added = || members.is_some_and(|list| list.tenants.generations.of_shard(*shard).is_some());
        match placement.record(*shard) {
            Some(mine) if record.epoch <= mine.epoch => {}
            None if !is_added() => return Err(AdoptError::NoSuchShard(*shard)),
            _ => {
                placement.validate_record(*shard, record)?;
                newer = true;
            }
        }
    }
    Ok(newer)
}

/// Copies the newer records and the newer member list into `placement`.
fn merge_newer(
    placement: &mut Placement,
    records: &[(ShardId, ShardRecord)],
    members: Option<&MemberList>,
) -> Adoption {
    let mut adoption = Adoption::AlreadyKnown;
    if let Some(list) = members.filter(|list| list.version > placement.version) {
        placement.version = list.version;
        placement.replication_factor = list.replication_factor;
        placement.members.clone_from(&list.members);
        // Caches of tenant settings are rebuilt whenever this pointer changes.
        if placement.tenants != list.tenants {
            placement.tenants.clone_from(&list.tenants);
        }
        placement.keys.clone_from(&list.keys);
        placement.settings_log.clone_from(&list.settings_log);
        placement.add_first_records();
        adoption = Adoption::Adopted;
    }
    for (shard, record) in records {
        // A waiting record can be for a shard that only its own task's member list has.
        let mine = placement.shards.get_mut(usize::from(shard.0));
        if let Some(mine) = mine.filter(|mine| record.epoch > mine.epoch) {
            mine.clone_from(record);
            adoption = Adoption::Adopted;
        }
    }
    adoption
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

    use saturn_ring::{ClusterId, Generation, PlacementMember, Zone};
    use uuid::Uuid;

    use super::*;

    fn placement() -> Placement {
        let member = |name: &str| {
            PlacementMember::new(
                saturn_ring::NodeId::new(name).expect("valid"),
                Generation(Uuid::nil()),
                Zone::new(name).expect("valid"),
            )
        };
        let members = [member("a"), member("b"), member("c")];
        Placement::form(ClusterId(Uuid::nil()), &members, 4, 3).expect("enough nodes")
    }

    #[test]
    fn epochs_only_grow_and_are_stored_first() {
        let stored = Arc::new(AtomicU64::new(0));
        let seen = Arc::clone(&stored);
        let handle = PlacementHandle::new(placement(), move |p| {
            seen.store(p.shards[1].epoch.0, Ordering::SeqCst);
            Ok(None)
        });
        let mut record = handle.load().shards[1].clone();
        record.epoch = Epoch(5);
        assert_eq!(handle.adopt(ShardId(1), record.clone()).expect("stored"), Adoption::Adopted);
        assert_eq!((stored.load(Ordering::SeqCst), handle.load().shards[1].epoch), (5, Epoch(5)));
        record.epoch = Epoch(4);
        assert_eq!(handle.adopt(ShardId(1), record.clone()).expect("known"), Adoption::AlreadyKnown);
        assert_eq!(handle.load().shards[1].epoch, Epoch(5));
        assert!(matches!(handle.adopt(ShardId(4), record), Err(AdoptError::NoSuchShard(ShardId(4)))));
    }

    #[test]
    fn unstorable_or_invalid_changes_are_not_adopted() {
        let broken = Arc::new(AtomicBool::new(true));
        let is_broken = Arc::clone(&broken);
        let handle = PlacementHandle::new(placement(), move |_| {
            if is_broken.load(Ordering::SeqCst) { Err("disk full".into()) } else { Ok(None) }
        });
        let mut record = handle.load().shards[0].clone();
        record.epoch = Epoch(2);
        assert!(matches!(handle.adopt(ShardId(0), record.clone()), Err(AdoptError::Persist(_))));
        assert_eq!(*handle.load(), placement());
        broken.store(false, Ordering::SeqCst);
        record.slots.clear();
        assert!(matches!(handle.adopt(ShardId(0), record), Err(AdoptError::Invalid(_))));
        assert_eq!(*handle.load(), placement());
    }

    #[test]
    fn records_that_wait_are_stored_together() {
        let (stored, writes) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
        let (gate, count) = (Arc::clone(&stored), Arc::clone(&writes));
        let handle = Arc::new(PlacementHandle::new(placement(), move |_| {
            count.fetch_add(1, Ordering::SeqCst);
            // The first write blocks until all others are waiting.
            while gate.load(Ordering::SeqCst) == 0 {
                std::thread::yield_now();
            }
            Ok(None)
        }));
        let adopt = |shard: u16| {
            let handle = Arc::clone(&handle);
            let mut record = handle.load().shards[usize::from(shard)].clone();
            record.epoch = Epoch(2);
            std::thread::spawn(move || handle.adopt(ShardId(shard), record).expect("stored"))
        };
        let first = adopt(0);
        while writes.load(Ordering::SeqCst) == 0 {
            std::thread::yield_now();
        }
        let others = [1, 2, 3].map(adopt);
        while handle.waiting.lock().len() < 3 {
            std::thread::yield_now();
        }
        stored.store(1, Ordering::SeqCst);
        for adopted in std::iter::once(first).chain(others) {
            assert_eq!(adopted.join().expect("no panic"), Adoption::Adopted);
        }
        assert!(handle.load().shards.iter().all(|record| record.epoch == Epoch(2)));
        assert_eq!(writes.load(Ordering::SeqCst), 2);
    }

    #[test]
    fn work_under_locked_epochs_blocks_record_changes() {
        let handle = Arc::new(PlacementHandle::new(placement(), |_| Ok(None)));
        let mut record = handle.load().shards[0].clone();
        record.epoch = Epoch(2);
        let waiting = Arc::clone(&handle);
        let adopting = handle.with_epochs_locked(&[(ShardId(0), Epoch(1))], |_| {
            let (handle, record) = (Arc::clone(&handle), record.clone());
            let adopting = std::thread::spawn(move || handle.adopt(ShardId(0), record));
            // The record stays unchanged however long the work takes.
            (0..1000).for_each(|_| std::thread::yield_now());
            assert_eq!(waiting.load().shards[0].epoch, Epoch(1));
            adopting
        });
        adopting.join().expect("no panic").expect("stored");
        let shards =
            [(ShardId(0), Epoch(1)), (ShardId(0), Epoch(2)), (ShardId(1), Epoch(1)), (ShardId(9), Epoch(1))];
        assert_eq!(handle.with_epochs_locked(&shards, |still| still), [ShardId(0), ShardId(1)]);
    }

    #[test]
    fn pushed_placement_contributes_only_newer_parts() {
        let handle = PlacementHandle::new(placement(), |_| Ok(None));
        let mut record = handle.load().shards[0].clone();
        record.epoch = Epoch(9);
        handle.adopt(ShardId(0), record).expect("stored");
        let mut theirs = placement();
        assert_eq!(handle.adopt_placement(&theirs).expect("valid"), Adoption::AlreadyKnown);
        theirs.shards[2].epoch = Epoch(3);
        assert_eq!(handle.adopt_placement(&theirs).expect("valid"), Adoption::Adopted);
        let epochs: Vec<u64> = handle.load().shards.iter().map(|record| record.epoch.0).collect();
        assert_eq!(epochs, [9, 1, 3, 1]);
        theirs.cluster = ClusterId(Uuid::max());
        assert!(matches!(handle.adopt_placement(&theirs), Err(AdoptError::ForeignCluster)));
    }
}
