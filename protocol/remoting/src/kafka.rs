//! Tells Kafka's clients from those of the remoting protocol, so that both can use one port. The frames of both
//! protocols begin with their length.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use protocol::body::history::GrpcClient;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use crate::detect::{Prefixed, Stream};

/// A longer first frame is not one of Kafka.
const FIRST_FRAME_BYTES_MAX: u32 = 16 << 20;
const RECOGNITION_MAX: Duration = Duration::from_secs(10);

/// A connection that a server has admitted, and that speaks Kafka's protocol.
#[derive(Debug)]
pub struct Client {
    pub stream: Prefixed<Stream>,
    pub remote: SocketAddr,
    pub local: SocketAddr,
    /// The user named in the client's verified certificate.
    pub certified: Option<Arc<str>>,
}

/// Serves the Kafka clients of a [`HeldPort`](crate::server::HeldPort). The servers of the port neither end these
/// connections nor wait for them.
pub trait Service: Debug + Send + Sync {
    /// The future runs on the thread of the connection, which closes when the future ends.
    fn serve(self: Arc<Self>, client: Client) -> BoxFuture<'static, ()>;

    /// The open connections. They count against the limit of the port.
    fn connections(&self) -> usize;

    /// Describes at most `max` of these connections.
    fn clients(&self, _max: usize) -> Vec<GrpcClient> {
        Vec::new()
    }
}

/// Reads into `head` until it shows whether the first frame is one of Kafka. It needs at most nine bytes, and every
/// request of either protocol is longer.
pub async fn recognize(stream: &mut Stream, head: &mut Vec<u8>) -> bool {
    loop {
        if let Some(is_kafka) = is_kafka(head) {
            return is_kafka;
        }
        if !matches!(timeout(RECOGNITION_MAX, stream.read_buf(head)).await, Ok(Ok(1..))) {
            return false;
        }
    }
}

/// Where Kafka has a request's key and version, remoting has the format and the length of its header.
fn is_kafka(head: &[u8]) -> Option<bool> {
    let length = u32::from_be_bytes(*head.first_chunk()?);
    if !(10..=FIRST_FRAME_BYTES_MAX).contains(&length) || *head.get(4)? != 0 {
        return Some(false);
    }
    let [key, high, version, next] = *head[5..].first_chunk()?;
    let is_json = next == b'{' && u32::from_be_bytes([0, key, high, version]) < length;
    Some(!is_json && high == 0 && (key != 0 || version < 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_nine_bytes_tell_kafka_from_remoting() {
        let cases: [(&[u8], Option<bool>); 9] = [
            (b"\0\0\0\x24\0\x12\0\x03\0", Some(true)),
            (b"\0\0\0\x24\0\x12\0\x03{", Some(true)),
            (b"\0\0\x40\0\0\0\0\x09\0", Some(true)),
            (b"\0\0\0\x70\0\0\0\x6c{", Some(false)),
            (b"\0\0\0\x70\0\0\0\x6c ", Some(false)),
            (b"\0\x02\0\0\0\x01\0\x04{", Some(false)),
            (b"\0\0\0\x70\x01", Some(false)),
            (b"\x7f\0\0\0", Some(false)),
            (b"\0\0\0\x24\0\x12\0\x03", None),
        ];
        for (head, expected) in cases {
            assert_eq!(is_kafka(head), expected, "{head:?}");
        }
    }
}
