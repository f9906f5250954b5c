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
use std::sync::Arc;

use parking_lot::Mutex;

const RECORD_BYTES: usize = 16;

/// The counts of the groups that this node evaluates. Clones share their state.
#[derive(Clone)]
pub(crate) struct CrashLog {
    /// `None` if the file cannot be written. Only panics are counted then.
    file: Arc<Mutex<Option<File>>>,
    /// Async threads use these, so they are never locked during a write, which may hang.
    records: Arc<Mutex<Records>>,
}

#[derive(Clone, Copy)]
struct Record {
    group: u64,
    count: u64,
}

#[derive(Default)]
struct Records {
    /// In the order of the file.
    all: Vec<Record>,
    /// The positions of the groups whose count is not zero.
    positions: HashMap<u64, usize>,
    free: Vec<usize>,
}

impl Records {
    /// Returns the position of the record.
    fn set(&mut self, record: Record) -> usize {
        let known = self.positions.remove(&record.group);
        let position = known.or_else(|| self.free.pop()).unwrap_or(self.all.len());
        self.insert(position, record);
        position
    }

    fn insert(&mut self, position: usize, record: Record) {
        match self.all.get_mut(position) {
            Some(stored) => *stored = record,
            None => self.all.push(record),
        }

        if record.count == 0 {
            self.free.push(position);
        } else {
            // A file has two records of a group if the process died before it had withdrawn one.
            self.free.extend(self.positions.insert(record.group, position));
        }
    }
}

/// An evaluation in progress. Dropping it withdraws the count, unless the thread panics.
pub(crate) struct Attempt<'a> {
    log: &'a CrashLog,
    group: u64,
    /// `None` after a success.
    count_before: Option<u64>,
}

impl CrashLog {
    /// Reads the counts that the previous process left.
    pub(crate) fn open(path: &Path) -> Self {
        let bytes = std::fs::read(path).unwrap_or_default();
        let mut records = Records::default();
        for (position, fields) in bytes.as_chunks::<8>().0.as_chunks::<2>().0.iter().enumerate() {
            let [group, count] = fields.map(u64::from_le_bytes);
            records.insert(position, Record { group, count });
        }

        let file = OpenOptions::new().create(true).truncate(false).write(true).open(path);
        let failed = |error: &_| tracing::warn!(%error, "cannot record which rule groups crash this node");
        Self {
            file: Arc::new(Mutex::new(file.inspect_err(failed).ok())),
            records: Arc::new(Mutex::new(records)),
        }
    }

    /// The number of evaluations of a group that have crashed since its last successful one.
    pub(crate) fn count(&self, group: u64) -> u64 {
        let records = self.records.lock();
        records.positions.get(&group).map_or(0, |position| records.all[*position].count)
    }

    /// Blocks.
    pub(crate) fn set(&self, group: u64, count: u64) {
        let position = self.records.lock().set(Record { group, count });
        self.write(position);
    }

    /// Writes the current record of a position, so the order of the writes does not matter.
    fn write(&self, position: usize) {
        let file = self.file.lock();
        let Record { group, count } = self.records.lock().all[position];
        if let Some(file) = &*file {
            // Rules must also run on a full disk.
            let _ = file.write_all_at(
                [group, count].map(u64::to_le_bytes).as_flattened(),
                (position * RECORD_BYTES) as u64,
            );
        }
    }

    /// Counts an evaluation as crashed until it ends. Blocks.
    pub(crate) fn begin(&self, group: u64) -> Attempt<'_> {
        let before = self.count(group);
        self.set(group, before + 1);
        Attempt { log: self, group, count_before: Some(before) }
    }
}

impl Attempt<'_> {
    /// Resets the group's count. Blocks.
    pub(crate) fn succeed(mut self) {
        self.count_before = None;
        self.log.set(self.group, 0);
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let Some(count) = self.count_before.filter(|_| !std::thread::panicking()) else { return };
        let position = self.log.records.lock().set(Record { group: self.group, count });

        // A cancelled evaluation is dropped on an async thread, often because the disk hangs. The runtime would not
        // start a blocking task while it shuts down.
        let log = self.log.clone();
        let _ = std::thread::Builder::new().name("crash log".into()).spawn(move || log.write(position));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_cancelled_evaluation_does_not_wait_for_the_disk() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("crashes");
        let log = CrashLog::open(&path);
        let attempt = log.begin(7);
        assert_eq!(CrashLog::open(&path).count(7), 1);

        let (dropped, is_dropped) = mpsc::channel();
        std::thread::scope(|scope| {
            let _hung_write = log.file.lock();
            scope.spawn(move || {
                drop(attempt);
                dropped.send(())
            });
            is_dropped.recv_timeout(Duration::from_secs(30)).expect("the drop returns");
            assert_eq!(log.count(7), 0);
        });

        while CrashLog::open(&path).count(7) > 0 {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
