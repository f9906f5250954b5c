//! Integration tests: seeded simulations of gossip clusters in virtual time, and exhaustive model checks of
//! one shard.

mod archive_model;
mod cluster;
mod deletion_model;
mod handover_model;
mod membership;
mod model_checker;
mod move_model;
mod voters;
