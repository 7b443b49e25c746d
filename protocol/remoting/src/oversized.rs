//! Discards input that exceeds a limit. Closing a socket with unread bytes resets the connection, and a peer that is
//! still sending would never see the error response that names the limit.

use std::time::Duration;

use protocol::frame::{Command, FRAME_BYTES_MAX};
use protocol::reply::{Refusal, ReplyCode};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::timeout;

use crate::outbox::ReplyTo;

/// Limit (Connections): Pause in the input that is discarded after an oversized frame or HTTP body.
/// The connection is then closed.
const QUIET_MAX: Duration = Duration::from_secs(1);
/// Limit (Connections): Time for which input is discarded after an oversized frame or HTTP body.
/// Discarding lets the client read the answer. The connection is then closed.
const TIME_MAX: Duration = Duration::from_secs(60);
/// The header of an oversized frame is read only up to this size.
const HEADER_BYTES_MAX: usize = 256 * 1024;
const PIECE_BYTES: usize = 64 * 1024;

/// Reads the header of the oversized frame that begins `input`. Returns `None` unless it is the header of a request.
pub(crate) async fn request(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut Vec<u8>,
) -> Option<ReplyTo> {
    let reading = async {
        fill(stream, input, 8).await?;
        let header = u32::from_be_bytes([0, input[5], input[6], input[7]]) as usize;
        let end = (header <= HEADER_BYTES_MAX).then_some(8 + header)?;
        fill(stream, input, end).await?;
        Some(input[..end].to_vec())
    };
    let mut head = timeout(QUIET_MAX, reading).await.ok()??;
    let command = Command::decode(&mut head).ok()?;
    (!command.is_reply()).then(|| ReplyTo::new(&command))
}

async fn fill(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut Vec<u8>,
    bytes: usize,
) -> Option<()> {
    while input.len() < bytes {
        input.reserve(PIECE_BYTES);
        stream.read_buf(input).await.ok().filter(|count| *count > 0)?;
    }
    Some(())
}

/// The refusal of an oversized request. Clients do not retry a request that was refused with this code.
pub(crate) fn refusal(frame_bytes: u64) -> Refusal {
    let remark = format!(
        "the request has {frame_bytes} bytes, and the limit of a frame is {FRAME_BYTES_MAX} bytes; send smaller \
         messages or batches"
    );
    Refusal::new(ReplyCode::MessageIllegal, remark)
}

/// Discards the next `bytes` of `stream`. Returns false if the stream ends or pauses before that, or takes too long.
pub(crate) async fn discard(stream: &mut (impl AsyncRead + Unpin), mut bytes: u64) -> bool {
    let discarding = async {
        let mut piece = vec![0; PIECE_BYTES];
        while bytes > 0 {
            let wanted = bytes.min(PIECE_BYTES as u64) as usize;
            match timeout(QUIET_MAX, stream.read(&mut piece[..wanted])).await {
                Ok(Ok(count @ 1..)) => bytes -= count as u64,
                _ => return false,
            }
        }
        true
    };
    timeout(TIME_MAX, discarding).await.unwrap_or(false)
}
