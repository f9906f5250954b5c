//! `saturnctl audit`: searches the audit logs of a cluster, and checks that of a node for tampering.

mod search;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::Subcommand;
use saturn_encryption::Encryption;
use saturn_proto::audit::{AuditChain, BrokenChain, FILES_MAX};
use serde::Serialize;

use crate::api::ApiClient;
use crate::cluster::key_file::KeyFileArg;
use crate::terminal::exit::Exit;
use crate::terminal::output::{Output, print_stderr};
use crate::terminal::table::pluralize;

#[derive(Subcommand)]
pub(crate) enum AuditCommand {
    /// Search the audit logs of all nodes, by default for the last 7 days. The latest entries come first.
    #[command(after_help = "\
Examples:
  saturnctl audit search --tenant payments retention
  saturnctl audit search --actor alice --action revoke --object grafana --last 90d")]
    Search(search::SearchArgs),
    /// Verify that no line of a node's audit log was changed, removed or inserted. The node may be running.
    #[command(
        after_help = "Exit codes: 0 the log is intact, 3 the log was modified, 1 the log could not be read."
    )]
    Verify {
        /// Data directory of the node, or a copy of its `audit` directory.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// Last hash printed by an earlier check. Without it, a truncated or completely rewritten log is not
        /// detected.
        #[arg(long, value_name = "TEXT")]
        expect: Option<String>,
        #[command(flatten)]
        key: KeyFileArg,
    },
}

/// The result of an audit log check.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
#[serde(rename = "Verdict")]
struct AuditReport {
    lines: u64,
    first: Option<String>,
    last: Option<String>,
    /// The hash of the last line. An operator who stores it elsewhere can check later that the log still
    /// contains it.
    last_hash: Option<String>,
    /// Lines that differ from what the node wrote.
    broken: Vec<String>,
}

/// Runs a command. Only a search needs the client.
pub(crate) async fn run(
    api: anyhow::Result<ApiClient>,
    command: &AuditCommand,
    output: Output,
) -> anyhow::Result<Exit> {
    let report = match command {
        AuditCommand::Search(args) => return search::run(&api?, args, output).await,
        AuditCommand::Verify { dir, expect, key } => {
            verify(dir, &key.encryption_of(dir)?, expect.as_deref())?
        }
    };
    output.print(&report, describe)?;
    Ok(if report.broken.is_empty() { Exit::Success } else { Exit::Problem })
}

fn verify(dir: &Path, encryption: &Encryption, mut expected: Option<&str>) -> anyhow::Result<AuditReport> {
    let inner = dir.join("audit");
    let log_dir = if inner.is_dir() { &inner } else { dir };
    let entries = fs::read_dir(log_dir).with_context(|| format!("cannot read {}", log_dir.display()))?;
    let files: std::io::Result<Vec<PathBuf>> = entries.map(|entry| Ok(entry?.path())).collect();
    let is_log = |file: &PathBuf| file.extension().is_some_and(|end| end == "jsonl");
    let (mut files, others): (Vec<_>, Vec<_>) = files?.into_iter().partition(is_log);
    for other in others {
        print_stderr(&format!("skipped {}: not a .jsonl file\n", other.display()));
    }

    // The files are named by month, so this sorts them by time.
    files.sort();
    ensure!(
        !files.is_empty(),
        "{} has no audit log: expected files such as 2026-12.jsonl",
        log_dir.display()
    );
    // Until the node deletes old files, the first line must have no predecessor.
    let last = (files.len() < FILES_MAX).then(String::new);
    let (mut chain, mut report) = (AuditChain { last }, AuditReport::default());
    for file in files {
        let text = fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
        let text = String::from_utf8_lossy(&text);
        // The node may be writing the last line.
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        for (number, line) in whole.lines().enumerate() {
            ensure!(
                encryption.key().is_some() || !Encryption::is_encrypted_line(line.as_bytes()),
                "{} is encrypted: pass --key-file (err-saturn-encryption-key)",
                file.display()
            );
            let line = encryption.decode_line(&file, line.as_bytes()).ok_or(BrokenChain::NotAnEntry);
            match line.and_then(|line| chain.check(&String::from_utf8_lossy(&line))) {
                Ok(entry) => {
                    report.lines += 1;
                    expected.take_if(|hash| chain.last.as_deref() == Some(hash));
                    report.first.get_or_insert_with(|| entry.time.clone());
                    report.last = Some(entry.time);
                }
                Err(broken) => {
                    report.broken.push(format!("{}:{} {broken}", file.display(), number + 1));
                }
            }
        }
    }
    if report.lines == 0 {
        report.broken.push("the log has no valid lines".to_owned());
    }
    report.broken.extend(expected.map(|hash| format!("no line has the hash {hash}")));
    report.last_hash = chain.last.filter(|hash| !hash.is_empty());
    Ok(report)
}

fn describe(report: &AuditReport) -> String {
    let mut text: String = report.broken.iter().map(|line| format!("BROKEN  {line}\n")).collect();
    text += &pluralize(report.lines, "line");
    if let (Some(first), Some(last)) = (&report.first, &report.last) {
        text += &format!(" from {first} to {last}");
    }
    text += if report.broken.is_empty() { ": intact\n" } else { ": MODIFIED\n" };
    if let Some(hash) = &report.last_hash {
        text += &format!("last hash: {hash}\n");
    }
    text
}
