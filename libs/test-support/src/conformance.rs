//! Finds the conformance cases: recordings and test files of other projects, which are kept beside the repository.
//!
//! A test that reads them has `conformance` in its name. `make test` skips such tests by that name if the cases are missing, so no test
//! passes without comparing anything.

use std::path::PathBuf;

use serde_json::Value;

const DIRECTORY: &str = "../shared";
const MARKER: &str = "conformance";

/// The absolute path of a file or directory of cases, such as `promqltest/parse_cases.json`.
///
/// # Panics
/// If it is missing, or if the name of the test does not mark it as a conformance test.
pub fn path(name: &str) -> PathBuf {
    if let Ok(test) = std::env::var("NEXTEST_TEST_NAME") {
        assert!(test.contains(MARKER), "{test} reads conformance cases, so its name must contain {MARKER:?}");
    }
    let path = crate::in_workspace(DIRECTORY).join(name);
    path.canonicalize().unwrap_or_else(|error| {
        panic!("{}: {error}; without the cases, skip this test with -E 'not test({MARKER})'", path.display())
    })
}

/// A JSON file of cases.
///
/// # Panics
/// As [`path`], and if the file is not JSON.
pub fn json(name: &str) -> Value {
    let bytes = std::fs::read(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
    serde_json::from_slice(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Checks how many cases a test compared. `expected` is today's number; the files may gain cases.
///
/// # Panics
/// If there were fewer.
#[track_caller]
#[expect(clippy::print_stdout, reason = "the test runner shows it with the test")]
pub fn assert_compared(compared: usize, expected: usize) {
    println!("{}: compared {compared} cases", std::panic::Location::caller());
    assert!(compared >= expected, "compared {compared} cases, expected at least {expected}");
}
