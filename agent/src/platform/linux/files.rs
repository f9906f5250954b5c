//! Default paths, file modes, and the file operations of the spool.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;

pub(crate) const HOW_TO_TRUST: &str = "run chown root and chmod go-w on it";
pub(crate) const HOW_TO_HIDE: &str = "run chmod 0640 on it";

pub(crate) fn default_config() -> PathBuf {
    "/etc/saturn-agent/agent.yml".into()
}

pub(crate) fn default_spool() -> PathBuf {
    let system_path = PathBuf::from("/var/lib/saturn-agent");
    let home = std::env::home_dir().filter(|_| !system_path.exists() && !geteuid().is_root());
    home.map_or(system_path, |home| home.join(".local/state/saturn-agent"))
}

/// Whether only root and the agent's user can change a file.
pub(crate) fn is_trusted(path: &Path) -> io::Result<bool> {
    let file = path.metadata()?;
    Ok([0, geteuid().as_raw()].contains(&file.uid()) && file.mode() & 0o022 == 0)
}

/// Whether a file is fit for a secret.
pub(crate) fn is_hidden(path: &Path) -> io::Result<bool> {
    Ok(path.metadata()?.mode() & 0o026 == 0)
}

/// Creates a directory that other users cannot open, unless it exists. Returns the file whose lock stands for it.
pub(crate) fn open_private_directory(path: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    File::open(path)
}

/// Makes a file, or the entries of a directory, durable.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_data()
}

pub(crate) fn read_exact_at(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    file.read_exact_at(bytes, offset)
}

pub(crate) fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}

/// Whether an error says nothing about the file, so that a later attempt can succeed.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

pub(crate) fn create_link(path: &Path, target: &str) -> io::Result<()> {
    std::os::unix::fs::symlink(target, path)
}

pub(crate) fn read_link(path: &Path) -> io::Result<PathBuf> {
    path.read_link()
}
