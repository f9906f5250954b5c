//! Bulk imports of history. The node that receives a batch (`batch.rs`) looks up what the replicas have of its series
//! (`lookup.rs`), and encodes the rest as segments (`segments.rs`). Each replica stores their pages as they are
//! (`exchange/import/history.rs`).

pub(crate) mod batch;
pub(crate) mod columns;
pub(crate) mod downsampled;
pub(crate) mod known_series;
pub(crate) mod lookup;
pub(crate) mod segments;
