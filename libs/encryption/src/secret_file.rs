//! Reads and validates a secret file or a key file, with types that keep the secrets out of logs. During a
//! rotation there are two secrets.
//!
//! Secrets are bytes, and are not decoded as text: removing a byte order mark would change the keys of an
//! existing cluster or archive.

#[cfg(unix)]
mod unix;

use std::fs::File;
use std::io::{self, Read as _};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use saturn_model::text::has_byte_order_mark;

/// How long a secret may be, in bytes, without white space around it.
const SECRET_BYTES: RangeInclusive<usize> = 16..=4096;

/// How long the file may be: two secrets and some white space.
const SECRET_FILE_BYTES_MAX: u64 = 16_384;

/// Maximum number of valid secrets: the old one and the new one during a rotation.
const SECRETS_MAX: usize = 2;

/// The secrets of a file: one, or two during a rotation. The first one is used, and both
/// are accepted. The `Debug` form does not show them, and there is no `Display`.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Secrets({} hidden)", _0.len())]
pub struct Secrets(Vec<Box<[u8]>>);

impl Secrets {
    /// The bytes of each, for key derivation only.
    pub fn expose(&self) -> Vec<&[u8]> {
        self.0.iter().map(|secret| &secret[..]).collect()
    }

    /// Whether the first secret begins with a byte order mark, which an editor may have added unnoticed.
    pub fn has_byte_order_mark(&self) -> bool {
        self.0.first().is_some_and(|secret| has_byte_order_mark(secret))
    }
}

/// A file with secrets, and its content when it was last read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretFile {
    /// The file's path.
    pub path: PathBuf,
    /// The secrets that it held.
    pub secrets: Secrets,
}

impl SecretFile {
    /// Reads the file.
    pub fn read(path: PathBuf) -> Result<Self, SecretFileError> {
        let secrets = read(&path)?;
        Ok(Self { path, secrets })
    }
}

/// Error for an unusable secret file.
#[derive(Debug, thiserror::Error)]
pub enum SecretFileError {
    /// The file cannot be read.
    #[error("cannot be read: {0}")]
    Unreadable(#[from] io::Error),
    /// The path is not a regular file.
    #[error("is not a regular file")]
    NotAFile,
    /// Users other than the owner may read or change the file.
    #[error("is accessible to other users (mode {mode:04o}): run chmod 600 on it")]
    OpenToOthers {
        /// The file's permissions.
        mode: u32,
    },
    /// The file's line endings are not single bytes.
    #[error("is encoded as UTF-16 or UTF-32: save it as UTF-8 without a byte order mark")]
    WideEncoding,
    /// The file has no secret, or too many.
    #[error("has {count} secrets: expected one line, or two during a rotation")]
    Count {
        /// Number of secrets.
        count: usize,
    },
    /// A secret is too short or too long.
    #[error("has {length} bytes in line {line}: expected {} to {}", SECRET_BYTES.start(), SECRET_BYTES.end())]
    Length {
        /// The secret's line number.
        line: usize,
        /// Its length in bytes.
        length: usize,
    },
}

fn read(path: &Path) -> Result<Secrets, SecretFileError> {
    // The mode is checked on the opened file, because the path may lead to another file a moment later.
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(SecretFileError::NotAFile);
    }
    // On Windows, only the agent reads secrets, and it checks their access control list.
    #[cfg(unix)]
    unix::check_mode(&metadata)?;
    let mut content = Vec::new();
    file.take(SECRET_FILE_BYTES_MAX).read_to_end(&mut content)?;
    let lines = content.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let secrets: Vec<(usize, &[u8])> = (1..).zip(lines).filter(|(_, secret)| !secret.is_empty()).collect();
    let wrong = secrets.iter().find(|(_, secret)| !SECRET_BYTES.contains(&secret.len()));
    if let Some((line, secret)) = wrong {
        if has_byte_order_mark(&content) && !content.starts_with("\u{feff}".as_bytes()) {
            return Err(SecretFileError::WideEncoding);
        }
        return Err(SecretFileError::Length { line: *line, length: secret.len() });
    }
    if !(1..=SECRETS_MAX).contains(&secrets.len()) {
        return Err(SecretFileError::Count { count: secrets.len() });
    }
    Ok(Secrets(secrets.into_iter().map(|(_, secret)| secret.into()).collect()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::unix::is_open_to_others;
    use super::*;

    fn read_with(content: &[u8], mode: u32) -> Result<Secrets, SecretFileError> {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), content).expect("written");
        std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(mode)).expect("mode set");
        read(file.path())
    }

    #[test]
    fn white_space_around_the_secret_does_not_count() {
        let secrets = read_with(b"  0123456789abcdef\n", 0o600).expect("accepted");
        assert_eq!(secrets.expose(), [b"0123456789abcdef"]);
        assert_eq!(format!("{secrets:?}"), "Secrets(1 hidden)");
    }

    #[test]
    fn a_rotation_has_two_lines() {
        let secrets = read_with(b"\nthe first secret\n\n  the second secret  \r\n", 0o600).expect("accepted");
        assert_eq!(secrets.expose(), [&b"the first secret"[..], b"the second secret"]);
        let three = b"0123456789abcdef\n".repeat(3);
        assert!(matches!(read_with(&three, 0o600), Err(SecretFileError::Count { count: 3 })));
        let short = read_with(b"0123456789abcdef\nshort\n", 0o600).expect_err("refused");
        assert_eq!(short.to_string(), "has 5 bytes in line 2: expected 16 to 4096");
    }

    #[test]
    fn other_encodings_are_reported_and_not_converted() {
        let text = "\u{feff}0123456789abcdef";
        let marked = read_with(text.as_bytes(), 0o600).expect("accepted");
        assert_eq!(marked.expose(), [text.as_bytes()]);
        assert!(marked.has_byte_order_mark());
        assert!(!read_with(b"0123456789abcdef", 0o600).expect("accepted").has_byte_order_mark());
        let utf16: Vec<u8> = format!("{text}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(matches!(read_with(&utf16, 0o600), Err(SecretFileError::WideEncoding)));
    }

    #[test]
    fn length_is_bounded() {
        assert!(read_with(&[b'x'; 4096], 0o400).is_ok());
        assert!(matches!(read_with(b" \n", 0o600), Err(SecretFileError::Count { count: 0 })));
        for wrong in [15, 4097, 100_000] {
            assert!(
                matches!(read_with(&vec![b'x'; wrong], 0o600), Err(SecretFileError::Length { .. })),
                "{wrong}"
            );
        }
    }

    #[test]
    fn only_the_owner_may_read_it() {
        for mode in [0o640, 0o604, 0o610, 0o666] {
            let error = read_with(b"0123456789abcdef", mode).expect_err("refused").to_string();
            assert!(error.contains(&format!("mode {mode:04o}")), "{error}");
        }
    }

    #[test]
    fn a_file_is_accepted_as_kubernetes_mounts_it() {
        let (root, pod) = (0, 65532);
        assert!(!is_open_to_others(0o440, root, pod));
        for (mode, owner, me) in
            [(0o440, pod, pod), (0o440, root, root), (0o460, root, pod), (0o444, root, pod)]
        {
            assert!(is_open_to_others(mode, owner, me), "{mode:04o} of {owner}");
        }
    }

    #[test]
    fn a_new_secret_is_made_once() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let path = dir.path().join("data/cluster-secret");
        let made = SecretFile::read_or_create(path.clone()).expect("made");
        assert_eq!(made.secrets.expose()[0].len(), 64);
        assert_eq!(SecretFile::read_or_create(path).expect("read"), made);
        let other = SecretFile::read_or_create(dir.path().join("other")).expect("made");
        assert_ne!(other.secrets, made.secrets);
    }

    #[test]
    fn missing_file_and_directory_are_rejected() {
        assert!(matches!(read(Path::new("/nonexistent/secret")), Err(SecretFileError::Unreadable(_))));
        let dir = tempfile::tempdir().expect("a temporary folder");
        assert!(matches!(read(dir.path()), Err(SecretFileError::NotAFile)));
    }
}
