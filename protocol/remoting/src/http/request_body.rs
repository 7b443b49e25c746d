//! Reads the body of an HTTP request within the memory budget.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::poll_fn;
use tokio::time::timeout_at;

use super::{Refused, StatusCode};
use crate::budget::{Purpose, Reservation, Streams, UNCOUNTED_BYTES_MAX, Upload};
use crate::clock;

/// The time for the whole body, without the wait for memory.
const BODY_TIME_MAX: Duration = Duration::from_secs(60);

pub(super) struct RequestBody {
    pub(super) bytes: Bytes,
    /// To be held until the request is answered.
    pub(super) reservation: Reservation,
}

/// Reads a body of at most `max` bytes. A request of HTTP/2 has the `streams` of its connection.
pub(super) async fn read<B>(
    body: B,
    max: usize,
    streams: Option<Arc<Streams>>,
) -> Result<RequestBody, Refused>
where
    B: hyper::body::Body<Data = Bytes>,
    B::Error: std::fmt::Display,
{
    if body.size_hint().lower() > max as u64 {
        return Err(too_large(max));
    }
    let length = body.size_hint().exact().map(|length| length as usize);

    let mut body = pin!(body);
    let mut first = Bytes::new();
    let mut all = BytesMut::new();
    let mut upload = None;
    let mut deadline = clock::instant() + BODY_TIME_MAX;
    loop {
        let arrived = first.len() + all.len();
        if upload.is_none() && length.unwrap_or(arrived) > UNCOUNTED_BYTES_MAX {
            // A body of unknown length may have any size up to the limit.
            upload = Some(Upload::new(reserve(length.unwrap_or(max), streams.clone()).await?));
            all.reserve(length.unwrap_or(0));
            deadline = clock::instant() + BODY_TIME_MAX;
        }

        let next = poll_fn(|cx| match (body.as_mut().poll_frame(cx), &mut upload) {
            (Poll::Ready(frame), _) => Poll::Ready(Ok(frame.map(data))),
            (Poll::Pending, Some(upload)) => upload.poll_stalled(cx, arrived).map(Err),
            (Poll::Pending, None) => Poll::Pending,
        });
        let next = timeout_at(deadline.into(), next).await.map_err(|_| too_late())?;
        let next = next.map_err(|it| Refused::new(StatusCode::REQUEST_TIMEOUT, it.to_string()))?;
        let Some(piece) = next.transpose()? else { break };

        if arrived + piece.len() > max {
            return Err(too_large(max));
        }
        if arrived == 0 {
            first = piece;
        } else {
            all.extend_from_slice(&std::mem::take(&mut first));
            all.extend_from_slice(&piece);
        }
    }

    let bytes = if all.is_empty() { first } else { all.freeze() };
    let mut reservation = upload.map(Upload::finish).unwrap_or_default();
    reservation.resize(bytes.len());
    Ok(RequestBody { bytes, reservation })
}

/// Trailers are ignored.
fn data(
    frame: Result<hyper::body::Frame<Bytes>, impl std::fmt::Display>,
) -> Result<Bytes, Refused> {
    frame.map(|frame| frame.into_data().unwrap_or_default()).map_err(|error| {
        Refused::new(StatusCode::BAD_REQUEST, format!("cannot read the request body: {error}"))
    })
}

async fn reserve(bytes: usize, streams: Option<Arc<Streams>>) -> Result<Reservation, Refused> {
    let Some(streams) = streams else { return Ok(Purpose::ProxyRequests.reserve(bytes).await) };
    let reserved = streams.reserve(bytes).await;
    reserved.map_err(|busy| Refused::new(StatusCode::SERVICE_UNAVAILABLE, busy.to_string()))
}

fn too_large(max: usize) -> Refused {
    let why = format!("the request body exceeds the limit of {max} bytes");
    Refused::new(StatusCode::PAYLOAD_TOO_LARGE, why)
}

fn too_late() -> Refused {
    let why = format!("the request body did not arrive within {} s", BODY_TIME_MAX.as_secs());
    Refused::new(StatusCode::REQUEST_TIMEOUT, why)
}
