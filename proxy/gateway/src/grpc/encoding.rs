//! Decompresses the bodies that a gRPC client cannot decompress itself.
//!
//! The protocol calls every compressed body GZIP, although remoting producers use zlib, LZ4 or
//! Zstandard. The official clients read different subsets of these formats. For the others they
//! fail the whole receive call, discard the message, or return the compressed bytes.

use protocol::compression::{GZIP_MAGIC, decompress};
use protocol::grpc::{Encoding, Message};
use remoting::budget;

use super::context::Context;
use super::status::is_before;
use crate::message::digest;

/// The first byte of a body that the remoting clients have compressed with zlib.
const ZLIB_START: u8 = 0x78;
/// The Node.js client receives at most 4 MiB for a message, including its properties.
const NODE_BODY_BYTES_MAX: usize = (4 << 20) - (64 << 10);

/// The compressed bodies that a client reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Formats {
    All,
    GzipAndZlib,
    Zlib,
    /// Only those that would be too large otherwise. This client fails its whole receive call on a
    /// damaged body.
    LargeGzip,
    None,
}

impl Formats {
    pub(super) fn of(context: &Context) -> Self {
        let is_recent = !is_before(&context.version, [5, 2, 0]);
        match context.language.as_str() {
            // FerroMQ's SDK. The official Rust client, which decompresses nothing, reports 5.0.0.
            "RUST" if is_recent => Self::All,
            "JAVA" if is_recent => Self::GzipAndZlib,
            "JAVA" => Self::Zlib,
            "NODE_JS" | "NODEJS" => Self::LargeGzip,
            _ => Self::None,
        }
    }

    /// Gives a compressed message a body that the client reads.
    pub(super) async fn adapt(self, message: &mut Message) {
        let Some(system) = &mut message.system_properties else { return };

        let is_gzip = message.body.starts_with(GZIP_MAGIC);
        let is_zlib = message.body.first() == Some(&ZLIB_START);
        let is_read = match self {
            Self::All => !message.body.is_empty(),
            Self::GzipAndZlib => is_gzip || is_zlib,
            Self::Zlib => is_zlib,
            Self::LargeGzip | Self::None => false,
        };
        if is_read {
            return;
        }

        let body = message.body.clone();
        let work = move || decompress(&body).map(|plain| (digest(&plain), plain));
        // A body that cannot be decompressed is delivered with the bytes that its producer sent.
        if let Ok(Ok((checksum, plain))) = Box::pin(budget::decompress(work)).await {
            if self == Self::LargeGzip && is_gzip && plain.len() > NODE_BODY_BYTES_MAX {
                return;
            }
            system.body_digest = Some(checksum);
            message.body = plain.into();
        }
        system.body_encoding = Encoding::Identity.into();
    }
}
