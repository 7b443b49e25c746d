//! The compression codecs of record batches.

mod decoder;

use std::io::{self, Write as _};

use bytes::Bytes;
use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use self::decoder::{Decoder, XERIAL};
use super::error::{Error, Result};

const XERIAL_BLOCK_BYTES: usize = 32 << 10;

/// The values are those in the attributes of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Codec {
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

impl Codec {
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];
    pub const NAMES: &[&str] = &["none", "gzip", "snappy", "lz4", "zstd"];

    pub fn named(name: Option<&str>) -> Self {
        let index = Self::NAMES.iter().position(|known| Some(*known) == name);
        index.map_or(Self::None, |index| Self::ALL[index])
    }

    pub fn compress(self, bytes: Vec<u8>) -> io::Result<Vec<u8>> {
        match self {
            Self::None => Ok(bytes),
            Self::Gzip => {
                let mut encoder =
                    flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
                encoder.write_all(&bytes)?;
                encoder.finish()
            }
            Self::Snappy => {
                let mut out = XERIAL.to_vec();
                let mut encoder = snap::raw::Encoder::new();
                for block in bytes.chunks(XERIAL_BLOCK_BYTES) {
                    let block = encoder.compress_vec(block)?;
                    out.extend_from_slice(&(block.len() as u32).to_be_bytes());
                    out.extend_from_slice(&block);
                }
                Ok(out)
            }
            Self::Lz4 => {
                // Kafka reads only independent blocks.
                let frame = FrameInfo::new()
                    .block_mode(BlockMode::Independent)
                    .block_size(BlockSize::Max64KB);
                let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
                encoder.write_all(&bytes)?;
                encoder.finish().map_err(io::Error::other)
            }
            Self::Zstd => zstd::bulk::compress(&bytes, 3),
        }
    }

    /// Fails if the result would have more than `limit` bytes.
    pub fn decompress(self, bytes: Bytes, limit: usize) -> Result<Bytes> {
        if self == Self::None {
            return Ok(bytes);
        }

        let mut decoder = Decoder::take(limit);
        match self.decode(&mut decoder, &bytes) {
            // The frame may be valid, but have a form that Kafka's clients do not write.
            Err(Error::Malformed) if self == Self::Lz4 => {
                decoder = Decoder::take(limit);
                decoder.read(FrameDecoder::new(&bytes[..]))?;
            }
            result => result?,
        }
        Ok(decoder.into_output().into())
    }

    /// Like [`Self::decompress`], but lends the result from a reused buffer, and accepts only the
    /// forms that Kafka's consumers read.
    #[inline]
    pub(super) fn with_plain<T>(
        self,
        bytes: &[u8],
        limit: usize,
        visit: impl FnOnce(&[u8]) -> Result<T>,
    ) -> Result<T> {
        if self == Self::None {
            return if bytes.len() > limit { Err(Error::TooLarge(limit)) } else { visit(bytes) };
        }

        let mut decoder = Decoder::take(limit);
        let result = self.decode(&mut decoder, bytes).and_then(|()| visit(decoder.output()));
        decoder.put_back();
        result
    }

    fn decode(self, decoder: &mut Decoder, bytes: &[u8]) -> Result<()> {
        match self {
            Self::None => decoder.read(bytes),
            Self::Gzip => decoder.read(flate2::bufread::MultiGzDecoder::new(bytes)),
            Self::Snappy => decoder.snappy(bytes),
            Self::Lz4 => decoder.lz4(bytes),
            Self::Zstd => decoder.zstd(bytes),
        }
    }

    /// The likely size after decompression, from the headers alone.
    pub(super) fn plain_bytes_estimate(self, bytes: &[u8]) -> usize {
        /// Data with a higher ratio is so repetitive that it decompresses very quickly.
        const RATIO: usize = 8;

        match self {
            Self::None => bytes.len(),
            Self::Snappy | Self::Lz4 => bytes.len() * RATIO,
            Self::Gzip => {
                let stated = bytes.last_chunk().map_or(0, |size| u32::from_le_bytes(*size));
                bytes.len().max(stated as usize)
            }
            Self::Zstd => zstd_bytes_max(bytes).unwrap_or(usize::MAX),
        }
    }
}

/// An upper bound of the decompressed size, if `bytes` is one frame without a dictionary.
fn zstd_bytes_max(bytes: &[u8]) -> Option<usize> {
    const BLOCK_BYTES_MAX: usize = 128 << 10;
    /// The size of a frame's header that states no size.
    const HEADER_BYTES: usize = 6;
    /// The type of a block that repeats one byte.
    const REPETITION: u32 = 1;

    if zstd::zstd_safe::find_frame_compressed_size(bytes).ok()? != bytes.len() {
        return None;
    }
    if let Some(size) = zstd::zstd_safe::get_frame_content_size(bytes).ok()? {
        return usize::try_from(size).ok();
    }

    let mut rest = bytes.get(HEADER_BYTES..)?;
    let mut size = 0;
    loop {
        let (&[low, middle, high], tail) = rest.split_first_chunk::<3>()?;
        let header = u32::from_le_bytes([low, middle, high, 0]);
        size += BLOCK_BYTES_MAX;
        if header & 1 != 0 {
            return Some(size);
        }
        let stored = if (header >> 1) & 3 == REPETITION { 1 } else { header >> 3 };
        rest = tail.get(stored as usize..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_codec_restores_its_input_within_the_limit() {
        let input = b"0123456789".repeat(10_000);
        let raw_snappy = (Codec::Snappy, snap::raw::Encoder::new().compress_vec(&input).unwrap());
        let compressed =
            Codec::ALL[1..].iter().map(|it| (*it, it.compress(input.clone()).unwrap()));
        for (codec, bytes) in compressed.chain([raw_snappy]) {
            let bytes = Bytes::from(bytes);
            assert_eq!(codec.decompress(bytes.clone(), input.len()).unwrap(), input, "{codec:?}");
            let error = codec.decompress(bytes.clone(), input.len() - 1).unwrap_err();
            assert!(error.to_string().contains("more than 99999 bytes"), "{codec:?}: {error}");
            assert!(
                codec.decompress(bytes.slice(..bytes.len() / 2), input.len()).is_err(),
                "{codec:?}"
            );
        }
    }
}
