//! Evaluates Saturn as a company's platform team would, with the commands and files of the manual.

use anyhow::{Context as _, Result};

use super::readme::run_pages;
use crate::markdown::{beginning_with, page};

/// Replaces each line `#manual PAGE BEGINNING` with the block of that page that begins so.
fn with_manual(script: &str) -> Result<String> {
    let expand = |line: &str| {
        let Some(reference) = line.strip_prefix("#manual ") else { return Ok(format!("{line}\n")) };
        let (path, beginning) = reference.split_once(' ').context("expected a page and a beginning")?;
        Ok(format!("{}\n", beginning_with(&page(&format!("docs/{path}"))?, beginning)?))
    };
    script.lines().map(expand).collect()
}

#[tokio::test]
async fn a_company_gets_quotas_reports_gitops_a_rename_and_an_erasure() -> Result<()> {
    let script = with_manual(include_str!("evaluation.sh"))?;
    run_pages(&format!("\n```sh\n{script}```\n")).await
}
