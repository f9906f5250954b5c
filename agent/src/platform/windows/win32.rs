//! Converts the strings, times, handles and errors of the Windows API.

use std::ffi::OsStr;
use std::io;
use std::os::windows::ffi::OsStrExt as _;
use std::os::windows::io::{HandleOrNull, OwnedHandle};

use windows_sys::Win32::Foundation::{HANDLE, WIN32_ERROR};
use windows_sys::core::BOOL;

/// Windows counts time in units of 100 nanoseconds.
const TICKS_PER_SECOND: f64 = 1e7;
/// From 1601, where its calendar begins, to 1970.
const UNIX_EPOCH_SECONDS: f64 = 11_644_473_600.0;

/// A string with a terminating zero.
pub(super) fn wide(text: impl AsRef<OsStr>) -> Vec<u16> {
    text.as_ref().encode_wide().chain([0]).collect()
}

/// The text up to the first zero.
pub(super) fn text(units: &[u16]) -> String {
    String::from_utf16_lossy(units.split(|unit| *unit == 0).next().unwrap_or_default())
}

/// # Safety
///
/// `start` must point to a string with a terminating zero.
pub(super) unsafe fn text_at(start: *const u16) -> String {
    // SAFETY: Nothing is read beyond the zero.
    let units = (0..).map(|at| unsafe { start.add(at).read() }).take_while(|unit| *unit != 0);
    text(&Vec::from_iter(units))
}

pub(super) fn seconds(ticks: u64) -> f64 {
    ticks as f64 / TICKS_PER_SECOND
}

/// Whole seconds since 1970.
pub(super) fn unix_seconds(ticks: u64) -> f64 {
    seconds(ticks).floor() - UNIX_EPOCH_SECONDS
}

/// The result of a function that returns zero if it fails.
pub(super) fn check(result: BOOL) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// The result of a function that returns its error.
pub(super) fn check_code(code: WIN32_ERROR) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(code.cast_signed())) }
}

/// The result of a function that returns a null handle if it fails.
///
/// # Safety
///
/// Nothing else may close the handle.
pub(super) unsafe fn owned(handle: HANDLE) -> io::Result<OwnedHandle> {
    // SAFETY: The caller passes on its ownership.
    unsafe { HandleOrNull::from_raw_handle(handle) }.try_into().map_err(|_| io::Error::last_os_error())
}

/// The size of a structure, as its size field or a parameter takes it.
pub(super) const fn size<T>() -> u32 {
    size_of::<T>() as u32
}
