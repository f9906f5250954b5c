//! Checks that the tests of each crate compile the libraries with the same features as those of the workspace.
//! `libs/test-support/Cargo.toml` explains how.

use cargo_metadata::{Dependency, DependencyKind, Package};

/// The crate that lists all libraries.
pub(super) const TEST_SUPPORT: &str = "saturn-test-support";

/// Returns the changes that `package` or `test_support` need.
pub(super) fn check(package: &Package, test_support: &Package) -> Vec<String> {
    let mut problems = Vec::new();
    for dependency in &package.dependencies {
        let is_listed = test_support.dependencies.iter().any(|listed| covers(listed, dependency));
        let is_for_windows =
            dependency.target.as_ref().is_some_and(|target| target.to_string() == "cfg(windows)");
        if dependency.path.is_none() && !is_listed && !is_for_windows {
            problems
                .push(format!("add {} with its features to libs/test-support/Cargo.toml", dependency.name));
        }
    }

    let uses: Vec<_> = package.dependencies.iter().filter(|one| one.name == TEST_SUPPORT).collect();
    if !matches!(uses[..], [only] if only.kind == DependencyKind::Development) {
        problems.push(format!("{TEST_SUPPORT} must be a dev-dependency, and no other kind"));
    }
    problems
}

fn covers(listed: &Dependency, used: &Dependency) -> bool {
    // Cargo resolves the features of build dependencies separately.
    let is_for_build = |dependency: &Dependency| dependency.kind == DependencyKind::Build;
    listed.name == used.name
        && is_for_build(listed) == is_for_build(used)
        && used.features.iter().all(|feature| listed.features.contains(feature))
}

#[cfg(test)]
mod tests {
    use cargo_metadata::MetadataCommand;

    use super::*;

    #[test]
    fn unlisted_features_and_test_features_in_a_release_are_found() {
        let packages = MetadataCommand::new().no_deps().exec().unwrap().packages;
        let find = |name: &str| packages.iter().find(|package| *package.name == name).unwrap().clone();
        let test_support = find(TEST_SUPPORT);
        let mut node = find("saturn-node");
        assert_eq!(check(&node, &test_support), [""; 0]);

        for dependency in &mut node.dependencies {
            match dependency.name.as_str() {
                "clap" => dependency.features.push("unicode".to_owned()),
                TEST_SUPPORT => dependency.kind = DependencyKind::Normal,
                _ => {}
            }
        }
        let expected = [
            "add clap with its features to libs/test-support/Cargo.toml",
            "saturn-test-support must be a dev-dependency, and no other kind",
        ];
        assert_eq!(check(&node, &test_support), expected);
    }
}
