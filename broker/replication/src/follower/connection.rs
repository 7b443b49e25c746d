//! Opens a connection to the master's replication port, and authenticates both sides.

use std::time::Duration;

use auth::Credentials;
use bytes::BytesMut;
use remoting::socket;
use remoting::tls::Connector;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::authentication::{self, Side};
use crate::frame::{Frame, GREETING, PROBE};
use crate::wire::{LeaderError, send};
use crate::{SILENCE_MAX, stock};

/// Whom to follow, and as who.
#[derive(Clone, Debug)]
pub struct Target {
    /// The master's replication address, `host:port`.
    pub address: String,
    /// The name of the broker group.
    pub group: String,
    /// The follower's id.
    pub id: i64,
    /// Where the follower serves clients.
    pub own_address: String,
    /// The epoch of the master, if a controller gave it one.
    pub master_epoch: Option<i32>,
    /// The master's log, if the master may be a stock broker.
    pub stock_from: Option<stock::StockLog>,
    /// Encrypts the connection, if it is to be.
    pub tls: Option<Connector>,
    /// The credentials with which master and follower authenticate each other, if any.
    pub credentials: Option<Credentials>,
    /// Whether a master that asks for no proof is refused.
    pub wants_proof: bool,
}

/// Why a follower does not follow any more.
#[derive(Debug)]
pub enum Ended {
    /// The follower must truncate its log at this position before it continues; see
    /// [`store::Store::truncate`].
    Cut(u64),
    /// Its log has nothing in common with the master's, and has to begin anew.
    Anew,
    /// The master does not want it.
    Refused(String),
    /// The connection is gone, or something else that may pass.
    Lost(String),
    /// It was told to end.
    Told,
}

impl<E: std::error::Error> From<E> for Ended {
    fn from(error: E) -> Self {
        Self::Lost(error.to_string())
    }
}

/// The server at a replication address.
pub(super) enum Dialed {
    Ours(TcpStream),
    /// It has not greeted in time. A stock master passes the probe over, and waits for a position.
    Silent(TcpStream),
}

pub(super) async fn dial(address: &str, patience: Duration) -> Result<Dialed, Ended> {
    let (mut stream, _) = tokio::time::timeout(SILENCE_MAX, socket::dial(address)).await??;
    socket::prepare_strictly(&stream);
    stream.write_all(&PROBE).await?;

    let mut greeting = [0; 8];
    let Ok(read) = tokio::time::timeout(patience, stream.read_exact(&mut greeting)).await else {
        return Ok(Dialed::Silent(stream));
    };
    read?;
    if greeting != GREETING {
        let remark = "the server at this address is not a master's replication port";
        return Err(Ended::Lost(remark.into()));
    }
    Ok(Dialed::Ours(stream))
}

/// Sends the first frame, authenticates, and returns the master's answer unless that is a refusal.
pub(super) async fn introduce(
    target: &Target,
    hello: &Frame,
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    input: &mut BytesMut,
) -> Result<Frame, Ended> {
    send(stream, hello).await?;
    let mut answer = read_in_time(stream, input).await?;
    if let Some(credentials) = &target.credentials {
        if let Frame::Question(question) = answer {
            prove(credentials, &question, stream, input).await?;
            answer = read_in_time(stream, input).await?;
        } else if target.wants_proof && !matches!(answer, Frame::Refused(_)) {
            let remark = "the master does not authenticate its replicas; set auth.enabled=true on the master";
            return Err(Ended::Refused(remark.into()));
        }
    }

    match answer {
        Frame::Refused(reason) => Err(Ended::Refused(reason)),
        Frame::Question(_) => {
            let remark = "the master requires authentication; set auth.enabled=true and innerClientAuthenticationCredentials on this broker";
            Err(Ended::Refused(remark.into()))
        }
        answer => Ok(answer),
    }
}

/// Proves to the master that this broker belongs to its cluster, and has it prove the same.
async fn prove(
    credentials: &Credentials,
    question: &str,
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    input: &mut BytesMut,
) -> Result<(), Ended> {
    let own = authentication::question().ok_or(LeaderError::NoRandomness)?;
    let answer = authentication::answer(credentials, Side::Follower, question, &own);
    send(stream, &answer.ok_or(LeaderError::NoRandomness)?).await?;
    let answer = match read_in_time(stream, input).await? {
        Frame::Proof(answer) => answer,
        Frame::Refused(reason) => return Err(Ended::Refused(reason)),
        _ => return Err(LeaderError::Unexpected.into()),
    };
    let proven = authentication::check(credentials, Side::Master, &own, &answer);
    proven.map(drop).ok_or_else(|| {
        Ended::Refused(
            "the master has different innerClientAuthenticationCredentials than this broker".into(),
        )
    })
}

/// Reads the next frame, for as long as bytes keep arriving.
pub(super) async fn read_in_time(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut BytesMut,
) -> Result<Frame, Ended> {
    loop {
        if let Some(frame) = Frame::decode(input)? {
            return Ok(frame);
        }

        let read = tokio::time::timeout(SILENCE_MAX, stream.read_buf(input)).await;
        if read.map_err(|_| LeaderError::Silent)?? == 0 {
            return Err(Ended::Lost("the master has closed the connection".into()));
        }
    }
}
