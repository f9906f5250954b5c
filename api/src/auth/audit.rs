//! Audit log of this node: administrative changes and denied requests.
//!
//! There is one file per month in the directory `audit` of the data directory, in the format of
//! `saturn_proto::audit`. A dedicated thread writes the files, so a slow disk delays only the requests that
//! change something.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use saturn_cluster::Encryption;
use saturn_proto::audit::{AuditChain, AuditEntry, FILES_MAX};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::audit_search::{AuditMatches, AuditSearch, tenants_of};

/// Maximum number of entries that wait to be written.
const QUEUE_MAX: usize = 1024;
/// How long a request waits for its entry to reach the disk.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a search may take, including its wait for others.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent searches.
const SEARCHES_MAX: usize = 2;
/// Fields are truncated to this many characters.
const TEXT_CHARS_MAX: usize = 2000;
/// The secret of an API key is longer than this, and no word in a metric name is.
const SECRET_CHARS_MIN: usize = 32;

/// An entry, and the channel that reports when it is on disk.
type QueuedEntry = (AuditEntry, Option<oneshot::Sender<()>>);

/// Handle to the audit log. Clones share the same log.
#[derive(Clone)]
pub struct AuditLog {
    node: String,
    entries: mpsc::Sender<QueuedEntry>,
    lost: Counter,
    directory: PathBuf,
    encryption: Encryption,
    searches: Arc<Semaphore>,
}

impl AuditLog {
    /// Starts writing to a directory. Write errors are logged and the entries are lost, because the audit log
    /// must not stop the database.
    pub fn start(directory: PathBuf, encryption: Encryption, node: &str, registry: &mut Registry) -> Self {
        let (entries, queue) = mpsc::channel(QUEUE_MAX);
        let audit = Self {
            node: node.to_owned(),
            entries,
            lost: Counter::default(),
            directory: directory.clone(),
            encryption: encryption.clone(),
            searches: Arc::new(Semaphore::new(SEARCHES_MAX)),
        };
        let help = "Audit log entries that could not be written";
        registry.register("saturn_audit_entries_lost", help, audit.lost.clone());
        let lost = audit.lost.clone();
        std::thread::Builder::new()
            .name("audit log".into())
            .spawn(move || write_all(&directory, &encryption, queue, &lost))
            .expect("a process that starts can have threads");
        audit
    }

    /// Records an entry and waits until it is on disk, for at most [`WRITE_TIMEOUT`].
    pub(crate) async fn record(&self, entry: AuditEntry) {
        let (written, is_written) = oneshot::channel();
        let sent = async {
            if self.entries.send((self.complete(entry), Some(written))).await.is_ok() {
                let _ = is_written.await;
            }
        };
        let _ = tokio::time::timeout(WRITE_TIMEOUT, sent).await;
    }

    /// Records an entry without waiting.
    pub(crate) fn record_in_background(&self, entry: AuditEntry) {
        if self.entries.try_send((self.complete(entry), None)).is_err() {
            self.lost.inc();
        }
    }

    /// Searches the files of this node.
    ///
    /// # Errors
    ///
    /// If they cannot be read, or other searches take too long.
    pub async fn search(&self, search: AuditSearch) -> io::Result<AuditMatches> {
        let deadline = Instant::now() + SEARCH_TIMEOUT;
        let turn = tokio::time::timeout(SEARCH_TIMEOUT, Arc::clone(&self.searches).acquire_owned()).await?;

        let directory = self.directory.clone();
        let encryption = self.encryption.clone();
        let searching = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            search.run(&directory, &encryption, deadline)
        });
        searching.await?
    }

    fn complete(&self, entry: AuditEntry) -> AuditEntry {
        let clean = |text: &str| redact(text, TEXT_CHARS_MAX);
        AuditEntry {
            time: jiff::Timestamp::now().to_string(),
            node: self.node.clone(),
            who: clean(&entry.who),
            what: clean(&entry.what),
            action: clean(&entry.action),
            object: clean(&entry.object),
            tenant: clean(&tenants_of(&entry)),
            with: clean(&entry.with),
            ..entry
        }
    }
}

/// Truncates a string from the caller and removes the secrets of API keys, which users sometimes send as a
/// user or tenant name.
pub(crate) fn redact(text: &str, chars_max: usize) -> String {
    let mut truncated: String = text.chars().take(chars_max).collect();
    if truncated.len() < text.len() {
        truncated += "...";
    }
    let keys = truncated
        .split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| saturn_cluster::is_api_key(word));
    let secrets = keys.flat_map(|key| key.split('_')).filter(|part| part.len() >= SECRET_CHARS_MIN);
    secrets.fold(truncated.clone(), |text, secret| text.replace(secret, "..."))
}

fn write_all(
    directory: &Path,
    encryption: &Encryption,
    mut queue: mpsc::Receiver<QueuedEntry>,
    lost: &Counter,
) {
    let mut log = None;
    let mut last_error = String::new();
    while let Some((entry, written)) = queue.blocking_recv() {
        match write(directory, encryption, &mut log, entry) {
            Ok(()) => last_error.clear(),
            Err(error) => {
                // A partly written line is truncated when the file is reopened.
                log = None;
                lost.inc();
                let error = error.to_string();
                if error != last_error {
                    tracing::error!(error, folder = %directory.display(), "cannot write the audit log; entries are lost");
                }
                last_error = error;
            }
        }
        if let Some(written) = written {
            let _ = written.send(());
        }
    }
}

/// The file of the current month.
struct LogFile {
    month: String,
    path: PathBuf,
    file: File,
    chain: AuditChain,
}

fn write(
    directory: &Path,
    encryption: &Encryption,
    log: &mut Option<LogFile>,
    entry: AuditEntry,
) -> io::Result<()> {
    let month = entry.time.get(..7).unwrap_or_default().to_owned();
    let log = match log.take_if(|log| log.month == month) {
        Some(current) => log.insert(current),
        None => log.insert(LogFile::open(directory, encryption, month)?),
    };
    let mut line = encryption.encode_line(&log.path, log.chain.add(entry).into())?;
    line.push(b'\n');
    log.file.write_all(&line)?;
    log.file.sync_data()
}

impl LogFile {
    fn open(directory: &Path, encryption: &Encryption, month: String) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let path = directory.join(format!("{month}.jsonl"));
        let mut earlier: Vec<PathBuf> =
            fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?;
        earlier.retain(|file| *file != path && file.extension().is_some_and(|end| end == "jsonl"));
        earlier.sort();
        while earlier.len() >= FILES_MAX {
            fs::remove_file(earlier.remove(0))?;
        }
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(&path)?;
        // Damage must not end the log. `saturnctl audit verify` reports it.
        let mut text = Vec::new();
        if file.read_to_end(&mut text).is_err() {
            text.clear();
        }
        // The node stopped while it was writing the last line.
        let whole = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        if whole < text.len() {
            file.set_len(whole as u64)?;
            file.seek(io::SeekFrom::End(0))?;
        }
        text.truncate(whole);

        let mut last_file = &path;
        if let Some(previous) = earlier.last().filter(|_| whole == 0) {
            text = fs::read(previous).unwrap_or_default();
            last_file = previous;
        }
        let text = String::from_utf8_lossy(&text);
        let mut chain = AuditChain::default();
        if let Some(last) =
            text.lines().last().and_then(|last| encryption.decode_line(last_file, last.as_bytes()))
        {
            let _ = chain.check(&String::from_utf8_lossy(&last));
        }
        Ok(Self { month, path, file, chain })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_chain_continues_in_the_next_file_and_after_a_crash() {
        let directory = tempfile::tempdir().expect("a folder");
        let entry = |time: &str| AuditEntry { time: time.into(), ..AuditEntry::default() };
        let mut log = None;
        for time in ["2026-11-30T", "2026-12-01T"] {
            write(directory.path(), &Encryption::default(), &mut log, entry(time)).expect("written");
        }
        let december = directory.path().join("2026-12.jsonl");
        let mut torn = fs::read_to_string(&december).expect("there");
        torn.push_str("{\"previous\"");
        fs::write(&december, torn).expect("written");
        write(directory.path(), &Encryption::default(), &mut None, entry("2026-12-02T")).expect("written");
        let text = fs::read_to_string(directory.path().join("2026-11.jsonl")).expect("there")
            + &fs::read_to_string(december).expect("there");
        let mut chain = AuditChain::default();
        let times: Vec<String> = text.lines().map(|line| chain.check(line).expect("unbroken").time).collect();
        assert_eq!(times, ["2026-11-30T", "2026-12-01T", "2026-12-02T"]);
    }

    #[test]
    fn old_files_are_deleted() {
        let directory = tempfile::tempdir().expect("a folder");
        for month in 1..=20 {
            let time = format!("{}-{:02}-01T", 2025 + month / 13, (month - 1) % 12 + 1);
            write(
                directory.path(),
                &Encryption::default(),
                &mut None,
                AuditEntry { time, ..AuditEntry::default() },
            )
            .expect("written");
        }
        assert_eq!(fs::read_dir(directory.path()).expect("a folder").count(), FILES_MAX);
    }
}
