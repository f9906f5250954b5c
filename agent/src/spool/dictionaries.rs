//! Stores the dictionaries of regular collections, one file each, with a symlink from each source to its
//! latest dictionary.
//!
//! After a restart, the symlinks tell the agent which series have disappeared in the meantime.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use saturn_formats::collection::Dictionary;
use saturn_formats::snappy;

use crate::fs_util;

const DIRECTORIES: [&str; 2] = ["dictionaries", "sources"];

pub(super) fn pack(dictionary: &Dictionary) -> Vec<u8> {
    snappy::compress(&dictionary.to_bytes())
}

pub(super) fn unpack(packed: &[u8]) -> Option<Arc<Dictionary>> {
    Dictionary::from_bytes(&snappy::decompress(packed, usize::MAX).ok()?).ok().map(Arc::new)
}

struct SourceState {
    id: u128,
    /// `None` until the source produces a collection in this run.
    dictionary: Option<Arc<Dictionary>>,
    collections: u8,
}

pub(super) struct Dictionaries {
    directory: PathBuf,
    /// The size of each dictionary file, by id.
    files: HashMap<u128, usize>,
    sources: HashMap<u64, SourceState>,
}

impl Dictionaries {
    pub(super) fn open(directory: &Path) -> Self {
        let mut this =
            Self { directory: directory.to_owned(), files: HashMap::new(), sources: HashMap::new() };
        let [files, links] = DIRECTORIES.map(|name| fs_util::list_dir(directory.join(name)));
        for id in files.iter().filter_map(|name| u128::from_str_radix(name, 16).ok()) {
            this.files.insert(id, this.file(id).metadata().map_or(0, |file| file.len() as usize));
        }
        for source in links.iter().filter_map(|name| u64::from_str_radix(name, 16).ok()) {
            let target = this.link(source).read_link().unwrap_or_default();
            let id = target.file_name().and_then(|name| u128::from_str_radix(name.to_str()?, 16).ok());
            this.sources
                .insert(source, SourceState { id: id.unwrap_or_default(), dictionary: None, collections: 0 });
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
        latest.or_else(|| unpack(&fs_util::read_state(&self.file(id))?))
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

    /// Records a regular collection. Returns its sequence number, and the number of bytes written for its
    /// dictionary.
    pub(super) fn record(&mut self, source: u64, dictionary: &Arc<Dictionary>) -> (u8, usize) {
        let id = dictionary.id();
        let collections = self.sources.get(&source).map_or(0, |state| state.collections.wrapping_add(1));
        let before = self
            .sources
            .insert(source, SourceState { id, dictionary: Some(Arc::clone(dictionary)), collections });
        if before.is_some_and(|before| before.id == id && before.dictionary.is_some()) && self.has_file(id) {
            return (collections, 0);
        }
        let _ = std::fs::remove_file(self.link(source));
        let _ = std::os::unix::fs::symlink(format!("../dictionaries/{id:032x}"), self.link(source));
        // Verify an existing file, because a power cut may have corrupted it. Without a file, each record
        // embeds the dictionary.
        if self.has_file(id) && fs_util::read_state(&self.file(id)).is_some() {
            return (collections, 0);
        }
        let packed = pack(dictionary);
        match fs_util::write_state(&self.file(id), &packed) {
            Ok(()) => self.files.insert(id, packed.len()),
            Err(_) => {
                let _ = std::fs::remove_file(self.file(id).with_extension("new"));
                self.files.remove(&id)
            }
        };
        (collections, packed.len())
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
