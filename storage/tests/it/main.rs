//! Integration tests of the storage engine, which use only its public API.

mod auxiliary;
mod backfill;
mod copy;
mod deletions;
mod drop_shard;
mod engine_api;
mod many_series;
mod shard_hashes;
mod support;
