//! JSON files with a checksum, in which a node keeps its own state.
//!
//! The checksum is the last field of the object, so earlier releases ignore it. A file without one is accepted. Files
//! that cannot be recreated have a second copy, `NAME.copy`, and the time of the write, which tells the newer one.
//! Those with data of tenants are encrypted with the data directory.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fs, io};

use anyhow::{Context as _, ensure};
use saturn_encryption::Encryption;
use saturn_storage::is_bad_sector;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::runtime::files::{remove, replace_file};

const CHECKSUM_FIELD: &[u8] = br#","crc32c":""#;
/// Length of the last field with the closing brace.
const TRAILER_BYTES: usize = CHECKSUM_FIELD.len() + 10;

/// The error for a file of which no copy is readable.
#[derive(Debug, thiserror::Error)]
#[error("{} is damaged", .0.display())]
pub(crate) struct DamagedFile(PathBuf);

fn trailer(content: &[u8]) -> Vec<u8> {
    [CHECKSUM_FIELD, format!("{:08x}\"}}", crc32c::crc32c(content)).as_bytes()].concat()
}

/// Encodes a struct that has at least one field.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = serde_json::to_vec(value).expect("plain data can be written");
    bytes.pop();
    bytes.extend(trailer(&bytes));
    bytes
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> anyhow::Result<T> {
    let (content, end) = bytes.split_at(bytes.len().saturating_sub(TRAILER_BYTES));
    ensure!(!end.starts_with(CHECKSUM_FIELD) || end == trailer(content), "the checksum does not match");
    Ok(serde_json::from_slice(bytes)?)
}

/// Decodes a line of a file that may be encrypted.
pub(crate) fn decode_line<T: DeserializeOwned>(
    file: &Path,
    line: &[u8],
    encryption: &Encryption,
) -> anyhow::Result<T> {
    decode(&encryption.decode_line(file, line).context("it cannot be decrypted")?)
}

/// Reads a file that the node can do without. Returns `None` if it is missing or damaged.
pub(crate) fn load_optional<T: DeserializeOwned>(file: &Path) -> Option<T> {
    decode(&fs::read(file).ok()?).ok()
}

/// Returns `None` for a missing file, and no bytes for one that has a bad sector.
pub(crate) fn read_if_exists(file: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if is_bad_sector(&error) => Ok(Some(Vec::new())),
        read => read.map(Some).with_context(|| format!("cannot read {}", file.display())),
    }
}

fn copy_of(file: &Path) -> PathBuf {
    file.with_added_extension("copy")
}

/// The content of a file that has a copy.
#[derive(Serialize)]
struct Stamped<'a, T> {
    #[serde(flatten)]
    value: &'a T,
    written_ns: u64,
}

#[derive(Deserialize)]
struct Stamp {
    #[serde(default)]
    written_ns: u64,
}

/// Replaces a file and its copy durably. Returns the size of each.
pub(crate) fn store_twice(
    file: &Path,
    value: &impl Serialize,
    encryption: &Encryption,
) -> anyhow::Result<usize> {
    let written_ns = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos().try_into().unwrap_or_default();
    let stored = encryption.encode_line(file, encode(&Stamped { value, written_ns }))?;
    replace_file(file, &stored)?;
    replace_file(&copy_of(file), &stored)?;
    Ok(stored.len())
}

/// Removes a file and its copy durably.
pub(crate) fn remove_both(file: &Path) -> anyhow::Result<()> {
    remove(&copy_of(file)).and_then(|()| remove(file))
}

/// Reads the newer one of a file and its copy, and rewrites the other one if it differs.
///
/// # Errors
/// [`DamagedFile`] if one exists, but neither is intact.
pub(crate) fn load_either<T: DeserializeOwned>(
    file: &Path,
    encryption: &Encryption,
) -> anyhow::Result<Option<T>> {
    let copy = copy_of(file);
    let (first, second) = match (read_if_exists(file)?, read_if_exists(&copy)?) {
        (None, None) => return Ok(None),
        (first, second) => (first.unwrap_or_default(), second.unwrap_or_default()),
    };
    let written_ns = |bytes| decode_line(file, bytes, encryption).ok().map(|Stamp { written_ns }| written_ns);

    if first != second && written_ns(&second) > written_ns(&first) {
        tracing::warn!(file = %file.display(), "a file is damaged; using its copy");
        rewrite(file, &second);
        return decode_line(file, &second, encryption).context(DamagedFile(file.into())).map(Some);
    }
    let value = decode_line(file, &first, encryption).context(DamagedFile(file.into()))?;
    if first != second {
        rewrite(&copy, &first);
    }
    Ok(Some(value))
}

/// A node must start on a full disk too.
fn rewrite(file: &Path, bytes: &[u8]) {
    if let Err(error) = replace_file(file, bytes) {
        tracing::warn!(error = format!("{error:#}"), "cannot renew the second copy of a file");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct State {
        number: u64,
    }

    #[test]
    fn no_flipped_bit_or_truncation_changes_the_value() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("state.json");
        store_twice(&file, &State { number: 12_345 }, &Encryption::default()).unwrap();
        let intact = fs::read(&file).unwrap();

        let flip = |bit: usize| {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        };
        let truncated = (0..intact.len()).map(|length| intact[..length].to_vec());
        for damaged in (0..8 * intact.len()).map(flip).chain(truncated) {
            assert!(decode(&damaged).ok().is_none_or(|state: State| state.number == 12_345));
        }

        fs::write(&file, flip(8 * 11)).unwrap();
        assert_eq!(load_either(&file, &Encryption::default()).unwrap(), Some(State { number: 12_345 }));
        assert_eq!(fs::read(&file).unwrap(), intact);
    }

    #[test]
    fn an_older_or_missing_version_of_either_file_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("state.json");
        let load = || load_either(&file, &Encryption::default()).unwrap();
        store_twice(&file, &State { number: 1 }, &Encryption::default()).unwrap();
        let older = fs::read(&file).unwrap();
        store_twice(&file, &State { number: 2 }, &Encryption::default()).unwrap();

        for path in [&file, &copy_of(&file)] {
            fs::write(path, &older).unwrap();
            assert_eq!(load(), Some(State { number: 2 }));
            fs::remove_file(path).unwrap();
            assert_eq!(load(), Some(State { number: 2 }));
        }
        remove_both(&file).unwrap();
        assert_eq!(load(), None);
    }

    #[test]
    fn a_file_of_an_earlier_release_gets_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("state.json");
        fs::write(&file, br#"{"number": 7}"#).unwrap();
        assert_eq!(load_either(&file, &Encryption::default()).unwrap(), Some(State { number: 7 }));

        fs::write(&file, b"{").unwrap();
        assert_eq!(load_either(&file, &Encryption::default()).unwrap(), Some(State { number: 7 }));

        fs::write(&file, b"{").unwrap();
        fs::write(copy_of(&file), b"").unwrap();
        assert!(load_either::<State>(&file, &Encryption::default()).unwrap_err().is::<DamagedFile>());
    }
}
