//! The symbol table of a block's index. It can have hundreds of megabytes, so a large one stays in a temporary file.

use std::io::{self, BufWriter, Read, Seek as _, SeekFrom, Write as _};
use std::rc::Rc;

use saturn_model::varint::{put_varint, take_varint};
use tempfile::SpooledTempFile;

use super::file::{array, damaged, read_exact, read_length};

const MEMORY_BYTES_MAX: usize = 512 << 10;
/// The number of symbols that share an offset.
const GROUP: usize = 32;
const CACHED_SYMBOLS: usize = 4096;
const WHAT: &str = "the symbol table";

pub(super) struct Symbols {
    table: SpooledTempFile,
    /// Where each group begins, and where the last one ends.
    offsets: Vec<u32>,
    /// Symbols with their numbers, each in the place that follows from its number.
    cache: Vec<Option<(usize, Rc<str>)>>,
}

impl Symbols {
    /// Reads the table that begins at the file's position.
    pub(super) fn read(file: &mut impl Read) -> io::Result<Self> {
        let len = u32::from_be_bytes(array(file)?);
        let mut section = file.take(len.into());
        let count: [u8; 4] = array(&mut section)?;
        let mut checksum = crc32c::crc32c(&count);
        let count = u32::from_be_bytes(count) as usize;

        let mut table = BufWriter::new(SpooledTempFile::new(MEMORY_BYTES_MAX));
        let mut offsets = vec![0];
        let mut group = Vec::new();
        for number in 1..=count {
            let (len, _) = read_length(&mut section)?;
            put_varint(&mut group, len);
            let start = group.len();
            group.resize(start + usize::try_from(len).expect("it is limited"), 0);
            read_exact(&mut section, &mut group[start..])?;

            if number % GROUP == 0 || number == count {
                checksum = crc32c::crc32c_append(checksum, &group);
                table.write_all(&group)?;
                offsets.push(
                    offsets[offsets.len() - 1]
                        + u32::try_from(group.len()).expect("it is part of the section"),
                );
                group.clear();
            }
        }

        if u32::from_be_bytes(array(file)?) != checksum {
            return Err(damaged(WHAT));
        }
        Ok(Self { table: table.into_inner()?, offsets, cache: vec![None; count.clamp(1, CACHED_SYMBOLS)] })
    }

    pub(super) fn get(&mut self, number: u64) -> io::Result<Rc<str>> {
        let number = usize::try_from(number).map_err(|_| damaged(WHAT))?;
        let place = number % self.cache.len();
        if let Some((_, symbol)) = self.cache[place].as_ref().filter(|(cached, _)| *cached == number) {
            return Ok(Rc::clone(symbol));
        }

        let Some([start, end, ..]) = self.offsets.get(number / GROUP..) else { return Err(damaged(WHAT)) };
        let mut group = vec![0; (end - start) as usize];
        self.table.seek(SeekFrom::Start((*start).into()))?;
        self.table.read_exact(&mut group)?;

        let mut at = 0;
        let mut symbols = std::iter::from_fn(|| {
            let len = usize::try_from(take_varint(&group, &mut at)?).ok()?;
            at += len;
            group.get(at - len..at)
        });
        let symbol: Rc<str> =
            String::from_utf8_lossy(symbols.nth(number % GROUP).ok_or_else(|| damaged(WHAT))?).into();
        self.cache[place] = Some((number, Rc::clone(&symbol)));
        Ok(symbol)
    }
}
