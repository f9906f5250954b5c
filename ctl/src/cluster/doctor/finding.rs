//! The result of a check.

use serde::Serialize;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[serde(rename = "Verdict")]
pub(super) enum Severity {
    Ok,
    Warn,
    Fail,
}

/// The result of one check.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) verdict: Severity,
    pub(super) subject: String,
    pub(super) check: &'static str,
    pub(super) detail: String,
}

pub(super) fn finding(
    verdict: Severity,
    subject: &str,
    check: &'static str,
    detail: impl Into<String>,
) -> Finding {
    Finding { verdict, subject: subject.into(), check, detail: detail.into() }
}
