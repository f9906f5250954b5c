//! Deterministic simulation of a whole cluster, which checks that shard moves never lose or hide acknowledged
//! writes.
//!
//! - Production code: the records, fences, plans, metadata and state machines (moves, cleanup, repair, Raft
//!   reconciler) of `ring`; [`saturn_replication::PlacementHandle`], [`saturn_replication::QuorumTracker`],
//!   [`saturn_replication::ReadProgress`]; and gossip in some seeds.
//! - Simulated: the drivers around that code and the shards' Raft logs (`node/`), and the network, disks and
//!   clocks (`world.rs`, `node.rs`).
//! - `nemesis.rs` injects faults, `invariants.rs` has the checks, and `injected_bugs.rs` lists bugs that must
//!   be detected.
//! - `coverage.rs` lists the situations that a batch of seeds must reach.
//!
//! `SATURN_SEED=n` runs one seed, and prints its trace with `SATURN_TRACE=1`. `SATURN_SEEDS=n` runs n seeds.

mod batch;
mod bitset;
mod client;
mod coverage;
mod injected_bugs;
mod invariants;
mod message;
mod nemesis;
mod node;
mod random;
mod world;
