//! Decompression of request bodies. A body's announced size is not trusted: reading stops at the limit.

use std::io::{self, BufRead, Read};

use bytes::{Buf as _, Bytes};
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use saturn_model::{MemoryReservation, WireError};

use super::points::DecodeError;
use crate::snappy;

/// Bytes that are decompressed between two checks of the size limit and the memory budget.
const STEP: u64 = 256 << 10;
/// A zstd frame may refer back by 2^25 bytes, which its decoder must hold.
const ZSTD_WINDOW_LOG_MAX: u32 = 25;
/// The start of snappy's stream format. No valid block starts like this.
const SNAPPY_STREAM_MAGIC: &[u8] = b"\xff\x06\x00\x00sNaPpY";

/// The compression of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentEncoding {
    /// No compression.
    Identity,
    /// gzip.
    Gzip,
    /// zlib.
    Deflate,
    /// Zstandard.
    Zstd,
    /// Snappy's block or stream format. Clients use the name `snappy` for both.
    Snappy,
    /// LZ4's frame format.
    Lz4,
}

impl ContentEncoding {
    /// Returns the encoding with this name in HTTP and gRPC.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name.to_ascii_lowercase().as_str() {
            "" | "identity" => Self::Identity,
            "gzip" | "x-gzip" => Self::Gzip,
            "deflate" | "zlib" => Self::Deflate,
            "zstd" | "zstd1" => Self::Zstd,
            "snappy" | "x-snappy-framed" => Self::Snappy,
            "lz4" => Self::Lz4,
            _ => return None,
        })
    }

    /// Decompresses a body, and grows `memory` by its size.
    ///
    /// # Errors
    ///
    /// If the body is damaged or decompresses to more than `bytes_max`, or if there is no memory.
    pub fn decompress(
        self,
        body: &[u8],
        bytes_max: usize,
        memory: &MemoryReservation,
    ) -> Result<Vec<u8>, DecodeError> {
        let damaged = |error| self.damaged(&error);
        let mut reader: Box<dyn Read + '_> = match self {
            Self::Snappy if body.starts_with(SNAPPY_STREAM_MAGIC) => {
                Box::new(snap::read::FrameDecoder::new(body))
            }
            Self::Snappy => {
                memory.grow(snappy::claimed_len(body, bytes_max)?)?;
                return Ok(snappy::decompress(body, bytes_max)?);
            }
            Self::Identity => Box::new(body),
            Self::Gzip => Box::new(MultiGzDecoder::new(body)),
            Self::Deflate => Box::new(ZlibDecoder::new(body)),
            Self::Zstd => Box::new(zstd_decoder(body).map_err(damaged)?),
            Self::Lz4 => Box::new(Lz4Frames(lz4_flex::frame::FrameDecoder::new(body))),
        };
        let mut bytes = Vec::with_capacity(body.len());
        while bytes.len() <= bytes_max {
            match reader.by_ref().take(STEP).read_to_end(&mut bytes).map_err(damaged)? {
                0 => return Ok(bytes),
                more => memory.grow(more)?,
            }
        }
        Err(WireError::TooLarge { what: "decompressed body", bytes: bytes.len(), bytes_max }.into())
    }

    fn damaged(self, error: &io::Error) -> WireError {
        WireError::Invalid(format!("request body is not valid {self:?}: {error}").to_lowercase())
    }
}

fn zstd_decoder<R: BufRead>(input: R) -> io::Result<zstd::Decoder<'static, R>> {
    let mut decoder = zstd::Decoder::with_buffer(input)?;
    decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
    Ok(decoder)
}

/// Reads all LZ4 frames of a body. A decoder reads one frame, and its buffers fit only that frame's block size.
struct Lz4Frames<'a>(lz4_flex::frame::FrameDecoder<&'a [u8]>);

impl Read for Lz4Frames<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let left = self.0.get_ref().len();
            let len = self.0.read(buffer)?;
            let rest = *self.0.get_ref();
            if len > 0 || rest.len() == left {
                return Ok(len);
            }
            self.0 = lz4_flex::frame::FrameDecoder::new(rest);
        }
    }
}

/// Decompresses a body of any size while it arrives.
pub struct StreamDecompressor {
    encoding: ContentEncoding,
    decoder: StreamDecoder,
}

enum StreamDecoder {
    Identity(PendingInput),
    Gzip(Box<MultiGzDecoder<PendingInput>>),
    Deflate(Box<ZlibDecoder<PendingInput>>),
    Zstd(zstd::Decoder<'static, PendingInput>),
}

/// The result of [`StreamDecompressor::read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decompressed {
    /// The number of bytes that were written to the buffer.
    Bytes(usize),
    /// The decompressor needs the next part of the body.
    NeedsInput,
    /// The body has ended.
    End,
}

impl StreamDecompressor {
    /// Returns `None` for snappy and LZ4, whose decoders cannot wait for more input.
    pub fn new(encoding: ContentEncoding) -> Option<Self> {
        let input = PendingInput::default();
        let decoder = match encoding {
            ContentEncoding::Identity => StreamDecoder::Identity(input),
            ContentEncoding::Gzip => StreamDecoder::Gzip(Box::new(MultiGzDecoder::new(input))),
            ContentEncoding::Deflate => StreamDecoder::Deflate(Box::new(ZlibDecoder::new(input))),
            ContentEncoding::Zstd => StreamDecoder::Zstd(zstd_decoder(input).ok()?),
            ContentEncoding::Snappy | ContentEncoding::Lz4 => return None,
        };
        Some(Self { encoding, decoder })
    }

    /// The most memory that the decompressor holds.
    pub fn memory_bytes(&self) -> usize {
        if self.encoding == ContentEncoding::Zstd { 1 << ZSTD_WINDOW_LOG_MAX } else { 64 << 10 }
    }

    /// Supplies the next part of the body after [`Decompressed::NeedsInput`], or `None` at its end.
    pub fn supply(&mut self, part: Option<Bytes>) {
        let input = match &mut self.decoder {
            StreamDecoder::Identity(input) => input,
            StreamDecoder::Gzip(decoder) => decoder.get_mut(),
            StreamDecoder::Deflate(decoder) => decoder.get_mut(),
            StreamDecoder::Zstd(decoder) => decoder.get_mut(),
        };
        *input = PendingInput { has_ended: part.is_none(), bytes: part.unwrap_or_default() };
    }

    /// Decompresses into `buffer`, which must not be empty.
    ///
    /// # Errors
    ///
    /// If the body is damaged or truncated.
    pub fn read(&mut self, buffer: &mut [u8]) -> Result<Decompressed, WireError> {
        let read = match &mut self.decoder {
            StreamDecoder::Identity(input) => input.read(buffer),
            StreamDecoder::Gzip(decoder) => decoder.read(buffer),
            StreamDecoder::Deflate(decoder) => decoder.read(buffer),
            StreamDecoder::Zstd(decoder) => decoder.read(buffer),
        };
        match read {
            Ok(0) => Ok(Decompressed::End),
            Ok(len) => Ok(Decompressed::Bytes(len)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Decompressed::NeedsInput),
            Err(error) => Err(self.encoding.damaged(&error)),
        }
    }
}

/// The unread part of a body. Reading beyond it fails with `WouldBlock` until the body has ended.
#[derive(Default)]
struct PendingInput {
    bytes: Bytes,
    has_ended: bool,
}

impl BufRead for PendingInput {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.bytes.is_empty() && !self.has_ended {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(&self.bytes)
    }

    fn consume(&mut self, len: usize) {
        self.bytes.advance(len);
    }
}

impl Read for PendingInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.fill_buf()?.read(buffer)?;
        self.consume(len);
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use saturn_model::MemoryPool;

    use super::*;

    fn read_all(mut reader: impl Read) -> Vec<u8> {
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).unwrap();
        bytes
    }

    fn lz4(plain: &[u8]) -> Vec<u8> {
        let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
        encoder.write_all(plain).unwrap();
        encoder.finish().unwrap()
    }

    /// `plain` in each compression of the OpenTelemetry Collector.
    fn compressed(plain: &[u8]) -> Vec<(ContentEncoding, Vec<u8>)> {
        let zlib = read_all(flate2::read::ZlibEncoder::new(plain, Compression::fast()));
        let framed = read_all(snap::read::FrameEncoder::new(plain));
        let bodies = [
            ("gzip", read_all(flate2::read::GzEncoder::new(plain, Compression::fast()))),
            ("zlib", zlib.clone()),
            ("deflate", zlib),
            ("zstd", zstd::encode_all(plain, 1).unwrap()),
            ("snappy", snappy::compress(plain)),
            ("snappy", framed.clone()),
            ("x-snappy-framed", framed),
            ("lz4", lz4(plain)),
        ];
        bodies.map(|(name, body)| (ContentEncoding::from_name(name).expect(name), body)).into()
    }

    fn text(len: usize) -> Vec<u8> {
        (0..).flat_map(|at: u32| (at / 50).to_string().into_bytes()).take(len).collect()
    }

    #[test]
    fn every_compression_is_read_within_the_limit() {
        let (plain, memory) = (text(600_000), MemoryPool::unlimited().empty_reservation());
        for (encoding, body) in compressed(&plain) {
            assert!(encoding.decompress(&body, plain.len(), &memory).unwrap() == plain, "{encoding:?}");
            let error = encoding.decompress(&body, plain.len() - 1, &memory).err();
            assert!(matches!(error, Some(DecodeError::Wire(WireError::TooLarge { .. }))), "{encoding:?}");
            assert!(
                encoding.decompress(&body[..body.len() / 2], plain.len(), &memory).is_err(),
                "{encoding:?}"
            );
        }
    }

    #[test]
    fn all_lz4_frames_are_read() {
        let (plain, memory) = (text(STEP as usize), MemoryPool::unlimited().empty_reservation());
        let body = [lz4(&plain), lz4(b""), lz4(b"end")].concat();
        assert!(
            ContentEncoding::Lz4.decompress(&body, 1 << 20, &memory).unwrap()
                == [&plain[..], b"end"].concat()
        );
    }

    #[test]
    fn streams_are_read_from_parts_of_any_size() {
        let read = |encoding, body: &[u8], part_bytes| -> Result<Vec<u8>, WireError> {
            let mut stream = StreamDecompressor::new(encoding).unwrap();
            let (mut parts, mut plain, mut buffer) = (body.chunks(part_bytes), Vec::new(), [0; 1000]);
            loop {
                match stream.read(&mut buffer)? {
                    Decompressed::Bytes(len) => plain.extend_from_slice(&buffer[..len]),
                    Decompressed::NeedsInput => stream.supply(parts.next().map(Bytes::copy_from_slice)),
                    Decompressed::End => return Ok(plain),
                }
            }
        };
        let plain = text(200_000);
        for (encoding, body) in compressed(&plain).into_iter().take(4) {
            for part_bytes in [1, 7, 1 << 20] {
                assert!(read(encoding, &body, part_bytes).unwrap() == plain, "{encoding:?}");
                assert!(read(encoding, &body[..body.len() - 5], part_bytes).is_err(), "{encoding:?}");
                if encoding != ContentEncoding::Deflate {
                    assert!(read(encoding, &body.repeat(2), part_bytes).unwrap() == plain.repeat(2));
                }
            }
        }
    }
}
