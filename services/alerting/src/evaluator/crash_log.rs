//! Counts how often in a row the evaluation of a rule group has not returned, because the process died or the
//! evaluation panicked.
//!
//! The count is raised in a file before each evaluation, and reset after it. The file is never synced: the
//! kernel keeps it when the process dies, and a power failure is not a rule's fault. Each record is the
//! group's id and its count, 8 bytes each.

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use parking_lot::Mutex;

const RECORD_BYTES: usize = 16;

/// The counts of the groups that this node evaluates.
pub(crate) struct CrashLog {
    /// `None` if the file cannot be written. Only panics are counted then.
    file: Mutex<Option<File>>,
    /// Async threads read these, so they are never locked during a write, which may hang.
    records: Mutex<Records>,
}

#[derive(Default)]
struct Records {
    /// The position in the file and the count, of the groups whose count is not zero.
    by_group: HashMap<u64, (usize, u64)>,
    free: Vec<usize>,
}

/// An evaluation in progress. Dropping it withdraws the count, unless the thread panics.
pub(crate) struct Attempt<'a> {
    log: &'a CrashLog,
    group: u64,
    count_after: u64,
}

impl CrashLog {
    /// Reads the counts that the previous process left.
    pub(crate) fn open(path: &Path) -> Self {
        let (bytes, mut records) = (std::fs::read(path).unwrap_or_default(), Records::default());
        for (position, [group, count]) in bytes.as_chunks::<8>().0.as_chunks::<2>().0.iter().enumerate() {
            match u64::from_le_bytes(*count) {
                0 => records.free.push(position),
                count => drop(records.by_group.insert(u64::from_le_bytes(*group), (position, count))),
            }
        }
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(path);
        let failed = |error: &_| tracing::warn!(%error, "cannot record which rule groups crash this node");
        Self { file: Mutex::new(file.inspect_err(failed).ok()), records: Mutex::new(records) }
    }

    /// The number of evaluations of a group that have crashed since its last successful one.
    pub(crate) fn count(&self, group: u64) -> u64 {
        self.records.lock().by_group.get(&group).map_or(0, |(_, count)| *count)
    }

    pub(crate) fn set(&self, group: u64, count: u64) {
        let file = self.file.lock();
        let mut records = self.records.lock();
        let known = records.by_group.remove(&group).map(|(position, _)| position);
        let position = known.or_else(|| records.free.pop()).unwrap_or(records.by_group.len());
        match count {
            0 => records.free.push(position),
            _ => drop(records.by_group.insert(group, (position, count))),
        }
        drop(records);

        if let Some(file) = &*file {
            // Rules must also run on a full disk.
            let _ = file.write_all_at(
                [group, count].map(u64::to_le_bytes).as_flattened(),
                (position * RECORD_BYTES) as u64,
            );
        }
    }

    /// Counts an evaluation as crashed until it ends.
    pub(crate) fn begin(&self, group: u64) -> Attempt<'_> {
        let before = self.count(group);
        self.set(group, before + 1);
        Attempt { log: self, group, count_after: before }
    }
}

impl Attempt<'_> {
    /// Resets the group's count.
    pub(crate) fn succeed(mut self) {
        self.count_after = 0;
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.log.set(self.group, self.count_after);
        }
    }
}
