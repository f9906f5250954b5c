//! Stores the dictionaries of regular collections, one file each, with a link from each source to its
//! latest dictionary.
//!
//! After a restart, the links tell the agent which series have disappeared in the meantime. The latest
//! dictionaries also tell it which series another source continues.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use saturn_formats::collection::Dictionary;
use saturn_formats::snappy;
use saturn_model::Labels;
use xxhash_rust::xxh3::xxh3_64;

use crate::cipher::Cipher;
use crate::fs_util;
use crate::platform;

const DIRECTORIES: [&str; 2] = ["dictionaries", "sources"];

pub(super) fn pack(dictionary: &Dictionary) -> Vec<u8> {
    snappy::compress(&dictionary.to_bytes())
}

pub(super) fn unpack(packed: &[u8]) -> Option<Arc<Dictionary>> {
    Dictionary::from_bytes(&snappy::decompress(packed, usize::MAX).ok()?).ok().map(Arc::new)
}

/// Encrypts the dictionaries of a spool that are still plain.
pub(super) fn encrypt_files(spool: &Path, cipher: &Cipher) -> io::Result<()> {
    let directory = spool.join(DIRECTORIES[0]);
    if !directory.exists() {
        return Ok(());
    }

    for entry in std::fs::read_dir(&directory)? {
        fs_util::encrypt_state(&entry?.path(), cipher)?;
    }
    platform::files::sync(&directory)
}

#[derive(Default)]
struct SourceState {
    id: u128,
    /// `None` until the source produces a collection in this run.
    dictionary: Option<Arc<Dictionary>>,
    collections: u8,
    /// The earliest time for this source's stale markers, because another source wrote some of the same series
    /// until then.
    shared_until_ms: i64,
    /// The labels that all series have, cached for a dictionary that is only on disk.
    common_labels: OnceCell<Labels>,
    /// The sorted hashes of the series, computed only if another source may have the same series.
    hashes: OnceCell<Box<[u64]>>,
}

fn hash(labels: &Labels) -> u64 {
    xxh3_64(labels.as_encoded().as_bytes())
}

pub(super) struct Dictionaries {
    directory: PathBuf,
    cipher: Cipher,
    /// The size of each dictionary file, by id.
    files: HashMap<u128, usize>,
    sources: HashMap<u64, SourceState>,
}

impl Dictionaries {
    pub(super) fn open(directory: &Path, cipher: Cipher) -> Self {
        let mut this =
            Self { directory: directory.to_owned(), cipher, files: HashMap::new(), sources: HashMap::new() };
        let [files, links] = DIRECTORIES.map(|name| fs_util::list_dir(directory.join(name)));
        for id in files.iter().filter_map(|name| u128::from_str_radix(name, 16).ok()) {
            this.files.insert(id, this.file(id).metadata().map_or(0, |file| file.len() as usize));
        }
        for source in links.iter().filter_map(|name| u64::from_str_radix(name, 16).ok()) {
            let target = platform::files::read_link(&this.link(source)).unwrap_or_default();
            let id = target.file_name().and_then(|name| u128::from_str_radix(name.to_str()?, 16).ok());
            this.sources.insert(source, SourceState { id: id.unwrap_or_default(), ..SourceState::default() });
        }
        this
    }

    pub(super) fn directories(&self) -> [PathBuf; 2] {
        DIRECTORIES.map(|name| self.directory.join(name))
    }

    pub(super) fn file(&self, id: u128) -> PathBuf {
        self.directory.join(format!("dictionaries/{id:032x}"))
    }

    fn link(&self, source: u64) -> PathBuf {
        self.directory.join(format!("sources/{source:016x}"))
    }

    pub(super) fn bytes(&self) -> usize {
        self.files.values().sum()
    }

    pub(super) fn has_file(&self, id: u128) -> bool {
        self.files.contains_key(&id)
    }

    pub(super) fn get(&self, source: u64, id: u128) -> Option<Arc<Dictionary>> {
        let latest = self
            .sources
            .get(&source)
            .filter(|state| state.id == id)
            .and_then(|state| state.dictionary.clone());
        latest.or_else(|| unpack(&fs_util::read_state(&self.file(id), &self.cipher)?))
    }

    pub(super) fn latest_id(&self, source: u64) -> Option<u128> {
        self.sources.get(&source).map(|state| state.id)
    }

    /// The sources from earlier runs that have produced no collection in this run.
    pub(super) fn unclaimed(&self) -> Vec<u64> {
        self.sources
            .iter()
            .filter(|(_, state)| state.dictionary.is_none())
            .map(|(source, _)| *source)
            .collect()
    }

    /// Removes the series that another source has from `gone`, the series that `source` ends at `time_ms`. They
    /// all have the labels `common`. Returns the time for the stale markers of the remaining series.
    ///
    /// Receivers accept samples in any order, so a marker would cut a gap into the other source's samples. The
    /// last source that has a series ends it.
    pub(super) fn retain_ended(
        &mut self,
        source: u64,
        common: &Labels,
        gone: &mut Vec<Labels>,
        time_ms: i64,
    ) -> i64 {
        let time_ms = self.sources.get(&source).map_or(time_ms, |state| time_ms.max(state.shared_until_ms));
        let mut continuing = Vec::new();
        for (other, state) in self.sources.iter().filter(|(other, _)| **other != source) {
            let load = || self.get(*other, state.id);
            let other_common = match &state.dictionary {
                Some(dictionary) => dictionary.common_labels(),
                None => state.common_labels.get_or_init(|| {
                    load().map(|dictionary| dictionary.common_labels().clone()).unwrap_or_default()
                }),
            };
            // This rules out nearly all sources, because they differ in `instance` or `job`.
            if other_common.iter().any(|(name, value)| common.get(name).is_some_and(|own| own != value)) {
                continue;
            }
            let hashes = state.hashes.get_or_init(|| {
                let mut hashes: Box<[u64]> = load()
                    .iter()
                    .flat_map(|dictionary| dictionary.iter())
                    .map(|series| hash(&series.labels))
                    .collect();
                hashes.sort_unstable();
                hashes
            });
            let before = gone.len();
            gone.retain(|labels| hashes.binary_search(&hash(labels)).is_err());
            continuing.extend((gone.len() < before).then_some(*other));
        }
        for other in continuing {
            self.sources
                .entry(other)
                .and_modify(|state| state.shared_until_ms = state.shared_until_ms.max(time_ms));
        }
        time_ms
    }

    /// Records a regular collection. Returns its sequence number, and the number of bytes written for its
    /// dictionary.
    pub(super) fn record(&mut self, source: u64, dictionary: &Arc<Dictionary>) -> (u8, usize) {
        let id = dictionary.id();
        let collections = self.sources.get(&source).map_or(0, |state| state.collections.wrapping_add(1));
        let state = self.sources.entry(source).or_default();
        let is_unchanged = state.id == id && state.dictionary.is_some();
        if !is_unchanged {
            *state = SourceState { id, shared_until_ms: state.shared_until_ms, ..SourceState::default() };
        }
        (state.dictionary, state.collections) = (Some(Arc::clone(dictionary)), collections);
        if is_unchanged && self.has_file(id) {
            return (collections, 0);
        }
        let written = self.store(dictionary);
        // The link changes last and atomically, so that after a crash it names a dictionary that exists.
        let new = self.link(source).with_extension("new");
        let _ = std::fs::remove_file(&new);
        let linked = platform::files::create_link(&new, &format!("../dictionaries/{id:032x}"));
        if linked.and_then(|()| std::fs::rename(new, self.link(source))).is_err() {
            let _ = std::fs::remove_file(self.link(source));
        }
        (collections, written)
    }

    /// Gives a dictionary a file. Returns the number of bytes written.
    fn store(&mut self, dictionary: &Dictionary) -> usize {
        let id = dictionary.id();
        // Verify an existing file, because a power cut may have corrupted it. Without a file, each record
        // embeds the dictionary.
        if self.has_file(id) && fs_util::read_state(&self.file(id), &self.cipher).is_some() {
            return 0;
        }
        let packed = pack(dictionary);
        match fs_util::write_state(&self.file(id), &packed, &self.cipher) {
            Ok(()) => self.files.insert(id, packed.len()),
            Err(_) => {
                let _ = std::fs::remove_file(self.file(id).with_extension("new"));
                self.files.remove(&id)
            }
        };
        packed.len()
    }

    pub(super) fn forget(&mut self, source: u64) {
        if self.sources.remove(&source).is_some() {
            let _ = std::fs::remove_file(self.link(source));
        }
    }

    /// Removes the files that no source or segment refers to.
    pub(super) fn sweep(&mut self, is_in_segment: impl Fn(&u128) -> bool) {
        let latest: std::collections::HashSet<_> = self.sources.values().map(|state| state.id).collect();
        let unused: Vec<_> =
            self.files.extract_if(|id, _| !latest.contains(id) && !is_in_segment(id)).collect();
        for (id, _) in unused {
            let _ = std::fs::remove_file(self.file(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use saturn_formats::collection::DictionaryEntry;

    use super::*;

    fn series(instance: &str, names: &[&str]) -> Vec<Labels> {
        let labels = |name| Labels::from_pairs([("__name__", name), ("instance", instance)]).expect("valid");
        names.iter().copied().map(labels).collect()
    }

    #[test]
    fn the_last_source_of_a_series_ends_it() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let mut all = Dictionaries::open(directory.path(), Cipher::default());
        all.directories().iter().try_for_each(std::fs::create_dir)?;
        let sources = [series("a", &["x", "y"]), series("a", &["y", "z"]), series("b", &["x", "y"])];
        for (source, labels) in (0..).zip(&sources) {
            all.record(
                source,
                &Dictionary::new(labels.iter().cloned().map(DictionaryEntry::new).collect()).into(),
            );
        }
        // The second round has the dictionaries only on disk, as after a reload.
        for mut all in [all, Dictionaries::open(directory.path(), Cipher::default())] {
            let common = Labels::from_pairs([("instance", "a")])?;
            let mut gone = sources[0].clone();
            assert_eq!((all.retain_ended(0, &common, &mut gone, 20), gone), (20, series("a", &["x"])));
            all.sources.remove(&0);
            // A backdated marker must not precede the last sample of the source that ended first.
            let mut gone = sources[1].clone();
            assert_eq!((all.retain_ended(1, &common, &mut gone, 10), gone), (20, sources[1].clone()));
        }
        Ok(())
    }
}
