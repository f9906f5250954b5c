//! The lists in `libs/test-support/public-interface/` name everything that programs outside Saturn may rely on.
//!
//! `make reference` adds new entries. One is removed only by hand, with an upgrade step in the changelog.

use std::collections::BTreeSet;
use std::path::PathBuf;

const DIRECTORY: &str = "libs/test-support/public-interface";
const HEADER: &str =
    "# `make reference` adds lines. Remove one only with an upgrade step in the changelog.\n";

/// Compares a list with everything that exists today.
///
/// # Panics
/// If a listed entry is gone, or if a new one is not listed.
pub fn check(list: &str, current: impl IntoIterator<Item = String>) {
    let unlisted = check_observed(list, current);
    assert!(
        unlisted.is_empty(),
        "run `make reference` to add these to {}: {unlisted:#?}",
        file(list).display()
    );
}

/// Compares a list with what a running program showed, which may be more in some runs. Returns the entries that are not listed.
///
/// # Panics
/// If a listed entry is gone.
pub fn check_observed(list: &str, current: impl IntoIterator<Item = String>) -> Vec<String> {
    let (listed, current) = (read(list), current.into_iter().collect());
    let missing: Vec<_> = listed.difference(&current).collect();
    assert!(
        missing.is_empty(),
        "removed from the public interface; restore them, or give the upgrade step in the changelog and remove them from the list: \
         {missing:#?}"
    );
    if std::env::var_os("UPDATE_EXPECT").is_none() {
        assert!(!listed.is_empty(), "{} is missing or empty", file(list).display());
        return current.difference(&listed).cloned().collect();
    }
    let lines: String = current.iter().map(|entry| format!("{entry}\n")).collect();
    std::fs::write(file(list), format!("{HEADER}{lines}")).expect("the list is writable");
    Vec::new()
}

/// The entries of a list.
pub fn read(list: &str) -> BTreeSet<String> {
    let text = std::fs::read_to_string(file(list)).unwrap_or_default();
    text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

fn file(list: &str) -> PathBuf {
    crate::in_workspace(DIRECTORY).join(format!("{list}.txt"))
}

/// The entries of a command line: all commands, flags, fixed values and environment variables, including hidden ones and aliases.
pub fn of_command(path: &str, command: &clap::Command) -> Vec<String> {
    let mut entries = vec![path.to_owned()];
    entries.extend(
        (1..=command.get_positionals().count()).map(|position| format!("{path} <argument {position}>")),
    );
    for argument in command.get_arguments() {
        let long = argument.get_long().into_iter().chain(argument.get_all_aliases().unwrap_or_default());
        let short =
            argument.get_short().into_iter().chain(argument.get_all_short_aliases().unwrap_or_default());
        let values =
            if argument.get_action().takes_values() { argument.get_possible_values() } else { Vec::new() };
        for flag in long.map(|name| format!("--{name}")).chain(short.map(|name| format!("-{name}"))) {
            let names = values.iter().flat_map(clap::builder::PossibleValue::get_name_and_aliases);
            entries.extend(names.map(|value| format!("{path} {flag}={value}")));
            entries.push(format!("{path} {flag}"));
        }
        entries.extend(argument.get_env().map(|name| format!("{path} ${}", name.display())));
    }
    for child in command.get_subcommands() {
        for name in child.get_all_aliases().chain([child.get_name()]) {
            entries.extend(of_command(&format!("{path} {name}"), child));
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "removed from the public interface")]
    fn an_entry_that_disappears_fails_the_test() {
        check(
            "saturnctl",
            read("saturnctl").into_iter().filter(|entry| entry != "saturnctl ring join --wait"),
        );
    }
}
