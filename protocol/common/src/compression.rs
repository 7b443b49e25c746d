//! Bodies that producers have compressed.

use std::io::{self, Read};

use flate2::read::{GzDecoder, ZlibDecoder};
use lz4_flex::frame::FrameDecoder;
use ruzstd::decoding::StreamingDecoder;

/// What a body may decompress to: many times what a broker accepts.
pub const PLAIN_BYTES_MAX: u64 = 64 << 20;
/// What a body begins with that a gRPC client has compressed.
pub const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const LZ4_MAGIC: &[u8] = &[0x04, 0x22, 0x4d, 0x18];
const ZSTD_MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];

/// Why a body stays compressed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecompressError {
    #[error("the decompressed body is larger than {PLAIN_BYTES_MAX} bytes")]
    TooLarge,
    #[error("cannot decompress the body: {0}")]
    Damaged(String),
}

/// The body as its producer was given it. Its first bytes tell the format: gRPC calls all four GZIP, and the flags of a
/// stored message are the same for gzip and zlib.
pub fn decompress(body: &[u8]) -> Result<Vec<u8>, DecompressError> {
    let mut plain = Vec::new();
    match decoder(body).and_then(|it| it.take(PLAIN_BYTES_MAX + 1).read_to_end(&mut plain)) {
        Err(error) => Err(DecompressError::Damaged(error.to_string())),
        Ok(bytes) if bytes as u64 > PLAIN_BYTES_MAX => Err(DecompressError::TooLarge),
        Ok(_) => Ok(plain),
    }
}

fn decoder(body: &[u8]) -> io::Result<Box<dyn Read + '_>> {
    Ok(if body.starts_with(GZIP_MAGIC) {
        Box::new(GzDecoder::new(body))
    } else if body.starts_with(LZ4_MAGIC) {
        Box::new(FrameDecoder::new(body))
    } else if body.starts_with(ZSTD_MAGIC) {
        Box::new(StreamingDecoder::new(body).map_err(io::Error::other)?)
    } else {
        Box::new(ZlibDecoder::new(body))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the compressors of RocketMQ 5.5.0 make of `order ` a thousand times: LZ4, Zstandard, zlib.
    const RECORDED: [&str; 3] = [
        "04224d18607073270000006f6f72646572200600ffffffffffffffffffffffffffffffffffffffffffffff6950726465722000000000",
        "28b52ffd0058740000306f726465722001006797be1401010000",
        "785eedc4211100000804b02a8403fd77f41784c06e62d99eadd8b66ddbb66ddbb6edc7078a23bad9",
    ];

    #[test]
    fn what_the_java_client_compresses_is_read_and_half_of_it_is_refused() {
        for recorded in RECORDED {
            let body = const_hex::decode(recorded).unwrap();
            assert_eq!(decompress(&body), Ok(b"order ".repeat(1000)), "{recorded}");
            assert!(decompress(&body[..body.len() / 2]).is_err(), "{recorded}");
        }
    }
}
