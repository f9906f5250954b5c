//! JSON files with a checksum, in which a node keeps its own state.
//!
//! The checksum is the last field of the object, so earlier releases ignore it. A file without one is accepted. Files
//! that cannot be recreated have a second copy, `NAME.copy`. Those with data of tenants are encrypted with the data directory.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, ensure};
use saturn_encryption::Encryption;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::runtime::files::replace_file;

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

pub(crate) fn read_if_exists(file: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).with_context(|| format!("cannot read {}", file.display())),
    }
}

fn copy_of(file: &Path) -> PathBuf {
    file.with_added_extension("copy")
}

/// Replaces a file and its copy durably.
pub(crate) fn store_twice(file: &Path, bytes: Vec<u8>, encryption: &Encryption) -> anyhow::Result<()> {
    let stored = encryption.encode_line(file, bytes)?;
    replace_file(file, &stored)?;
    replace_file(&copy_of(file), &stored)
}

/// Reads a file or its copy, and rewrites the other one if it differs. Without the file, its copy is outdated.
///
/// # Errors
/// [`DamagedFile`] if neither is intact.
pub(crate) fn load_either<T: DeserializeOwned>(
    file: &Path,
    encryption: &Encryption,
) -> anyhow::Result<Option<T>> {
    let Some(first) = read_if_exists(file)? else { return Ok(None) };
    let copy = copy_of(file);
    let second = fs::read(&copy).unwrap_or_default();

    match decode_line(file, &first, encryption) {
        Ok(value) => {
            if first != second {
                rewrite(&copy, &first);
            }
            Ok(Some(value))
        }
        Err(error) => {
            let Ok(value) = decode_line(file, &second, encryption) else {
                return Err(error.context(DamagedFile(file.into())));
            };
            tracing::warn!(file = %file.display(), %error, "a file is damaged; using its copy");
            rewrite(file, &second);
            Ok(Some(value))
        }
    }
}

/// A node must start on a full disk too.
fn rewrite(file: &Path, bytes: &[u8]) {
    if let Err(error) = replace_file(file, bytes) {
        tracing::warn!(error = format!("{error:#}"), "cannot renew the second copy of a file");
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct State {
        number: u64,
    }

    #[test]
    fn no_flipped_bit_or_truncation_changes_the_value() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("state.json");
        let intact = encode(&State { number: 12_345 });
        store_twice(&file, intact.clone(), &Encryption::default()).unwrap();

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
