//! Searches the audit log of this node, from its end.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use jiff::Timestamp;
use saturn_cluster::Encryption;
use saturn_proto::audit::AuditEntry;
use serde::{Deserialize, Serialize};

const CHUNK_BYTES: u64 = 64 << 10;
/// No entry is this long, so the file is damaged.
const LINE_BYTES_MAX: usize = 1 << 20;

/// The conditions of a search. An empty text matches all entries.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AuditSearch {
    /// The earliest time, in Unix milliseconds.
    pub start_ms: Option<i64>,
    /// The latest time.
    pub end_ms: Option<i64>,
    /// A part of the name of the caller, or of its key.
    pub actor: String,
    /// The name of a tenant whose data or settings the entry concerns.
    pub tenant: String,
    /// A part of the action in words, of the method and path, or of the name of the event.
    pub action: String,
    /// A part of the name of the object.
    #[serde(default)]
    pub object: String,
    /// A part of any field.
    pub text: String,
    /// Maximum number of entries.
    pub limit: usize,
}

/// The entries that one node has found.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct AuditMatches {
    /// The latest first, each with its time in Unix nanoseconds.
    pub entries: Vec<(i64, AuditEntry)>,
    /// Whether more entries match.
    pub is_truncated: bool,
    /// Whether the search ran out of time before it reached the oldest entry.
    pub is_unfinished: bool,
    /// The number of lines that are not entries.
    pub damaged_lines: u64,
}

impl AuditSearch {
    /// Reads the monthly files in a directory.
    pub(super) fn run(
        &self,
        directory: &Path,
        encryption: &Encryption,
        deadline: Instant,
    ) -> io::Result<AuditMatches> {
        let mut found = AuditMatches::default();
        for path in self.files(directory)? {
            let mut lines = ReverseLines::open(&path)?;
            while let Some(line) = lines.previous()? {
                if Instant::now() > deadline {
                    return Ok(AuditMatches { is_unfinished: true, ..found });
                }

                let Some((time, entry)) = encryption.decode_line(&path, &line).and_then(|line| parse(&line))
                else {
                    found.damaged_lines += u64::from(!line.is_empty());
                    continue;
                };
                if !self.matches(time.as_millisecond(), &entry) {
                    continue;
                }
                if found.entries.len() == self.limit {
                    return Ok(AuditMatches { is_truncated: true, ..found });
                }
                found.entries.push((i64::try_from(time.as_nanosecond()).unwrap_or(i64::MAX), entry));
            }
        }
        Ok(found)
    }

    /// The files of the months in the time range, the latest first.
    fn files(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let mut files: Vec<PathBuf> = match fs::read_dir(directory) {
            Ok(entries) => entries.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
            // The first entry creates the directory.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };

        let file_at = |ms: Option<i64>| {
            let time = Timestamp::from_millisecond(ms?).ok()?;
            Some(directory.join(format!("{}.jsonl", time.strftime("%Y-%m"))))
        };
        let (first, last) = (file_at(self.start_ms), file_at(self.end_ms));
        files.retain(|file| {
            file.extension().is_some_and(|extension| extension == "jsonl")
                && first.as_ref().is_none_or(|first| file >= first)
                && last.as_ref().is_none_or(|last| file <= last)
        });
        files.sort_by(|a, b| b.cmp(a));
        Ok(files)
    }

    fn matches(&self, time_ms: i64, entry: &AuditEntry) -> bool {
        let has =
            |field: &str, part: &str| part.is_empty() || field.to_lowercase().contains(&part.to_lowercase());
        let AuditEntry { node, who, key_name, from, what, action, object, tenant, with, .. } = entry;
        let fields = [node, who, key_name, from, what, action, object, tenant, with];

        self.start_ms.is_none_or(|start_ms| time_ms >= start_ms)
            && self.end_ms.is_none_or(|end_ms| time_ms <= end_ms)
            && (has(who, &self.actor) || has(key_name, &self.actor))
            && (has(what, &self.action) || has(action, &self.action))
            && has(object, &self.object)
            && (self.tenant.is_empty() || tenant.split('|').any(|tenant| tenant == self.tenant))
            && (fields.iter().any(|field| has(field, &self.text)) || entry.status.to_string() == self.text)
    }
}

fn parse(line: &[u8]) -> Option<(Timestamp, AuditEntry)> {
    let mut entry: AuditEntry = serde_json::from_slice(line).ok()?;
    // Releases up to 0.4.0 stored only the tenant of the request itself.
    entry.tenant = tenants_of(&entry);
    Some((entry.time.parse().ok()?, entry))
}

/// The tenants of an entry, separated by `|`. Requests that change the cluster name theirs in the path or in a parameter.
pub(super) fn tenants_of(entry: &AuditEntry) -> String {
    if !entry.tenant.is_empty() {
        return entry.tenant.clone();
    }

    let in_path = ["/admin/tenants/", "/admin/ingest/", "/admin/recommendations/", "/admin/replication/"]
        .into_iter()
        .filter_map(|prefix| entry.what.split_once(prefix)?.1.split('/').next());
    let in_parameters = entry.with.split(' ').filter_map(|pair| pair.strip_prefix("tenant="));
    Vec::from_iter(in_path.chain(in_parameters)).join("|")
}

/// Reads the lines of a file from the last to the first.
struct ReverseLines {
    file: File,
    /// The offset of `buffer` in the file.
    position: u64,
    buffer: Vec<u8>,
}

impl ReverseLines {
    fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let position = file.metadata()?.len();
        let mut lines = Self { file, position, buffer: Vec::new() };
        // The text after the last line break is empty, or is being written.
        lines.previous()?;
        Ok(lines)
    }

    fn previous(&mut self) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(end) = self.buffer.iter().rposition(|byte| *byte == b'\n') {
                let line = self.buffer.split_off(end + 1);
                self.buffer.pop();
                return Ok(Some(line));
            }
            if self.position == 0 || self.buffer.len() > LINE_BYTES_MAX {
                return Ok(Some(std::mem::take(&mut self.buffer)).filter(|line| !line.is_empty()));
            }

            let bytes = self.position.min(CHUNK_BYTES);
            self.position -= bytes;
            let mut chunk = vec![0; bytes as usize];
            self.file.read_exact_at(&mut chunk, self.position)?;
            chunk.append(&mut self.buffer);
            self.buffer = chunk;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use saturn_proto::audit::AuditChain;

    use super::*;

    #[test]
    fn searches_find_the_latest_matches_of_all_months() {
        let directory = tempfile::tempdir().expect("a folder");
        let mut chain = AuditChain::default();
        let mut line = |time: &str, who: &str, what: &str, with: &str| {
            let [time, who, what, with] = [time, who, what, with].map(str::to_owned);
            chain.add(AuditEntry { time, who, what, with, status: 200, ..AuditEntry::default() }) + "\n"
        };
        let november =
            line("2026-11-30T00:00:00Z", "user Ann", "POST /api/v1/admin/tenants/shop", "set=retention=1d");
        let mut december = line("2026-12-01T00:00:00Z", "operator", "POST /api/v1/admin/keys", "tenant=shop");
        for _ in 0..1000 {
            december += &line("2026-12-02T00:00:00Z", "key 1", "sign-in refused", "tenant=shop-2");
        }
        fs::write(directory.path().join("2026-11.jsonl"), november + "damaged\n").expect("written");
        fs::write(directory.path().join("2026-12.jsonl"), december + "{\"previous\"").expect("written");

        let deadline = Instant::now() + Duration::from_secs(600);
        let run = |search: AuditSearch| {
            search.run(directory.path(), &Encryption::default(), deadline).expect("readable")
        };
        let actors = |search| Vec::from_iter(run(search).entries.into_iter().map(|(_, entry)| entry.who));
        let all = || AuditSearch { limit: 2000, ..AuditSearch::default() };

        let found = run(all());
        assert_eq!((found.entries.len(), found.is_truncated, found.damaged_lines), (1002, false, 1));
        assert!(run(AuditSearch { limit: 1001, ..all() }).is_truncated);
        assert_eq!(actors(AuditSearch { tenant: "shop".into(), ..all() }), ["operator", "user Ann"]);
        assert_eq!(actors(AuditSearch { actor: "ann".into(), ..all() }), ["user Ann"]);
        assert_eq!(actors(AuditSearch { action: "/keys".into(), ..all() }), ["operator"]);
        assert_eq!(actors(AuditSearch { text: "retention".into(), ..all() }), ["user Ann"]);

        let first_ms = "2026-12-01T00:00:00Z".parse().ok().map(Timestamp::as_millisecond);
        assert_eq!(actors(AuditSearch { start_ms: first_ms, end_ms: first_ms, ..all() }), ["operator"]);

        let late = all()
            .run(directory.path(), &Encryption::default(), Instant::now() - Duration::from_millis(1))
            .expect("readable");
        assert!(late.is_unfinished);
    }
}
