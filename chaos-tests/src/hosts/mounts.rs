//! Private mount namespaces for tests. A new namespace copies all mounts of its parent and keeps their file
//! systems alive, so a disk that one test mounts in the shared namespace could not be unmounted while another
//! test runs in a copy.

use std::cell::Cell;
use std::io;
use std::process::Command;

use anyhow::{Result, ensure};

thread_local! {
    static IS_PRIVATE: Cell<bool> = const { Cell::new(false) };
}

/// Moves the calling thread, and all that it starts from now on, into a private namespace, unless it is in
/// one already. Needs root.
pub(crate) fn enter_private_mounts() -> Result<()> {
    if IS_PRIVATE.replace(true) {
        return Ok(());
    }
    #[expect(unsafe_code, reason = "the standard library has no namespaces")]
    // SAFETY: the call touches no memory.
    let result = unsafe { libc::unshare(libc::CLONE_NEWNS) };
    ensure!(
        result == 0,
        "this test needs a mount namespace, so it needs root: {}",
        io::Error::last_os_error()
    );
    ensure!(
        Command::new("mount").args(["--make-rprivate", "/"]).status()?.success(),
        "mount --make-rprivate failed"
    );
    Ok(())
}
