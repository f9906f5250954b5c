//! Helpers for the tests of all crates. They panic on errors, which fails the test.

pub mod conformance;
pub mod fuzz;
pub mod interface;

use std::path::{Path, PathBuf};

/// Resolves a path from the root of the workspace. Cargo runs a test in the directory of its crate.
fn in_workspace(path: &str) -> PathBuf {
    let root = ["..", "../.."].map(Path::new).into_iter().find(|root| root.join("Cargo.lock").exists());
    root.expect("the test runs in a crate of the workspace").join(path)
}
