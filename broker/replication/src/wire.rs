//! Sends and reads the frames of a replication connection, for masters and followers.

use bytes::{Buf, BytesMut};
use remoting::blocking::spawn_blocking;
use remoting::detect::Refused;
use store::CopyError;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::BEAT;
use crate::frame::Frame;

/// The reason why a replication connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaderError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Frame(#[from] crate::frame::FrameError),
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error("the replication peer did not respond in time")]
    Silent,
    #[error("the replication peer sent an unexpected frame")]
    Unexpected,
    #[error("the follower acknowledged position {received}, which is beyond the end of the log")]
    Beyond { received: u64 },
    #[error(
        "an Apache RocketMQ slave cannot read the batch of a Kafka producer at position {position}; run the slave \
         with FerroMQ, or set kafka.storage=messages for the topics of Kafka producers and start the slave with an \
         empty store once the master has begun a new log file"
    )]
    KafkaBatch { position: u64 },
    #[error("the log is closed")]
    Closed,
    #[error(transparent)]
    Opening(#[from] Refused),
    #[error("the operating system's random number generator failed")]
    NoRandomness,
}

pub(crate) async fn send(
    writer: &mut (impl AsyncWrite + Unpin),
    frame: &Frame,
) -> std::io::Result<()> {
    let (head, tail) = frame.encode();
    writer.write_all_buf(&mut head.freeze().chain(tail)).await?;
    // A TLS stream may buffer the frame until it is flushed.
    writer.flush().await
}

pub(crate) async fn read_frame(
    reader: &mut (impl AsyncReadExt + Unpin),
    input: &mut BytesMut,
) -> Result<Frame, LeaderError> {
    loop {
        if let Some(frame) = Frame::decode(input)? {
            return Ok(frame);
        }
        if reader.read_buf(input).await? == 0 {
            return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
        }
    }
}

/// Runs `work` in the blocking pool, and sends `heartbeat` regularly until it has ended.
pub(crate) async fn with_heartbeats<T: Send + 'static>(
    writer: &mut (impl AsyncWrite + Unpin),
    heartbeat: &Frame,
    work: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<T> {
    let mut work = spawn_blocking(work);
    loop {
        match tokio::time::timeout(BEAT, &mut work).await {
            Ok(done) => return done.map_err(std::io::Error::other),
            Err(_) => send(writer, heartbeat).await?,
        }
    }
}
