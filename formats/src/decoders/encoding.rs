//! Decompression of request bodies. A body's announced size is not trusted: reading stops at the limit.

use std::io::Read;

use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use saturn_model::{MemoryReservation, WireError};

use super::points::DecodeError;
use crate::snappy;

/// Bytes that are decompressed between two checks of the size limit and the memory budget.
const STEP: u64 = 256 << 10;
/// A zstd frame may refer back by 2^25 bytes, which its decoder must hold.
const ZSTD_WINDOW_LOG_MAX: u32 = 25;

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
    /// Snappy's block format.
    Snappy,
}

impl ContentEncoding {
    /// Returns the encoding with this name in HTTP and gRPC.
    pub fn from_name(name: &str) -> Option<Self> {
        Some(match name.to_ascii_lowercase().as_str() {
            "" | "identity" => Self::Identity,
            "gzip" => Self::Gzip,
            "deflate" => Self::Deflate,
            "zstd" | "zstd1" => Self::Zstd,
            "snappy" => Self::Snappy,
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
        let damaged =
            |error| WireError::Invalid(format!("request body is not valid {self:?}: {error}").to_lowercase());
        let mut reader: Box<dyn Read + '_> = match self {
            Self::Snappy => {
                memory.grow(snappy::claimed_len(body, bytes_max)?)?;
                return Ok(snappy::decompress(body, bytes_max)?);
            }
            Self::Identity => Box::new(body),
            Self::Gzip => Box::new(MultiGzDecoder::new(body)),
            Self::Deflate => Box::new(ZlibDecoder::new(body)),
            Self::Zstd => {
                let mut decoder = zstd::Decoder::with_buffer(body).map_err(damaged)?;
                decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).map_err(damaged)?;
                Box::new(decoder)
            }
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
}
