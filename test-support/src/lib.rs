//! Helpers for the tests of all crates. They panic on errors, which fails the test.
//!
//! Paths are relative to the directory of a workspace crate, where Cargo runs its tests.

pub mod conformance;
pub mod fuzz;
pub mod interface;
