//! Verifies the checksums of a part of the WAL without decoding its records.

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::Path;

use super::record::{FRAME_BYTES, checked_payload, frame_length};
use super::{HEADER_BYTES, Header, log_file_path};

const BUFFER_BYTES: usize = 256 << 10;

/// The random number that identifies a WAL file.
pub(crate) fn salt_of(dir: &Path, number: u64) -> io::Result<u64> {
    open(dir, number).map(|(_, header)| header.salt)
}

/// Whether a WAL file may have records without encryption.
pub(crate) fn is_plain(path: &Path) -> io::Result<bool> {
    let number = path.file_stem().and_then(|number| number.to_str()?.parse().ok());
    let mut bytes = Vec::new();
    File::open(path)?.take(HEADER_BYTES as u64).read_to_end(&mut bytes)?;

    let header = number.and_then(|number| Header::decode(&bytes, number));
    Ok(bytes.len() == HEADER_BYTES && header.is_none_or(|header| !header.is_encrypted))
}

/// Whether all records of a WAL file up to `end` are there and undamaged. Without `end`, it is that of a closed file.
pub(crate) fn is_intact(dir: &Path, number: u64, end: Option<u64>) -> bool {
    let verify = || {
        let length = end.map_or_else(|| open(dir, number + 1).map(|(_, next)| next.previous_end), Ok)?;
        verify_file(open(dir, number)?.0, length)
    };
    verify().is_ok()
}

fn open(dir: &Path, number: u64) -> io::Result<(File, Header)> {
    let mut file = File::open(log_file_path(dir, number))?;
    let mut bytes = [0; HEADER_BYTES];
    file.read_exact(&mut bytes)?;
    Ok((file, Header::decode(&bytes, number).ok_or(io::ErrorKind::InvalidData)?))
}

fn verify_file(file: File, length: u64) -> io::Result<()> {
    let mut file = BufReader::with_capacity(BUFFER_BYTES, file);
    let mut frame = vec![0; FRAME_BYTES];
    let mut at = HEADER_BYTES as u64;
    while at < length {
        file.read_exact(&mut frame[..FRAME_BYTES])?;
        let bytes = frame_length(&frame).filter(|bytes| at + *bytes as u64 <= length);
        let bytes = bytes.ok_or(io::ErrorKind::InvalidData)?;

        frame.resize(frame.len().max(bytes), 0);
        file.read_exact(&mut frame[FRAME_BYTES..bytes])?;
        checked_payload(&frame).ok_or(io::ErrorKind::InvalidData)?;
        at += bytes as u64;
    }
    Ok(())
}
