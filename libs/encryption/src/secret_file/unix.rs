//! Creates and checks secret files by their mode.

use std::fs::{DirBuilder, Metadata, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;

use uuid::Uuid;

use super::{SecretFile, SecretFileError};

/// The bits of a file's mode that give access to other users than its owner.
const OTHERS_MODE_BITS: u32 = 0o077;

/// Those bits of a file that Kubernetes mounts: it belongs to root, and the pod's group may read it.
const MOUNTED_MODE_BITS: u32 = 0o040;

impl SecretFile {
    /// Reads the file. If there is none, this writes one with a new secret, and creates its directory.
    pub fn read_or_create(path: PathBuf) -> Result<Self, SecretFileError> {
        if let Some(dir) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        }
        match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path) {
            Ok(mut file) => {
                // Each UUID has 122 random bits.
                writeln!(file, "{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple())?;
                file.sync_all()?;
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error.into()),
        }
        Self::read(path)
    }
}

pub(super) fn check_mode(metadata: &Metadata) -> Result<(), SecretFileError> {
    if is_open_to_others(metadata.mode(), metadata.uid(), rustix::process::geteuid().as_raw()) {
        return Err(SecretFileError::OpenToOthers { mode: metadata.mode() & 0o7777 });
    }
    Ok(())
}

pub(super) fn is_open_to_others(mode: u32, owner: u32, me: u32) -> bool {
    let others = mode & OTHERS_MODE_BITS;
    let is_mounted = owner == 0 && me != 0 && others == MOUNTED_MODE_BITS;
    others != 0 && !is_mounted
}
