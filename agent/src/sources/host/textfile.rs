//! The textfile collector, which reads metrics from files that other programs write. An invalid file does not
//! affect the others.

use std::path::Path;

use anyhow::ensure;
use saturn_proto::senders::Syntax;

use super::files::Roots;
use crate::health::Health;
use crate::page::{Page, Reading};
use crate::{clock, saved};

/// The directories that node_exporter packages use.
const USUAL_FOLDERS: [&str; 2] =
    ["var/lib/prometheus/node-exporter", "var/lib/node_exporter/textfile_collector"];
const FILE_BYTES_MAX: u64 = 8 << 20;

/// The metrics of all text files, cached until one of the files changes.
pub(super) struct Textfiles {
    patterns: Vec<String>,
    /// The path, size and modification time of each file at the last successful read.
    seen: Option<Vec<(String, u64, i64)>>,
    pub(super) page: Page,
}

fn read(path: &Path, size: u64) -> anyhow::Result<Page> {
    ensure!(
        path.metadata()?.is_file() && size <= FILE_BYTES_MAX,
        "expected a file of at most {} MiB",
        FILE_BYTES_MAX >> 20
    );
    let mut page = Page::default();
    page.read(&std::fs::read(path)?, Syntax::Classic, Reading::default())?;
    ensure!(page.details.is_empty(), "samples in text files must not have timestamps");
    page.series(Reading::default()).1.map(|()| page)
}

impl Textfiles {
    pub(super) fn new(pattern: Option<&str>, roots: &Roots) -> Self {
        let usual = USUAL_FOLDERS.iter().map(|folder| roots.path(folder)).filter(|folder| folder.is_dir());
        let patterns = pattern.map_or_else(
            || usual.map(|folder| folder.display().to_string()).collect(),
            |pattern| vec![pattern.to_owned()],
        );
        Self { patterns, seen: None, page: Page::default() }
    }

    fn list(&self) -> Vec<(String, u64, i64)> {
        let mut files = Vec::new();
        for pattern in &self.patterns {
            let folders = if pattern.contains(['*', '?', '[']) {
                glob::glob(pattern).into_iter().flatten().flatten().collect()
            } else {
                vec![pattern.into()]
            };
            for folder in folders {
                // A missing directory counts as an unreadable file.
                files.extend((!folder.exists()).then(|| (pattern.clone(), 0, 0)));
                for path in saved::names_in(&folder)
                    .iter()
                    .filter(|name| name.ends_with(".prom"))
                    .map(|name| folder.join(name))
                {
                    let (size, time_ms) = path
                        .metadata()
                        .map_or((0, 0), |file| (file.len(), file.modified().map_or(0, clock::unix_ms)));
                    files.push((path.display().to_string(), size, time_ms));
                }
            }
        }
        files
    }

    pub(super) fn collect(&mut self, health: &Health) {
        let files = self.list();
        if self.seen.as_ref() == Some(&files) {
            return;
        }
        let mut outcome = Ok(());
        self.page.clear();
        for (path, size, time_ms) in &files {
            match read(Path::new(path), *size) {
                Ok(page) => {
                    self.page.append(&page);
                    self.page.put(
                        &["node_textfile_mtime_seconds"],
                        &[("file", path)],
                        (time_ms / 1000) as f64,
                    );
                }
                Err(error) => outcome = Err(error.context(path.clone())),
            }
        }
        self.page.put(&["node_textfile_scrape_error"], &[], f64::from(outcome.is_err()));
        self.seen = health.note("text files", outcome).map(|()| files);
    }
}
