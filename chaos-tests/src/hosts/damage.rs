//! Finds the files of a data directory or an archive by their kind, and damages them.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use fastrand::Rng;

use crate::Faults;

const SECTOR_BYTES: u64 = 4096;

/// A kind of file in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// The tables with samples.
    Samples,
    /// The tables of all other column families: series, days, segments and checksums.
    Index,
    /// RocksDB's log, manifest and options.
    Database,
    /// The write-ahead log.
    Wal,
    /// The logs and state of the Raft groups.
    Raft,
    /// The node's identity, placement, positions and counters.
    State,
}

/// The files below a directory that are not empty, sorted.
pub fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            found.extend(files_in(&path));
        } else if path.metadata().is_ok_and(|file| file.len() > 0) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Only tables with samples are ingested, which their properties say.
fn has_samples(table: &Path) -> bool {
    let property = b"external_sst_file";
    fs::read(table).is_ok_and(|bytes| bytes.windows(property.len()).any(|found| found == property))
}

impl FileKind {
    /// All kinds.
    pub const ALL: [Self; 6] =
        [Self::Samples, Self::Index, Self::Database, Self::Wal, Self::Raft, Self::State];

    fn of(data_dir: &Path, file: &Path) -> Option<Self> {
        let is_in = |dir: &str| file.parent() == Some(&data_dir.join(dir));
        let is_table = file.extension().is_some_and(|extension| extension == "sst");
        let kinds = [
            (is_in("storage/rocks") && is_table && has_samples(file), Self::Samples),
            (is_in("storage/rocks") && is_table, Self::Index),
            (is_in("storage/rocks"), Self::Database),
            (is_in("storage/wal"), Self::Wal),
            (is_in("raft"), Self::Raft),
            (is_in("storage") || is_in(""), Self::State),
        ];
        kinds.into_iter().find(|(applies, _)| *applies).map(|(_, kind)| kind)
    }

    /// The files of this kind. If they are encrypted, all tables count as `Index`.
    pub fn files(self, data_dir: &Path) -> Vec<PathBuf> {
        files_in(data_dir).into_iter().filter(|file| Self::of(data_dir, file) == Some(self)).collect()
    }
}

/// Flips one bit of a file.
pub fn flip_bit(file: &Path, offset: u64, bit: u8) -> Result<()> {
    let file = fs::File::options().read(true).write(true).open(file)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    Ok(file.write_all_at(&[byte[0] ^ 1 << bit], offset)?)
}

/// The length of a file without its final zeros, as logs are preallocated.
fn used_bytes(file: &Path) -> Result<u64> {
    Ok(fs::read(file)?.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1))
}

/// The folders and files below a directory, relative to it. Of the files whose names differ only in numbers, these are all
/// tables, because each column family has its own, and the first and last of the others.
pub fn kinds_of_paths(dir: &Path) -> Vec<PathBuf> {
    let mut kinds: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(dir.join(&folder)).into_iter().flatten().flatten() {
            let path = folder.join(entry.file_name());
            folders.extend(entry.path().is_dir().then(|| path.clone()));
            kinds.entry(path.to_string_lossy().replace(char::is_numeric, "")).or_default().push(path);
        }
    }
    let representatives = |(kind, mut paths): (String, Vec<PathBuf>)| {
        paths.sort();
        if paths.len() > 2 && Path::new(&kind).file_name() != Some(".sst".as_ref()) {
            paths.drain(1..paths.len() - 1);
        }
        paths
    };
    kinds.into_iter().flat_map(representatives).collect()
}

/// A part of a file.
#[derive(Clone, Copy, Debug)]
pub enum FilePart {
    /// The header of the file, or the type of the first record of a RocksDB log.
    Header,
    /// The records, or the data blocks of a table.
    Middle,
    /// The last records, or the index and properties of a table.
    Late,
    /// The checksum, last mark or footer.
    End,
}

impl FilePart {
    fn offset(self, used: u64) -> u64 {
        match self {
            Self::Header => 6.min(used - 1),
            Self::Middle => used / 3,
            Self::Late => used - (used / 8).clamp(1, 400),
            Self::End => used.saturating_sub(2),
        }
    }
}

/// The damage of one file or folder.
#[derive(Clone, Copy, Debug)]
pub enum FileFault {
    /// It is removed.
    Missing,
    /// It has no content.
    Empty,
    /// It has only the first half of its content.
    Truncated,
    /// It is replaced by an earlier version.
    Older,
    /// One bit has changed.
    FlippedBit(FilePart),
    /// A read of one sector fails with EIO.
    BadSector(FilePart),
}

impl FileFault {
    /// All faults.
    pub const ALL: [Self; 10] = [
        Self::Missing,
        Self::Empty,
        Self::Truncated,
        Self::Older,
        Self::FlippedBit(FilePart::Header),
        Self::FlippedBit(FilePart::Middle),
        Self::FlippedBit(FilePart::Late),
        Self::FlippedBit(FilePart::End),
        Self::BadSector(FilePart::Header),
        Self::BadSector(FilePart::End),
    ];

    /// Whether the fault would change `path`, and in another way than the other faults. `older` is its earlier version.
    pub fn applies(self, path: &Path, older: &Path) -> bool {
        let used = used_bytes(path).unwrap_or(0);
        match self {
            Self::Missing => true,
            Self::Empty => used > 0 || !files_in(path).is_empty(),
            Self::Older => {
                older.is_dir() || fs::read(older).is_ok_and(|old| Some(old) != fs::read(path).ok())
            }
            Self::Truncated | Self::FlippedBit(_) | Self::BadSector(FilePart::Header) => used > 0,
            Self::BadSector(_) => used > SECTOR_BYTES + 2,
        }
    }

    /// Damages a path. Returns the faults that its disk must have from now on.
    pub fn inject(self, path: &Path, older: &Path) -> Result<Faults> {
        let truncate = |bytes: u64| fs::File::options().write(true).open(path)?.set_len(bytes);
        match self {
            Self::Missing if path.is_dir() => fs::remove_dir_all(path)?,
            Self::Missing => fs::remove_file(path)?,
            Self::Empty if path.is_dir() => fs::remove_dir_all(path).and_then(|()| fs::create_dir(path))?,
            Self::Empty => truncate(0)?,
            Self::Truncated => truncate(used_bytes(path)? / 2)?,
            Self::Older if path.is_dir() => copy_dir(older, path)?,
            Self::Older => _ = fs::copy(older, path)?,
            Self::FlippedBit(part) => flip_bit(path, part.offset(used_bytes(path)?), 2)?,
            Self::BadSector(part) => {
                let bad_offset = part.offset(used_bytes(path)?);
                return Ok(Faults { bad_inode: path.metadata()?.ino(), bad_offset, ..Faults::default() });
            }
        }
        Ok(Faults::default())
    }
}

/// Flips a bit of a file, or truncates it. Returns what it did.
pub fn damage(file: &Path, rng: &mut Rng) -> Result<String> {
    let used = used_bytes(file)?.max(1);
    let offset = rng.u64(..used);
    if rng.u8(..3) == 0 {
        fs::File::options().write(true).open(file)?.set_len(offset)?;
        return Ok(format!("truncated {} from {used} to {offset} bytes", file.display()));
    }

    flip_bit(file, offset, rng.u8(..8))?;
    Ok(format!("flipped a bit of {} at byte {offset} of {used}", file.display()))
}

/// Makes `to` a copy of the directory `from`.
pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    ensure!(
        Command::new("cp").arg("-a").arg(from).arg(to).status()?.success(),
        "cannot copy {}",
        from.display()
    );

    // Like a restored volume, the copy survives a power cut.
    ensure!(Command::new("sync").arg("--file-system").arg(to).status()?.success(), "cannot sync the copy");
    Ok(())
}
