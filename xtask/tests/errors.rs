//! Checks that the error IDs in the sources and the entries of the error reference match.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Result, ensure};
use saturn_test_support::interface;

const PREFIX: &str = "err-saturn-";

/// Returns the IDs in a source file, excluding its tests.
fn ids(source: &str) -> impl Iterator<Item = String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    code.split(PREFIX).skip(1).filter_map(|rest| {
        let name: String = rest.chars().take_while(|c| c.is_ascii_lowercase() || *c == '-').collect();
        // The prefix alone is in code that reads IDs.
        (!name.is_empty()).then(|| format!("{PREFIX}{name}"))
    })
}

#[test]
fn the_reference_has_every_error() -> Result<()> {
    let files = Command::new("git").args(["ls-files", "*.rs", ":!*test*"]).current_dir("..").output()?.stdout;
    let mut used = BTreeSet::new();
    for file in str::from_utf8(&files)?.lines() {
        used.extend(ids(&std::fs::read_to_string(format!("../{file}"))?));
    }
    let page = std::fs::read_to_string("../docs/reference/errors.md")?;
    let mut documented = BTreeSet::new();
    for entry in page.split("\n### ").skip(1) {
        let id = entry.lines().next().unwrap_or_default();
        ensure!(
            entry.contains("**Cause.** ") && entry.contains("**Remedy.** "),
            "{id} needs a cause and a remedy"
        );
        ensure!(documented.insert(id.to_owned()), "{id} has two entries");
    }
    ensure!(
        used == documented,
        "IDs only in the sources or only in docs/reference/errors.md: {:?}",
        used.symmetric_difference(&documented)
    );
    interface::check("error-ids", used);
    Ok(())
}

#[test]
fn ids_in_tests_are_ignored() {
    let source = "\"full (err-saturn-disk-full): {x}\"\n#[cfg(test)]\nmod tests { \"err-saturn-other\" }";
    assert_eq!(Vec::from_iter(ids(source)), ["err-saturn-disk-full"]);
}
