//! Tests of missing ranges: damaged files, snapshots and restores.

mod deployment;
mod encrypted;
mod matrix;
mod model;
mod restores;
mod segments;
mod sequences;
mod snapshots;
