//! The compression codecs of record batches.

use std::io::{self, Read, Write as _};

use bytes::Bytes;
use lz4_flex::frame::{BlockMode, BlockSize, FrameDecoder, FrameEncoder, FrameInfo};

use super::error::Error;

/// The framing of the Java library snappy-java: a magic number and two versions. Other clients
/// write one raw block.
const XERIAL: &[u8; 16] = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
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
    pub fn decompress(self, bytes: Bytes, limit: usize) -> io::Result<Bytes> {
        let out = match self {
            Self::None => return Ok(bytes),
            Self::Gzip => read_within(flate2::bufread::MultiGzDecoder::new(&bytes[..]), limit),
            Self::Snappy => unsnap(&bytes, limit),
            Self::Lz4 => read_within(FrameDecoder::new(&bytes[..]), limit),
            Self::Zstd => read_within(zstd::stream::read::Decoder::with_buffer(&bytes[..])?, limit),
        };
        out.map(Bytes::from)
    }
}

fn too_large(limit: usize) -> io::Error {
    io::Error::other(Error::TooLarge(limit))
}

fn read_within(decoder: impl Read, limit: usize) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    decoder.take(limit as u64 + 1).read_to_end(&mut out)?;
    if out.len() > limit { Err(too_large(limit)) } else { Ok(out) }
}

fn unsnap(bytes: &[u8], limit: usize) -> io::Result<Vec<u8>> {
    /// Three bytes of Snappy produce at most 64.
    const RATIO_MAX: usize = 22;

    let mut out = Vec::new();
    let mut append = |block: &[u8]| -> io::Result<()> {
        let start = out.len();
        let length = snap::raw::decompress_len(block)?;
        if length > limit - start {
            return Err(too_large(limit));
        }
        if length > block.len() * RATIO_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }

        out.resize(start + length, 0);
        snap::raw::Decoder::new().decompress(block, &mut out[start..])?;
        Ok(())
    };

    if bytes.starts_with(&XERIAL[..8]) {
        let cut = || io::Error::from(io::ErrorKind::UnexpectedEof);
        let mut rest = bytes.get(XERIAL.len()..).ok_or_else(cut)?;
        while !rest.is_empty() {
            let (length, tail) = rest.split_first_chunk().ok_or_else(cut)?;
            let (block, tail) =
                tail.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(cut)?;
            append(block)?;
            rest = tail;
        }
    } else {
        append(bytes)?;
    }
    Ok(out)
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
