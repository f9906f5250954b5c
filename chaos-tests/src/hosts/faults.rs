//! Clock and disk fault injection for a running server.
//!
//! `faults.c` is preloaded into the server; it reads the faults in force from a file that both have open.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

/// The active faults. All zeros means none. `faults.c` has the same fields in the same order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// How far the clock is ahead.
    pub clock_ahead_ms: i64,
    /// The errno of writes to the data directory.
    pub write_errno: i64,
    /// The errno of fsync in the data directory.
    pub sync_errno: i64,
    /// Extra latency of fsync in the data directory.
    pub sync_ms: i64,
    /// Whether reads, writes and fsync in the data directory wait until the fault ends.
    pub hangs: bool,
    /// The inode of a file in the data directory that has an unreadable sector.
    pub bad_inode: u64,
    /// An offset within that sector.
    pub bad_offset: u64,
}

impl Faults {
    /// A clock that is ahead, or behind.
    pub fn clock(ahead: Duration, sign: i64) -> Self {
        let ahead_ms = i64::try_from(ahead.as_millis()).expect("a sensible duration");
        Self { clock_ahead_ms: sign * ahead_ms, ..Self::default() }
    }

    /// A disk that fails all writes with `errno`.
    pub fn no_writes(errno: i32) -> Self {
        Self { write_errno: errno.into(), ..Self::default() }
    }

    fn to_bytes(self) -> Vec<u8> {
        let fields =
            [self.clock_ahead_ms, self.write_errno, self.sync_errno, self.sync_ms, self.hangs.into()];
        let sector = [self.bad_inode, self.bad_offset].map(u64::to_ne_bytes);
        fields.into_iter().map(i64::to_ne_bytes).chain(sector).flatten().collect()
    }
}

/// The control file that holds the faults of one server.
#[derive(Debug)]
pub(crate) struct FaultSwitch {
    path: PathBuf,
    file: File,
}

impl FaultSwitch {
    /// Creates the file without any faults.
    pub(crate) fn create(path: PathBuf) -> Result<Self> {
        let file = File::create_new(&path).with_context(|| path.display().to_string())?;
        let switch = Self { path, file };
        switch.set(Faults::default())?;
        Ok(switch)
    }

    pub(crate) fn set(&self, faults: Faults) -> Result<()> {
        Ok(self.file.write_all_at(&faults.to_bytes(), 0)?)
    }

    /// Configures a server's command to preload the library and to read this file.
    pub(crate) fn apply(&self, library: &Path, data_dir: &Path, command: &mut Command) {
        command.env("LD_PRELOAD", library).env("FAULTS_FILE", &self.path).env("FAULTS_DATA_DIR", data_dir);
    }
}

/// Compiles the library into a directory.
pub(crate) fn compile(dir: &Path) -> Result<PathBuf> {
    let (source, library) = (dir.join("faults.c"), dir.join("libfaults.so"));
    std::fs::write(&source, include_str!("faults.c"))?;
    let mut compiler = Command::new("cc");
    compiler.args(["-O1", "-shared", "-fPIC", "-o"]).arg(&library).arg(&source).arg("-ldl");
    let output = compiler.output().context("tests with faults need a C compiler: apt-get install gcc")?;
    ensure!(output.status.success(), "{compiler:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(library)
}
