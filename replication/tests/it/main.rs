//! Tests of the coordinator against in-memory replicas, in virtual time.

mod agreements;
mod cluster;
mod combining;
mod deletions;
mod reads;
mod writes;
