//! Default paths, file permissions, and the file operations of the spool.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use windows_sys::Win32::Foundation::{
    ERROR_LOCK_VIOLATION, ERROR_NO_SYSTEM_RESOURCES, ERROR_SHARING_VIOLATION, ERROR_TOO_MANY_OPEN_FILES,
    GENERIC_ALL, GENERIC_READ, GENERIC_WRITE,
};
use windows_sys::Win32::Storage::FileSystem::{
    CreateDirectoryW, DELETE, FILE_APPEND_DATA, FILE_READ_DATA, FILE_WRITE_DATA, WRITE_DAC, WRITE_OWNER,
};

use super::security::{is_open_to_others, with_private_attributes};
use super::win32::{check, wide};

pub(crate) const HOW_TO_TRUST: &str =
    "use icacls to make Administrators its owner, and to remove the write access of others";
pub(crate) const HOW_TO_HIDE: &str = "use icacls to limit it to SYSTEM and Administrators";

const WRITE_RIGHTS: u32 =
    FILE_WRITE_DATA | FILE_APPEND_DATA | DELETE | WRITE_DAC | WRITE_OWNER | GENERIC_WRITE | GENERIC_ALL;
const READ_RIGHTS: u32 = FILE_READ_DATA | GENERIC_READ;

pub(super) fn program_files() -> PathBuf {
    std::env::var_os("ProgramFiles").unwrap_or_else(|| r"C:\Program Files".into()).into()
}

pub(crate) fn default_config() -> PathBuf {
    program_files().join(r"saturn-agent\agent.yml")
}

/// It is not in `ProgramData`, where any user could create it first.
pub(crate) fn default_spool() -> PathBuf {
    let installed = program_files().join("saturn-agent");
    let local = std::env::var_os("LOCALAPPDATA").filter(|_| !installed.exists());
    local.map_or_else(|| installed.join("spool"), |local| Path::new(&local).join("saturn-agent"))
}

/// Whether only trusted accounts can change a file.
pub(crate) fn is_trusted(path: &Path) -> io::Result<bool> {
    Ok(!is_open_to_others(path, WRITE_RIGHTS)?)
}

/// Whether a file is fit for a secret.
pub(crate) fn is_hidden(path: &Path) -> io::Result<bool> {
    Ok(!is_open_to_others(path, READ_RIGHTS | WRITE_RIGHTS)?)
}

/// Creates a directory that other users cannot open, unless it exists. Returns the file whose lock stands for it.
pub(crate) fn open_private_directory(path: &Path) -> io::Result<File> {
    if !path.exists() {
        path.parent().map(std::fs::create_dir_all).transpose()?;
        with_private_attributes(|attributes| {
            // SAFETY: The name is terminated, and the attributes are valid during the call.
            check(unsafe { CreateDirectoryW(wide(path).as_ptr(), attributes) })
        })?;
    }
    File::options().write(true).create(true).truncate(false).open(path.join("lock"))
}

/// Makes a file durable. NTFS does that for its directory entry too, and has no such call for a directory.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    File::options().write(true).open(path)?.sync_data()
}

pub(crate) fn read_exact_at(mut file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(bytes)
}

pub(crate) fn write_all_at(mut file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    file.write_all(bytes)
}

/// Whether an error says nothing about the file, so that a later attempt can succeed. Virus scanners and backups lock
/// files for a moment.
pub(crate) fn is_transient(error: &io::Error) -> bool {
    let codes =
        [ERROR_SHARING_VIOLATION, ERROR_LOCK_VIOLATION, ERROR_TOO_MANY_OPEN_FILES, ERROR_NO_SYSTEM_RESOURCES];
    error.raw_os_error().is_some_and(|code| codes.contains(&code.cast_unsigned()))
}

/// A symbolic link needs a privilege, so this is a file with the name of the target.
pub(crate) fn create_link(path: &Path, target: &str) -> io::Result<()> {
    std::fs::write(path, target)
}

pub(crate) fn read_link(path: &Path) -> io::Result<PathBuf> {
    std::fs::read_to_string(path).map(PathBuf::from)
}
