//! Integration tests of the storage engine, which use only its public API.

mod auxiliary;
mod backfill;
mod checksums;
mod compacted_days;
mod copy;
mod deletions;
mod drop_shard;
mod engine_api;
mod history;
mod label_lists;
mod many_series;
mod memory;
mod passes;
mod shard_hashes;
mod shared_batches;
mod support;
