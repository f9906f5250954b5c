//! The format of the audit log: lines of JSON, each with the hash of the line before and its own.
//!
//! A line that was changed, removed or added later breaks the chain. Whoever can write the file can compute all of it
//! anew, so the last hash must be kept elsewhere by those who fear that.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Files that a node keeps, one for each month.
pub const FILES_MAX: usize = 13;
/// Stands before the hash of a line, which is its last field.
const HASH_FIELD: &str = ",\"hash\":\"";
const HASH_CHARS: usize = 64;

/// Something that somebody did, or tried to do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// When, in RFC 3339.
    pub time: String,
    /// The node that was asked.
    pub node: String,
    /// Who: a user, a key, the operator.
    pub who: String,
    /// The address that the request came from.
    pub from: String,
    /// What: method and path of the request, or an event.
    pub what: String,
    /// Whose data it is about, if it is about that of a tenant.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub tenant: String,
    /// Its parameters.
    pub with: String,
    /// The HTTP status of the answer; 0 for events.
    pub status: u16,
}

/// An entry as the file has it, without its own hash.
#[derive(Serialize, Deserialize)]
struct Line {
    previous: String,
    #[serde(flatten)]
    entry: AuditEntry,
}

/// Why a line does not belong where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokenChain {
    /// It is no entry.
    #[error("is no entry of an audit log")]
    NoEntry,
    /// Its own hash is wrong.
    #[error("was changed: its hash is wrong")]
    Changed,
    /// The one before is another one.
    #[error("does not follow the line before: lines were removed or added")]
    Gap,
}

/// The end of a log, to which the next line is chained.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditChain {
    /// The hash of the last line; `None` before the first that is known.
    pub last: Option<String>,
}

impl AuditChain {
    /// The next line of the log, without a line break.
    pub fn add(&mut self, entry: AuditEntry) -> String {
        let line = Line { previous: self.last.take().unwrap_or_default(), entry };
        let text = serde_json::to_string(&line).expect("texts and numbers are JSON");
        let hash = hash_of(&text);
        let open = text.strip_suffix('}').expect("it is an object");
        let sealed = format!("{open}{HASH_FIELD}{hash}\"}}");
        self.last = Some(hash);
        sealed
    }

    /// Checks the next line of a log, and goes on from it even if it is wrong. The first line may follow one that is not
    /// there any more.
    pub fn check(&mut self, sealed: &str) -> Result<AuditEntry, BrokenChain> {
        let split = || {
            let (open, hash) = sealed.strip_suffix("\"}")?.rsplit_once(HASH_FIELD)?;
            (hash.len() == HASH_CHARS).then(|| (format!("{open}}}"), hash.to_owned()))
        };
        let (text, hash) = split().ok_or(BrokenChain::NoEntry)?;
        let line: Line = serde_json::from_str(&text).map_err(|_| BrokenChain::NoEntry)?;
        let before = self.last.replace(hash.clone());
        if hash_of(&text) != hash {
            return Err(BrokenChain::Changed);
        }
        if before.is_some_and(|before| before != line.previous) {
            return Err(BrokenChain::Gap);
        }
        Ok(line.entry)
    }
}

fn hash_of(text: &str) -> String {
    Sha256::digest(text).iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_breaks_the_chain() {
        let mut chain = AuditChain::default();
        let entry =
            |what: &str| AuditEntry { what: what.into(), with: "\"}\n".into(), ..AuditEntry::default() };
        let lines = ["a", "b", "c"].map(|what| chain.add(entry(what)));
        let check = |lines: &[&str]| -> Vec<Result<String, BrokenChain>> {
            let mut chain = AuditChain::default();
            lines.iter().map(|line| chain.check(line).map(|entry| entry.what)).collect()
        };
        let [a, b, c] = [0, 1, 2].map(|line: usize| lines[line].as_str());
        let ok = |what: &str| Ok(what.to_owned());
        assert_eq!(check(&[a, b, c]), [ok("a"), ok("b"), ok("c")]);
        assert_eq!(check(&[b, c]), [ok("b"), ok("c")], "older lines are deleted in time");
        assert_eq!(check(&[a, c]), [ok("a"), Err(BrokenChain::Gap)]);
        let forged = b.replace("\"what\":\"b\"", "\"what\":\"x\"");
        assert_eq!(check(&[a, &forged, c]), [ok("a"), Err(BrokenChain::Changed), ok("c")]);
        let no_entries = check(&["{}", "", &a[..a.len() - 1]]);
        assert!(no_entries.iter().all(|line| *line == Err(BrokenChain::NoEntry)), "{no_entries:?}");
    }
}
