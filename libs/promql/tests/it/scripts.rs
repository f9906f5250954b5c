//! Runs Prometheus's promqltest scripts and our own.

use std::path::{Path, PathBuf};

use saturn_promql::NameRemoval;
use saturn_promql::promqltest::{ScriptFailure, ScriptReport, run_script};
use saturn_test_support::conformance;

/// Prints a line to the test output.
#[expect(clippy::print_stdout, reason = "the counts are the result of this test")]
pub(crate) fn report(line: &str) {
    println!("{line}");
}

fn scripts_in(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).expect("the folder can be listed");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("readable").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "test"));
    paths.sort();
    paths
}

/// Runs all scripts in a directory and fails if any evaluation does. Returns the number of evaluations.
fn run_directory(directory: &Path, name_removal: NameRemoval) -> usize {
    let (mut total, mut failures) = (ScriptReport::default(), Vec::new());
    for path in scripts_in(directory) {
        let text = std::fs::read_to_string(&path).expect("the script can be read");
        let script_report = run_script(&text, name_removal);
        let name = path.file_name().expect("a script has a name").to_string_lossy().into_owned();
        report(&format!(
            "{name}: {} passed, {} failed ({} queries)",
            script_report.passed,
            script_report.failures.len(),
            script_report.queries
        ));
        total.passed += script_report.passed;
        total.queries += script_report.queries;
        failures.extend(script_report.failures.iter().map(|failure| format!("{name}: {failure}")));
    }
    report(&format!(
        "total: {} passed, 0 unsupported, {} failed ({} queries)",
        total.passed,
        failures.len(),
        total.queries
    ));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    total.passed
}

#[test]
fn conformance_prometheus_scripts() {
    conformance::assert_compared(run_directory(&conformance::path("promqltest"), NameRemoval::Delayed), 1927);
}

/// Runs our own scripts in `testdata` and in its subdirectory `special`.
fn run_own(special: &str, name_removal: NameRemoval) {
    let directory = Path::new("testdata");
    run_directory(directory, name_removal);
    run_directory(&directory.join(special), name_removal);
}

#[test]
fn own_scripts_with_delayed_name_removal() {
    run_own("delayed", NameRemoval::Delayed);
}

#[test]
fn own_scripts_with_immediate_name_removal() {
    run_own("immediate", NameRemoval::Immediate);
}

/// Failures are reported with their line numbers, and correct evaluations pass.
#[test]
fn failures_have_line_numbers() {
    let script = "load 1m\n  m 1 2 3\n\neval instant at 1m m\n  m 2\n\nEVAL instant at 1m m\n  m 3\n\nclear\n\n\
                  eval instant at 1m m\n";
    let script_report = run_script(script, NameRemoval::Delayed);
    assert_eq!(script_report.passed, 2);
    let failures: Vec<String> = script_report.failures.iter().map(ScriptFailure::to_string).collect();
    assert_eq!(failures, ["line 7: m: m: got Float(2.0), want Some(Some(Float(3.0)))"]);
}

/// An invalid script fails with a line number and a reason.
#[test]
fn invalid_scripts_are_rejected() {
    for (script, line, reason) in [
        ("load 5m\n  m 1\n\nlaod 5m\n", 4, "unknown command"),
        ("load\n", 1, "interval"),
        ("loadx 5m\n", 1, "unknown command"),
        ("load 0s\n  m 1 2\n", 1, "interval"),
        ("load 5m\n  m 1x99999999999\n", 1, "repeat"),
        ("load 5m\n  m {{schema:1 schema:2}}\n", 1, "twice"),
        ("load 5m\n  m {{}}\u{20ac}{{}}x1\n", 1, "bad value"),
        ("load 5m\n  m{ 1\n", 1, "unclosed"),
        ("eval instant at 5m sum(\n", 1, "parse error"),
        ("eval instant at 5m m\n  m 1 2\n", 1, "more than one value"),
        ("eval instant at 5m m\n  expect no_warn\n  expect warn\n", 1, "no_warn"),
        ("eval instant at 5m m\n  expect fail\n  expect fail\n", 1, "fail"),
        ("eval range from 5m to 1m step 1m m\n", 1, "before"),
        ("eval range from 1m to 5m step 0 m\n", 1, "step"),
        ("eval sometime at 5m m\n", 1, "unknown kind"),
    ] {
        let ScriptReport { passed, failures, .. } = run_script(script, NameRemoval::Delayed);
        assert_eq!(passed, 0, "{script}");
        let [ScriptFailure { line: found, text }] = failures.as_slice() else {
            panic!("{script}: {failures:?}");
        };
        assert!(*found == line && text.contains(reason), "{script}: line {found}: {text}");
    }
}
