//! Tests of missing ranges: damaged files, snapshots and restores.

mod damage;
mod deployment;
mod model;
mod restores;
mod segments;
mod sequences;
mod snapshots;
