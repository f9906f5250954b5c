//! Consecutive WAL records that are compressed together. Appenders do this, because there is only one writer thread.

use std::sync::OnceLock;

use parking_lot::Mutex;

use super::record::put_group;

#[derive(Debug)]
pub(super) struct RecordPack {
    records: Mutex<Vec<Vec<u8>>>,
    packed: OnceLock<Vec<u8>>,
    /// The size of the uncompressed records.
    pub(super) record_bytes: usize,
}

impl RecordPack {
    pub(super) fn new(records: Vec<Vec<u8>>) -> Self {
        let record_bytes = records.iter().map(Vec::len).sum();
        Self { records: Mutex::new(records), packed: OnceLock::new(), record_bytes }
    }

    /// The bytes to write. The first caller compresses the records.
    pub(super) fn packed(&self) -> &[u8] {
        self.packed.get_or_init(|| {
            let records = std::mem::take(&mut *self.records.lock());
            let mut packed = Vec::new();
            put_group(&records, &mut Vec::with_capacity(self.record_bytes), &mut packed);
            packed
        })
    }
}
