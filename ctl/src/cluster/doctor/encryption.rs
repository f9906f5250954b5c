//! Findings about the encryption of data directories.

use saturn_proto::report::{EncryptionReport, NodeReport};

use super::finding::{Finding, Severity, finding};
use crate::terminal::table::pluralize;

const CHECK: &str = "encryption";

/// Returns nothing for a cluster without encryption.
pub(super) fn findings(nodes: &[NodeReport]) -> Vec<Finding> {
    if nodes.iter().all(|node| node.encryption.is_none()) {
        return Vec::new();
    }

    let mut findings = Vec::new();
    for node in nodes {
        let Some(report) = &node.encryption else {
            let detail = "is not encrypted, unlike other nodes: set --storage.encryption-key-file";
            findings.push(finding(Severity::Warn, &node.id, CHECK, detail));
            continue;
        };
        if let Some(problem) = &report.key_problem {
            let detail = format!("may not start again: {problem} (err-saturn-encryption-key)");
            findings.push(finding(Severity::Fail, &node.id, CHECK, detail));
        }
        let severity = if report.is_complete { Severity::Ok } else { Severity::Warn };
        let detail = format!("{}; master key {}", describe_files(report), report.master_key_id);
        findings.push(finding(severity, &node.id, CHECK, detail));
    }
    findings
}

fn describe_files(report: &EncryptionReport) -> String {
    if report.is_complete {
        return "no plain file is left".to_owned();
    }

    let mut text = match report.plain_files {
        Some(count) => format!("{} left", pluralize(count, "plain file")),
        None => "the files are not checked yet".to_owned(),
    };
    if let Some(problem) = &report.activation_problem {
        text += &format!(": {problem}");
    }
    if !report.plain_directories.is_empty() {
        let directories = report.plain_directories.join(", ");
        text += &format!(". The node does not use or encrypt {directories}: move or delete them");
    }
    text
}
