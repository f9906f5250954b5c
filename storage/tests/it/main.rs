//! Integration tests of the storage engine, which use only its public API.

mod backfill;
mod copy;
mod deletions;
mod doors;
mod drop_shard;
mod known;
mod notes;
mod support;
