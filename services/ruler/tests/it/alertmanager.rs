//! Conformance tests against cases recorded from Alertmanager, and their shared helpers.

use saturn_test_support::conformance;
use serde_json::Value;

mod api;
mod config;
mod long_messages;
mod matchers;
mod notifier;
mod payloads;
mod sources;
mod tenant;
mod timeline;

fn recorded(name: &str) -> Value {
    conformance::json(&format!("alerting/{name}"))
}

/// Returns the `cases` list of a recorded file.
fn cases(name: &str) -> Vec<Value> {
    recorded(name)["cases"].as_array().expect("a list of cases").clone()
}

/// Fails with all differences, one per line, or if fewer checks ran than expected.
#[track_caller]
fn finish(failures: &[String], checks: usize, expected: usize) {
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    conformance::assert_compared(checks, expected);
}
