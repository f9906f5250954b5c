//! Reads kernel files through a cache of open file handles, because opening such a file costs more than
//! reading it.
//!
//! Paths start with `proc/`, `sys/` or another directory of the host's root. They are passed in parts, to
//! avoid allocating many strings per collection.

use std::cell::RefCell;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::rc::Rc;

use foldhash::HashMap;

use crate::fs_util;

/// Maximum number of open files. Each one takes a page of kernel memory.
const OPEN_FILES_MAX: usize = 512;

/// Where the host's folders are.
#[derive(Clone, clap::Args)]
pub(crate) struct Roots {
    /// Mount point of the host's root file system, if the agent runs in a container.
    #[arg(long = "root.fs", value_name = "DIR", default_value = "/", global = true, value_parser = absolute)]
    fs: PathBuf,
    /// Mount point of the host's /proc [default: proc under --root.fs].
    #[arg(long = "root.proc", value_name = "DIR", global = true, value_parser = absolute)]
    proc: Option<PathBuf>,
    /// Mount point of the host's /sys [default: sys under --root.fs].
    #[arg(long = "root.sys", value_name = "DIR", global = true, value_parser = absolute)]
    sys: Option<PathBuf>,
    /// Mount point of the host's /run/udev [default: run/udev under --root.fs].
    #[arg(long = "root.udev", value_name = "DIR", global = true, value_parser = absolute)]
    udev: Option<PathBuf>,
}

/// Makes a path absolute, because the agent changes its working directory later.
fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
}

impl Roots {
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        let moved = [("proc/", &self.proc), ("sys/", &self.sys), ("run/udev/", &self.udev)];
        let moved =
            moved.into_iter().find_map(|(start, root)| Some(root.as_ref()?.join(path.strip_prefix(start)?)));
        moved.unwrap_or_else(|| self.fs.join(path.trim_start_matches('/')))
    }

    /// Reads a file without keeping it open, and trims the content.
    pub(crate) fn read(&self, path: &str) -> Option<String> {
        content(&File::open(self.path(path)).ok()?)
    }
}

fn content(file: &File) -> Option<String> {
    let (mut bytes, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let len = file.read_at(&mut buffer, bytes.len() as u64).ok()?;
        bytes.extend_from_slice(&buffer[..len]);
        // The kernel returns as many whole lines as fit in a page, so a read this short is a complete
        // single-value file.
        if len == 0 || bytes.len() < 24 {
            let text = bytes.trim_ascii();
            return Some(
                str::from_utf8(text)
                    .map_or_else(|_| String::from_utf8_lossy(text).into_owned(), str::to_owned),
            );
        }
    }
}

struct CachedFile {
    /// `None` if the file does not exist.
    file: Option<File>,
    is_used: bool,
}

/// A cache of open kernel files and directory listings.
pub(crate) struct FileCache {
    pub(crate) roots: Roots,
    open_files: RefCell<HashMap<String, CachedFile>>,
    directories: RefCell<HashMap<String, Rc<[String]>>>,
}

impl FileCache {
    pub(crate) fn new(roots: &Roots) -> Self {
        Self { roots: roots.clone(), open_files: RefCell::default(), directories: RefCell::default() }
    }

    /// Clears the cached directory listings and missing files, and closes the files that were not read since
    /// the last refresh.
    pub(super) fn refresh(&self) {
        self.directories.borrow_mut().clear();
        self.open_files
            .borrow_mut()
            .retain(|_, cached| std::mem::take(&mut cached.is_used) && cached.file.is_some());
    }

    pub(crate) fn read(&self, path: &[&str]) -> Option<String> {
        let (path, mut all) = (path.concat(), self.open_files.borrow_mut());
        if let Some(cached) = all.get_mut(&path) {
            cached.is_used = true;
            if let Some(text) = content(cached.file.as_ref()?) {
                return Some(text);
            }
            // Reopen the file: its device is gone, and another may have taken its name.
            all.remove(&path);
        }
        let file = File::open(self.roots.path(&path)).ok();
        let text = file.as_ref().and_then(content);
        if all.len() < OPEN_FILES_MAX {
            all.insert(path, CachedFile { file, is_used: true });
        }
        text
    }

    pub(super) fn text(&self, path: &[&str]) -> String {
        self.read(path).unwrap_or_default()
    }

    pub(super) fn number(&self, path: &[&str]) -> Option<f64> {
        let text = self.read(path)?;
        text.strip_prefix("0x").map_or_else(|| number(&text), hexadecimal)
    }

    /// The sorted names in a directory.
    pub(super) fn list(&self, path: &[&str]) -> Rc<[String]> {
        let mut directories = self.directories.borrow_mut();
        Rc::clone(
            directories
                .entry(path.concat())
                .or_insert_with_key(|path| fs_util::list_dir(self.roots.path(path)).into()),
        )
    }

    /// Lists the entries of a directory whose name is `word` followed by a number. Returns each number with
    /// the entry's path, which ends in a slash.
    pub(super) fn numbered(&self, directory: &str, word: &str) -> Vec<(String, String)> {
        let names = self.list(&[directory]);
        let numbers = names
            .iter()
            .filter_map(|name| name.strip_prefix(word))
            .filter(|rest| rest.parse::<u32>().is_ok());
        numbers.map(|number| (number.to_owned(), [directory, word, number, "/"].concat())).collect()
    }
}

pub(crate) fn number(word: &str) -> Option<f64> {
    word.parse().ok()
}

pub(super) fn hexadecimal(word: &str) -> Option<f64> {
    u64::from_str_radix(word, 16).ok().map(|number| number as f64)
}

pub(crate) fn words(line: &str) -> Vec<&str> {
    let mut words = Vec::with_capacity(24);
    words.extend(line.split_ascii_whitespace());
    words
}

/// The number that follows `key` at the start of a line.
pub(crate) fn field(text: &str, key: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix([' ', ':']))?;
    number(rest.split_ascii_whitespace().next()?)
}
