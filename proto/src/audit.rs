//! The format of the audit log: JSON lines that form a hash chain. Each line has the hash of the previous
//! line and its own.
//!
//! A line that was changed, removed or inserted later breaks the chain. An attacker who can write the file
//! can recompute the whole chain, so operators who need to detect that must keep the last hash elsewhere.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Number of monthly log files that a node keeps.
pub const FILES_MAX: usize = 13;
/// The prefix of a line's hash, which is its last field.
const HASH_FIELD: &str = ",\"hash\":\"";
const HASH_CHARS: usize = 64;

/// An action that a caller performed or attempted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// The time, in RFC 3339.
    pub time: String,
    /// The node that received the request.
    pub node: String,
    /// The caller: a user, an API key, or the operator.
    pub who: String,
    /// The name of the caller's API key.
    #[serde(default, rename = "keyName", skip_serializing_if = "String::is_empty")]
    pub key_name: String,
    /// The address that the request came from.
    pub from: String,
    /// The method and path of the request, or the name of an event.
    pub what: String,
    /// The action in words. Empty for events and denied requests, and in entries of releases up to 0.4.0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub action: String,
    /// The name of the key, node, rule group or other object that it concerns, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub object: String,
    /// The tenants whose data, settings or keys it concerns, separated by `|`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub tenant: String,
    /// The request's parameters.
    pub with: String,
    /// The HTTP status of the response, or 0 for events.
    pub status: u16,
}

/// An entry as it is stored in the file, without its own hash.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Line")]
struct ChainedEntry {
    previous: String,
    #[serde(flatten)]
    entry: AuditEntry,
}

/// Error for a line that breaks the hash chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrokenChain {
    /// The line is not an audit entry.
    #[error("is not an audit log entry")]
    NotAnEntry,
    /// The line's own hash is wrong.
    #[error("was modified: hash mismatch")]
    Changed,
    /// The line's `previous` hash does not match the line before it.
    #[error("does not follow the previous line: lines were removed or added")]
    Gap,
}

/// The end of a log, to which the next line is chained.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditChain {
    /// The hash of the last line, or `None` before the first known line.
    pub last: Option<String>,
}

impl AuditChain {
    /// Appends an entry to the chain, and returns its line without a line break.
    pub fn add(&mut self, entry: AuditEntry) -> String {
        let line = ChainedEntry { previous: self.last.take().unwrap_or_default(), entry };
        let text = serde_json::to_string(&line).expect("texts and numbers are JSON");
        let hash = hash_of(&text);
        let open = text.strip_suffix('}').expect("it is an object");
        let hashed_line = format!("{open}{HASH_FIELD}{hash}\"}}");
        self.last = Some(hash);
        hashed_line
    }

    /// Verifies the next line of a log. After a wrong hash or a gap, the chain continues from that line. The
    /// first line may follow one that no longer exists.
    pub fn check(&mut self, hashed_line: &str) -> Result<AuditEntry, BrokenChain> {
        let split = || {
            let (open, hash) = hashed_line.strip_suffix("\"}")?.rsplit_once(HASH_FIELD)?;
            (hash.len() == HASH_CHARS).then(|| (format!("{open}}}"), hash.to_owned()))
        };
        let (text, hash) = split().ok_or(BrokenChain::NotAnEntry)?;
        let line: ChainedEntry = serde_json::from_str(&text).map_err(|_| BrokenChain::NotAnEntry)?;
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
    hex::encode(Sha256::digest(text))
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
        assert!(no_entries.iter().all(|line| *line == Err(BrokenChain::NotAnEntry)), "{no_entries:?}");
    }
}
