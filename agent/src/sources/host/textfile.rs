//! The textfile collector, which reads metrics from files that other programs write. An invalid file does not
//! affect the others.

use std::path::Path;

use anyhow::ensure;

use crate::exposition::{Exposition, ParseOptions};
use crate::health::Health;
use crate::platform::host::{PREFIX, Roots, textfile_directories};
use crate::{clock, fs_util};

const FILE_BYTES_MAX: u64 = 8 << 20;

/// The metrics of all text files, cached until one of the files changes.
pub(super) struct Textfiles {
    patterns: Vec<String>,
    /// The path, size and modification time of each file at the last successful read.
    seen: Option<Vec<(String, u64, i64)>>,
    pub(super) metrics: Exposition,
}

fn read(path: &Path, size: u64) -> anyhow::Result<Exposition> {
    ensure!(
        path.metadata()?.is_file() && size <= FILE_BYTES_MAX,
        "expected a file of at most {} MiB",
        FILE_BYTES_MAX >> 20
    );
    let mut metrics = Exposition::default();
    metrics.parse_user_text(&std::fs::read(path)?)?;
    ensure!(metrics.details.is_empty(), "samples in text files must not have timestamps");
    metrics.series(ParseOptions::default()).1.map(|()| metrics)
}

impl Textfiles {
    pub(super) fn new(pattern: Option<&str>, roots: &Roots) -> Self {
        let defaults = textfile_directories(roots).into_iter().filter(|directory| directory.is_dir());
        let patterns = pattern.map_or_else(
            || defaults.map(|directory| directory.display().to_string()).collect(),
            |pattern| vec![pattern.to_owned()],
        );
        Self { patterns, seen: None, metrics: Exposition::default() }
    }

    fn list(&self) -> Vec<(String, u64, i64)> {
        let mut files = Vec::new();
        for pattern in &self.patterns {
            let directories = if pattern.contains(['*', '?', '[']) {
                glob::glob(pattern).into_iter().flatten().flatten().collect()
            } else {
                vec![pattern.into()]
            };
            for directory in directories {
                // A missing directory counts as an unreadable file.
                files.extend((!directory.exists()).then(|| (pattern.clone(), 0, 0)));
                for path in fs_util::list_dir(&directory)
                    .iter()
                    .filter(|name| name.ends_with(".prom"))
                    .map(|name| directory.join(name))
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
        self.metrics.clear();
        for (path, size, time_ms) in &files {
            match read(Path::new(path), *size) {
                Ok(metrics) => {
                    self.metrics.append(&metrics);
                    self.metrics.put(
                        &[PREFIX, "textfile_mtime_seconds"],
                        &[("file", path)],
                        (time_ms / 1000) as f64,
                    );
                }
                Err(error) => outcome = Err(error.context(path.clone())),
            }
        }
        self.metrics.put(&[PREFIX, "textfile_scrape_error"], &[], f64::from(outcome.is_err()));
        self.seen = health.record("textfile collector", outcome).map(|()| files);
    }
}
