//! Checks the dependencies between the workspace's crates, and which crates may use certain external
//! libraries.
//!
//! The table lists what a crate *may* use. An unused edge is fine; an edge that the table lacks is a finding,
//! and so is a crate without a row.

use std::path::Path;

use anyhow::{Context, Result};
use cargo_metadata::{Dependency, DependencyKind, Metadata, MetadataCommand, Package};

use super::Finding;
use super::features::{self, TEST_SUPPORT};

/// Each workspace crate by the name of its directory, and the workspace crates that it may depend on.
const EDGES: &[(&str, &[&str])] = &[
    ("model", &[]),
    ("proto", &["model"]),
    ("formats", &["model"]),
    ("tls", &[]),
    ("encryption", &["model"]),
    ("ring", &["model"]),
    ("storage", &["encryption", "model"]),
    ("promql", &["model"]),
    ("aggregation", &["promql", "formats", "model"]),
    ("replication", &["ring", "model"]),
    ("cluster", &["replication", "ring", "storage", "proto", "encryption", "tls", "model"]),
    ("api", &["cluster", "replication", "ring", "promql", "proto", "formats", "tls", "encryption", "model"]),
    ("query-frontend", &["api", "cluster", "replication", "ring", "promql", "proto", "formats", "model"]),
    ("ingest", &["aggregation", "api", "cluster", "replication", "ring", "promql", "formats", "model"]),
    // Rule files and Alertmanager configurations use the YAML reader in `formats`.
    ("ruler", &["aggregation", "promql", "formats", "model"]),
    ("alerting", &["ingest", "query-frontend", "api", "cluster", "ruler", "ring", "promql", "tls", "model"]),
    ("regions", &["ingest", "api", "cluster", "replication", "ring", "storage", "proto", "model"]),
    ("dashboards", &["promql", "model"]),
    ("archive", &["storage", "ring", "encryption", "model"]),
    ("agent", &["formats", "tls", "encryption", "model"]),
    (
        "ctl",
        &[
            "aggregation",
            "promql",
            "proto",
            "formats",
            "tls",
            "ruler",
            "dashboards",
            "storage",
            "archive",
            "encryption",
            "ring",
            "model",
        ],
    ),
    (
        "node",
        &[
            "model",
            "proto",
            "ring",
            "storage",
            "replication",
            "cluster",
            "promql",
            "query-frontend",
            "ruler",
            "aggregation",
            "archive",
            "formats",
            "api",
            "ingest",
            "alerting",
            "regions",
            "dashboards",
        ],
    ),
    ("chaos-tests", &["model", "proto", "formats", "ring", "storage", "replication", "promql"]),
    ("benches", &["model", "proto", "ring", "storage", "replication", "promql", "formats", "chaos-tests"]),
    ("xtask", &[]),
    ("test-support", &[]),
];

/// External crates, each with the only workspace crates that may use it.
const ONLY_IN: &[(&str, &[&str])] = &[
    ("rocksdb", &["storage"]),
    ("librocksdb-sys", &["storage"]),
    // Tests implement a span collector.
    ("tonic", &["cluster", "proto", "chaos-tests"]),
    ("tonic-prost", &["proto"]),
    ("openraft", &["cluster"]),
    ("tonic-prost-build", &["proto"]),
    ("object_store", &["archive"]),
    ("foca", &["ring"]),
    ("consistent_hash_ring", &["ring"]),
    ("axum", &["api", "ingest", "query-frontend", "alerting", "regions", "node", "benches", "chaos-tests"]),
];

/// External crates, each with the workspace crates that must not use it.
const NEVER_IN: &[(&str, &[&str])] = &[
    ("tokio", &["ring", "model", "promql"]),
    (
        "reqwest",
        &["ring", "model", "promql", "storage", "replication", "formats", "ingest", "query-frontend"],
    ),
    ("anyhow", &["model", "proto", "formats", "ring", "storage", "replication", "promql", "query-frontend"]),
];

/// Crates that the tests of every crate may use.
const FOR_ALL_TESTS: [&str; 2] = [TEST_SUPPORT, "anyhow"];

/// A dependency as a manifest states it.
struct Edge<'a> {
    manifest: &'a str,
    /// The first line of the manifest that mentions the dependency, else 1.
    line: usize,
    folder: &'a str,
    dependency: &'a str,
}

/// Compares the manifests of the workspace with the tables.
pub(super) fn check(root: &Path) -> Result<Vec<Finding>> {
    let metadata = MetadataCommand::new()
        .manifest_path(root.join("Cargo.toml"))
        .no_deps()
        .exec()
        .context("cargo metadata")?;
    let mut findings = Vec::new();
    for package in metadata.workspace_packages() {
        findings.extend(check_package(&metadata, package)?);
    }
    Ok(findings)
}

fn check_package(metadata: &Metadata, package: &Package) -> Result<Vec<Finding>> {
    let manifest = package
        .manifest_path
        .strip_prefix(&metadata.workspace_root)
        .context("a workspace crate lies in the workspace")?;
    let folder = manifest.parent().and_then(|parent| parent.file_name()).unwrap_or_default();
    let text = std::fs::read_to_string(&package.manifest_path).with_context(|| manifest.to_string())?;
    if allowed_edges(folder).is_none() {
        let text = format!("crate {folder} has no row in the table of xtask/src/tidy/edges.rs");
        return Ok(vec![Finding::new(manifest.as_str(), 1, text)]);
    }
    let is_for_tests = |dependency: &&Dependency| {
        dependency.kind == DependencyKind::Development && FOR_ALL_TESTS.contains(&dependency.name.as_str())
    };
    let findings =
        package.dependencies.iter().filter(|dependency| !is_for_tests(dependency)).filter_map(|dependency| {
            let line = text.lines().position(|line| line.starts_with(dependency.name.as_str()));
            check_edge(&Edge {
                manifest: manifest.as_str(),
                line: line.map_or(1, |index| index + 1),
                folder,
                dependency: &dependency.name,
            })
        });
    let mut findings: Vec<Finding> = findings.collect();

    if *package.name != TEST_SUPPORT {
        let test_support = metadata.packages.iter().find(|other| *other.name == TEST_SUPPORT);
        for problem in features::check(package, test_support.context(TEST_SUPPORT)?) {
            findings.push(Finding::new(manifest.as_str(), 1, problem));
        }
    }
    Ok(findings)
}

fn allowed_edges(folder: &str) -> Option<&'static [&'static str]> {
    EDGES.iter().find(|(name, _)| *name == folder).map(|(_, allowed)| *allowed)
}

/// Checks one dependency, inside the workspace or external.
fn check_edge(edge: &Edge<'_>) -> Option<Finding> {
    let Edge { manifest, line, folder, dependency } = *edge;
    if let Some(target) = dependency.strip_prefix("saturn-") {
        let allowed = allowed_edges(folder).unwrap_or_default();
        return (!allowed.contains(&target)).then(|| {
            let list = if allowed.is_empty() { "nothing".to_owned() } else { allowed.join(", ") };
            let text = format!("{folder} must not depend on {target}: of the workspace it may use {list}");
            Finding::new(manifest, line, text)
        });
    }
    if folder == "test-support" {
        return None;
    }
    let listed = |table: &[(&str, &'static [&'static str])]| {
        table.iter().find(|(name, _)| *name == dependency).map(|(_, folders)| *folders)
    };
    if let Some(homes) = listed(ONLY_IN).filter(|homes| !homes.contains(&folder)) {
        let text = format!("{dependency} belongs in {} only, not in {folder}", homes.join(" and "));
        return Some(Finding::new(manifest, line, text));
    }
    listed(NEVER_IN)
        .filter(|folders| folders.contains(&folder))
        .map(|_| Finding::new(manifest, line, format!("{folder} must not use {dependency}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(folder: &str, dependency: &str) -> Option<String> {
        check_edge(&Edge { manifest: "a/Cargo.toml", line: 7, folder, dependency })
            .map(|found| found.to_string())
    }

    #[test]
    fn edges_of_the_table_pass() {
        for (folder, dependency) in [
            ("ring", "saturn-model"),
            ("node", "saturn-storage"),
            ("node", "tokio"),
            ("storage", "rocksdb"),
            ("proto", "tonic"),
            ("query-frontend", "saturn-promql"),
            ("promql", "regex"),
        ] {
            assert_eq!(finding(folder, dependency), None, "{folder} -> {dependency}");
        }
    }

    #[test]
    fn an_edge_against_the_direction_is_found() {
        let found = finding("storage", "saturn-ring").expect("found");
        assert_eq!(
            found,
            "a/Cargo.toml:7: storage must not depend on ring: of the workspace it may use encryption, model"
        );
        let found = finding("model", "saturn-proto").expect("found");
        assert!(found.ends_with("it may use nothing"), "{found}");
        assert!(finding("replication", "saturn-storage").is_some());
        assert!(finding("ctl", "saturn-node").is_some());
    }

    #[test]
    fn the_read_and_write_paths_do_not_depend_on_other_services() {
        for (folder, dependency) in [
            ("ingest", "saturn-query-frontend"),
            ("ingest", "saturn-alerting"),
            ("query-frontend", "saturn-ingest"),
            ("api", "saturn-ingest"),
            ("cluster", "saturn-api"),
            ("agent", "saturn-proto"),
        ] {
            assert!(finding(folder, dependency).is_some(), "{folder} -> {dependency}");
        }
    }

    #[test]
    fn external_crates_are_restricted() {
        assert!(finding("ring", "tokio").expect("found").ends_with("ring must not use tokio"));
        assert!(
            finding("node", "rocksdb")
                .expect("found")
                .ends_with("rocksdb belongs in storage only, not in node")
        );
        assert!(finding("replication", "tonic").is_some());
    }

    #[test]
    fn the_table_has_no_cycle_and_no_unknown_name() {
        // A row may only name rows above it.
        for (index, (folder, allowed)) in EDGES.iter().enumerate() {
            for target in *allowed {
                let position = EDGES.iter().position(|(name, _)| name == target);
                assert!(position.is_some_and(|position| position < index), "{folder} -> {target}");
            }
        }
    }
}
