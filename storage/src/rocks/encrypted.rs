//! Encrypts the files of a RocksDB database below RocksDB, because its keys and manifests have label values too.
//!
//! RocksDB sees the same content and sizes as without encryption. So a plain table file can be replaced with an encrypted
//! one while the database is open. RocksDB itself replaces its logs and manifest when it opens.

mod env;
mod header;
mod log;
mod table;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use parking_lot::Mutex;
use rocksdb::Options;
use saturn_encryption::{DataKey, Encryption};

use crate::error::StorageError;
use header::{FileCipher, HEADER_BYTES, Header, bad_sector_as_damage, read_up_to};
use log::LogWriter;
use table::{TableReader, TableWriter};

/// The format of a file with data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Table,
    /// A log or manifest.
    Log,
}

impl FileKind {
    /// Returns `None` for RocksDB's other files, such as `CURRENT` and `OPTIONS-000005`.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let is_numbered = name.starts_with(|first: char| first.is_ascii_digit());
        if name.starts_with("MANIFEST-") && path.extension().is_none()
            || is_numbered && name.ends_with(".log")
        {
            return Some(Self::Log);
        }
        name.ends_with(".sst").then_some(Self::Table)
    }
}

/// Makes RocksDB use the key, if there is one.
pub(crate) fn apply(encryption: &Encryption, mut options: Options) -> Options {
    if encryption.key().is_some() {
        options.set_env(&env::create(encryption.clone()));
    }
    options
}

/// Fails if the database in `dir` is encrypted and there is no key. RocksDB would take it for damaged.
pub(crate) fn require_key(dir: &Path, encryption: &Encryption) -> Result<(), StorageError> {
    if encryption.key().is_some() {
        return Ok(());
    }

    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut logs = paths.filter(|path| FileKind::of(path) == Some(FileKind::Log));
    if logs.any(|path| is_encrypted(&path)) {
        return Err(StorageError::key_required(dir));
    }
    Ok(())
}

/// Whether a file can be read, and has the header of an encrypted one.
pub(crate) fn is_encrypted(path: &Path) -> bool {
    matches!(File::open(path).and_then(|file| Header::read(&file)), Ok(Header::Encrypted(_)))
}

/// Whether a file has content without encryption.
pub(crate) fn is_plain(path: &Path) -> io::Result<bool> {
    Ok(matches!(Header::read(&File::open(path)?)?, Header::Plain))
}

fn key_of(encryption: &Encryption) -> io::Result<&DataKey> {
    encryption.key().ok_or_else(|| io::Error::other("there is no encryption key"))
}

fn not_encrypted() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the file is damaged, or is not encrypted")
}

/// Reads the content of a file, which may be plain.
pub(crate) struct Reader {
    path: PathBuf,
    encryption: Encryption,
    /// Unset for a plain table file. That is opened for each read, so that its replacement frees its space at once.
    content: OnceLock<Content>,
}

enum Content {
    Table(TableReader),
    Log(Vec<u8>),
}

enum Source<'a> {
    Content(&'a Content),
    PlainTable(File),
}

impl Reader {
    pub(crate) fn open(path: &Path, encryption: &Encryption) -> io::Result<Self> {
        let reader = Self { path: path.to_owned(), encryption: encryption.clone(), content: OnceLock::new() };
        reader.source()?;
        Ok(reader)
    }

    fn source(&self) -> io::Result<Source<'_>> {
        if let Some(content) = self.content.get() {
            return Ok(Source::Content(content));
        }

        // This is read first, because the last plain file may be replaced right after it was opened.
        let accepts_plain = self.encryption.accepts_plain();
        let file = File::open(&self.path)?;
        let cipher = |id| key_of(&self.encryption).map(|key| FileCipher::new(key, id));
        let content = match (Header::read(&file)?, FileKind::of(&self.path)) {
            (Header::Encrypted(id), Some(FileKind::Log)) => {
                Content::Log(log::decode(&read_from(&file, HEADER_BYTES)?, &cipher(id)?))
            }
            (Header::Encrypted(id), _) => Content::Table(TableReader::new(file, cipher(id)?)),
            (Header::Unwritten, Some(FileKind::Log)) => Content::Log(Vec::new()),
            _ if !accepts_plain => return Err(not_encrypted()),
            (_, Some(FileKind::Log)) => Content::Log(read_from(&file, 0)?),
            _ => return Ok(Source::PlainTable(file)),
        };
        Ok(Source::Content(self.content.get_or_init(|| content)))
    }

    pub(crate) fn size(&self) -> io::Result<u64> {
        match self.source()? {
            Source::Content(Content::Table(table)) => table.size(),
            Source::Content(Content::Log(content)) => Ok(content.len() as u64),
            Source::PlainTable(file) => Ok(file.metadata()?.len()),
        }
    }

    /// Fills `buffer`, unless the content ends before. Returns the number of bytes.
    pub(crate) fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        match self.source()? {
            Source::Content(Content::Table(table)) => table.read_at(buffer, offset),
            Source::Content(Content::Log(content)) => {
                let rest = usize::try_from(offset).ok().and_then(|offset| content.get(offset..));
                io::Read::read(&mut rest.unwrap_or_default(), buffer)
            }
            Source::PlainTable(file) => read_up_to(&file, buffer, offset),
        }
    }

    fn prefetch(&self, offset: u64, bytes: u64) {
        if let Some(Content::Table(table)) = self.content.get() {
            table.prefetch(offset, bytes);
        }
    }
}

fn read_from(mut file: &File, offset: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    io::Seek::seek(&mut file, io::SeekFrom::Start(offset))?;
    io::Read::read_to_end(&mut file, &mut bytes).map_err(bad_sector_as_damage)?;
    Ok(bytes)
}

/// Writes a new encrypted file.
pub(crate) struct Writer {
    path: PathBuf,
    file: File,
    /// RocksDB syncs a log while another thread appends to it.
    format: Mutex<Format>,
}

enum Format {
    Table(TableWriter),
    Log(LogWriter),
}

impl Writer {
    /// A file is a table file unless its name is that of a log.
    pub(crate) fn create(path: &Path, encryption: &Encryption) -> io::Result<Self> {
        let file = File::create(path)?;
        let cipher = FileCipher::start(&file, key_of(encryption)?)?;
        let format = match FileKind::of(path) {
            Some(FileKind::Log) => Format::Log(LogWriter::new(cipher)),
            _ => Format::Table(TableWriter::new(cipher)),
        };
        Ok(Self { path: path.to_owned(), file, format: Mutex::new(format) })
    }

    pub(crate) fn append(&self, data: &[u8]) -> io::Result<()> {
        match &mut *self.format.lock() {
            Format::Table(table) => table.append(&self.file, data),
            Format::Log(log) => log.append(&self.file, data),
        }
    }

    /// Writes all content.
    fn finish(&self) -> io::Result<()> {
        match &mut *self.format.lock() {
            Format::Table(table) => table.finish(&self.file),
            Format::Log(_) => Ok(()),
        }
    }

    /// Makes all content durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.finish()?;
        self.file.sync_data()
    }
}
