//! Finds the files of a data directory or an archive by their kind, and damages them.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use fastrand::Rng;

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

/// Flips a bit of a file, or truncates it. Returns what it did.
pub fn damage(file: &Path, rng: &mut Rng) -> Result<String> {
    // Logs are preallocated.
    let used = fs::read(file)?.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 + 1;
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
