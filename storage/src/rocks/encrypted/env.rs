//! The functions that `env.cc` calls. That file owns the objects which they return, and passes only valid pointers.
#![expect(unsafe_code, reason = "RocksDB's file system is a C++ interface")]

use std::ffi::{CStr, OsStr, c_char, c_void};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use saturn_encryption::Encryption;

use super::{FileKind, Reader, Writer};

/// The values of `ErrorKind` in `env.cc`.
#[repr(u8)]
enum ErrorKind {
    Other,
    NotFound,
    NoSpace,
    Corrupt,
}

/// A pointer to the `IOStatus` of the current call.
#[repr(transparent)]
struct Status(*mut c_void);

/// A path that is terminated by a zero byte, and lives as long as the current call.
#[repr(transparent)]
struct CPath(*const c_char);

unsafe extern "C" {
    fn saturn_env_create(encryption: *mut c_void) -> *mut librocksdb_sys::rocksdb_env_t;
    fn saturn_set_error(status: *mut c_void, kind: ErrorKind, text: *const u8, bytes: usize);
}

pub(super) fn create(encryption: Encryption) -> rocksdb::Env {
    let encryption = Box::into_raw(Box::new(encryption));
    // SAFETY: the environment is new and owns `encryption`. RocksDB's C interface frees it with `delete`.
    unsafe { rocksdb::Env::from_raw(saturn_env_create(encryption.cast())) }
}

impl CPath {
    fn get(&self) -> &Path {
        // SAFETY: see the type.
        Path::new(OsStr::from_bytes(unsafe { CStr::from_ptr(self.0) }.to_bytes()))
    }
}

impl Status {
    /// Returns the value, or reports the error.
    fn take<T>(self, path: &Path, result: io::Result<T>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        let kind = match error.kind() {
            io::ErrorKind::NotFound => ErrorKind::NotFound,
            io::ErrorKind::StorageFull => ErrorKind::NoSpace,
            io::ErrorKind::InvalidData => ErrorKind::Corrupt,
            _ => ErrorKind::Other,
        };

        let text = format!("{}: {error}", path.display());
        // SAFETY: the status is valid, and the text is copied.
        unsafe { saturn_set_error(self.0, kind, text.as_ptr(), text.len()) };
        None
    }
}

#[unsafe(no_mangle)]
extern "C" fn saturn_has_data(path: CPath) -> bool {
    FileKind::of(path.get()).is_some()
}

#[unsafe(no_mangle)]
extern "C" fn saturn_encryption_free(_: Box<Encryption>) {}

#[unsafe(no_mangle)]
extern "C" fn saturn_reader_open(
    encryption: &Encryption,
    path: CPath,
    status: Status,
) -> Option<Box<Reader>> {
    status.take(path.get(), Reader::open(path.get(), encryption)).map(Box::new)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn saturn_reader_read(
    reader: &Reader,
    offset: u64,
    buffer: *mut u8,
    bytes: usize,
    status: Status,
) -> usize {
    if bytes == 0 {
        return 0;
    }
    // SAFETY: RocksDB passes a buffer of this size, which nothing else uses. It is initialized here.
    let buffer = unsafe {
        buffer.write_bytes(0, bytes);
        std::slice::from_raw_parts_mut(buffer, bytes)
    };
    status.take(&reader.path, reader.read_at(buffer, offset)).unwrap_or(0)
}

#[unsafe(no_mangle)]
extern "C" fn saturn_reader_size(reader: &Reader, status: Status) -> u64 {
    status.take(&reader.path, reader.size()).unwrap_or(0)
}

#[unsafe(no_mangle)]
extern "C" fn saturn_reader_prefetch(reader: &Reader, offset: u64, bytes: usize) {
    reader.prefetch(offset, bytes as u64);
}

#[unsafe(no_mangle)]
extern "C" fn saturn_reader_free(_: Box<Reader>) {}

#[unsafe(no_mangle)]
extern "C" fn saturn_writer_create(
    encryption: &Encryption,
    path: CPath,
    status: Status,
) -> Option<Box<Writer>> {
    status.take(path.get(), Writer::create(path.get(), encryption)).map(Box::new)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn saturn_writer_append(writer: &Writer, data: *const u8, bytes: usize, status: Status) {
    if bytes == 0 {
        return;
    }
    // SAFETY: RocksDB passes the pointer and size of a slice.
    let data = unsafe { std::slice::from_raw_parts(data, bytes) };
    status.take(&writer.path, writer.append(data));
}

#[unsafe(no_mangle)]
extern "C" fn saturn_writer_finish(writer: &Writer, is_synced: bool, status: Status) {
    status.take(&writer.path, if is_synced { writer.sync() } else { writer.finish() });
}

#[unsafe(no_mangle)]
extern "C" fn saturn_writer_free(_: Box<Writer>) {}
