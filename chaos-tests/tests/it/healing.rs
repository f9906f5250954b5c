//! Tests of missing ranges: damaged files, snapshots and restores.

pub(crate) mod damage;
mod deployment;
mod encrypted;
mod model;
mod restores;
mod segments;
mod sequences;
mod snapshots;
