//! Integration tests of the storage engine through its public doors only.

mod backfill;
mod copy;
mod deletions;
mod doors;
mod drop_shard;
mod known;
mod notes;
mod support;
