//! Generates the error reference from the messages in the sources.

use std::collections::BTreeSet;
use std::process::Command;

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The sections of the page.
const PARTS: [(&str, &str); 8] = [
    ("Writes", "ingest/src formats/src proto/src model/src"),
    ("Queries", "query-frontend/src promql/src"),
    ("Access and limits", "api/src"),
    ("Rules and alerts", "alerting/src ruler/src"),
    ("Storage and archive", "node/src/archiver storage/src archive/src"),
    ("Nodes and cluster", "node/src cluster/src replication/src ring/src"),
    ("saturnctl", "ctl/src"),
    ("The agent", "agent/src"),
];

/// How a message reaches the user, and the macros and constructors that produce it.
const KINDS: [(&str, &str); 12] = [
    ("log: error", "error!"),
    ("log: warning", "warn!"),
    ("400", "::bad_data IngestError::invalid ClusterError::Invalid"),
    ("401", "::unauthorized"),
    ("403", "::forbidden"),
    ("404", "::not_found ClusterError::NotFound"),
    ("409", "::conflict ClusterError::Unsafe"),
    ("415", "::unsupported"),
    ("429", "::too_many"),
    ("500", "::internal"),
    ("503", "::unavailable ClusterError::Unavailable"),
    ("", "error bail! ensure! anyhow! context Err WrongUsage ::Invalid ::Conflict"),
];

const HEAD: &str = "<!-- Written by `make reference`. -->
# Errors

| status | `errorType` | what it means | what to do |
|---|---|---|---|
| 400 | `bad_data` | The request is wrong. Of a write, the valid series are stored. | Correct it; do not repeat it. |
| 401 | `unauthorized` | The credential is missing or wrong. | Send [an API key](../security.md#api-keys). |
| 403 | `forbidden` | The credential does not allow this, or the tenant is suspended. | Look at `/-/whoami`. |
| 404 | `not_found` | There is no such thing. | |
| 409 | `conflict` | The change would lose data, or somebody else was first. | Read the text before you force it. |
| 413 | `bad_data` | The request is too large. | Send less at once, or raise [the limit](../tenants.md#limits). |
| 415 | | The node does not take this encoding. | See [send](../send.md). |
| 422 | `execution` | The query cannot be evaluated, or reads too much. | Narrow it; `saturnctl query explain`. |
| 429 | `too_many_requests` | The tenant or key is over its rate. | Wait as `Retry-After` says. |
| 500 | `internal` | A defect. With `admin APIs disabled`: the node lacks `--web.enable-admin-api`. | Read the log of the node. |
| 503 | `unavailable`, `timeout` | Too few replicas, or too little memory, disk or time. | Try again; [`saturnctl doctor`](../operating/bad-days.md). |

Below are the texts, each with the file that has it. `…` stands for a value. A text without a status or level is printed, or is part of another.
Texts that are put together from parts are not here, such as mistakes in queries and templates. `saturnctl` also has [exit codes](../saturnctl.md#exit-codes).
";

/// A string literal as users see it. `None` if it is not a sentence.
fn sentence(literal: &str) -> Option<String> {
    let joined: String =
        literal.strip_prefix('"')?.strip_suffix('"')?.split("\\\n").map(str::trim_start).collect();
    let mut parts = joined.split('{');
    let first = parts.next()?.to_owned();
    let text = parts.fold(first, |text, part| text + "…" + part.rsplit('}').next().unwrap_or_default());
    let text = text.replace("\\\"", "\"").replace("\\n", " ").replace('|', "\\|").replace('<', "&lt;");
    (text.split(' ').filter(|word| word.contains(char::is_alphabetic)).count() > 2).then_some(text)
}

/// Collects the sentences in the arguments of error constructors.
fn find(tokens: TokenStream, kind: Option<&'static str>, found: &mut Vec<(String, &'static str)>) {
    let mut before = String::new();
    for token in tokens {
        match token {
            TokenTree::Literal(literal) => found.extend(sentence(&literal.to_string()).zip(kind)),
            TokenTree::Group(_) if before.ends_with("expect") => {}
            TokenTree::Group(group) => {
                let is_call = group.delimiter() == Delimiter::Parenthesis;
                let own = KINDS
                    .iter()
                    .find(|(_, names)| is_call && names.split(' ').any(|name| before.ends_with(name)));
                find(group.stream(), own.map(|(kind, _)| *kind).or(kind), found);
                before.clear();
            }
            word => before += &word.to_string(),
        }
    }
}

#[test]
fn the_reference_has_every_error() -> anyhow::Result<()> {
    let files = Command::new("git").args(["ls-files", "*.rs", ":!*test*"]).current_dir("..").output()?.stdout;
    let mut files: Vec<&str> = str::from_utf8(&files)?.lines().collect();
    let mut page = HEAD.to_owned();
    for (title, folders) in PARTS {
        let mut rows = BTreeSet::new();
        for file in files.extract_if(.., |file| folders.split(' ').any(|folder| file.starts_with(folder))) {
            let (source, mut found) = (std::fs::read_to_string(format!("../{file}"))?, Vec::new());
            let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            find(code.parse().expect(file), None, &mut found);
            rows.extend(found.iter().map(|(text, kind)| format!("| {text} | {kind} | `{file}` |\n")));
        }
        page += &format!("\n## {title}\n\n| text | comes as | file |\n|---|---|---|\n");
        page.extend(rows);
    }
    expect_test::expect_file!["../../docs/reference/errors.md"].assert_eq(&page);
    Ok(())
}
