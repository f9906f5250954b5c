//! Queries the kernel. The buffers consist of words, so that they are aligned for all of its structures.

use std::ffi::c_void;
use std::io;

use windows_sys::Wdk::System::SystemInformation::{NtQuerySystemInformation, SYSTEM_INFORMATION_CLASS};
use windows_sys::Win32::Foundation::{NTSTATUS, RtlNtStatusToDosError, STATUS_INFO_LENGTH_MISMATCH};

const WORDS_MAX: usize = 8 << 20;

#[link(name = "ntdll", kind = "raw-dylib")]
unsafe extern "system" {
    fn NtQuerySystemInformationEx(
        class: SYSTEM_INFORMATION_CLASS,
        input: *const c_void,
        input_bytes: u32,
        output: *mut c_void,
        output_bytes: u32,
        written_bytes: *mut u32,
    ) -> NTSTATUS;
}

/// Returns the information of a class, for all or one of the groups of 64 processors. It first tries a buffer of `words`.
pub(super) fn query(
    class: SYSTEM_INFORMATION_CLASS,
    group: Option<u16>,
    mut words: usize,
) -> io::Result<Vec<u64>> {
    loop {
        let (mut buffer, mut written) = (vec![0_u64; words], 0);
        let (output, bytes) = (buffer.as_mut_ptr().cast(), size_of_val(&buffer[..]) as u32);
        // SAFETY: The sizes are those of the buffer and of the group.
        let status = unsafe {
            match &group {
                None => NtQuerySystemInformation(class, output, bytes, &raw mut written),
                Some(group) => NtQuerySystemInformationEx(
                    class,
                    std::ptr::from_ref(group).cast(),
                    2,
                    output,
                    bytes,
                    &raw mut written,
                ),
            }
        };
        match status {
            0.. => {
                buffer.truncate((written as usize).div_ceil(size_of::<u64>()));
                return Ok(buffer);
            }
            STATUS_INFO_LENGTH_MISMATCH if words < WORDS_MAX => words *= 2,
            _ => {
                // SAFETY: It only translates the number.
                let code = unsafe { RtlNtStatusToDosError(status) };
                return Err(io::Error::from_raw_os_error(code.cast_signed()));
            }
        }
    }
}
