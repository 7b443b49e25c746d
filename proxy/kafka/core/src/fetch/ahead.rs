//! Prepares the next response for a client that reads a backlog of messages quickly.
//!
//! Java's consumer sends a fetch only when it has processed the last response. Without this
//! read-ahead, the client and the server would work in turns. Stored batches need no
//! conversion, so they are not read ahead.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::Action;
use remoting::budget::Purpose;
use remoting::clock;
use tokio::sync::oneshot;

use super::{Answer, Fetch, answer, slice_bytes};
use crate::context::{Context, with_topics};
use crate::forecast::{Forecast, Part, Position, Preparation, VALID_FOR};

/// Like [`answer`], but uses a prepared response, and prepares the next one if this request was
/// foreseen.
pub(super) async fn answer_ahead(context: &Arc<Context>, request: &mut Fetch) -> Vec<Part> {
    let forecast = context.session.forecast.lock().take().filter(|forecast| {
        (forecast.version, forecast.bytes_max) == (context.version, request.bytes_max)
            && forecast.made.elapsed() < VALID_FOR
            && forecast.has_places(request.places())
    });
    let was_foreseen = forecast.is_some();

    let prepared = match forecast {
        Some(forecast) => Box::pin(claim(context, request, forecast)).await,
        None => None,
    };
    let Answer { parts, was_costly } = match prepared {
        Some(prepared) => prepared,
        None => answer(context, request).await,
    };

    if was_costly && let Some(mut next) = foresee(request, context.version, &parts) {
        if was_foreseen {
            next.preparation = prepare(context, &next);
        }
        *context.session.forecast.lock() = Some(next);
    }
    parts
}

/// Returns `None` unless the response has no error and leaves a backlog.
fn foresee(request: &Fetch, version: i16, parts: &[Part]) -> Option<Forecast> {
    let mut slices = parts.iter().flat_map(|part| &part.read);
    if !slices.any(|(_, slice)| slice.next < slice.end) {
        return None;
    }

    let mut places = Vec::new();
    for ((name, _), Part { at, read }) in request.places().zip(parts) {
        let (_, slice) = read.as_ref().ok()?;
        let next = Position { offset: slice.next.max(at.offset), ..*at };
        places.push((next.offset > at.offset, name.to_owned(), next));
    }
    // As in a client's own request, the partitions that got nothing come first.
    places.sort_by_key(|(has_advanced, ..)| *has_advanced);

    Some(Forecast {
        made: clock::instant(),
        version,
        bytes_max: request.bytes_max,
        places: places.into_iter().map(|(_, name, at)| (name, at)).collect(),
        preparation: None,
    })
}

/// Begins to read and convert the response, unless the memory for that is used up.
fn prepare(context: &Arc<Context>, forecast: &Forecast) -> Option<Preparation> {
    let Forecast { bytes_max, ref places, .. } = *forecast;
    let sum = places.iter().fold(0, |sum, (_, at)| at.bytes_max.saturating_add(sum));
    if Purpose::ProxyWork.has_waiters() {
        return None;
    }
    let reservation = Purpose::ReadAhead.try_reserve(sum.min(bytes_max) as usize)?;

    let topics = places.iter().map(|(name, at)| (name.clone(), vec![*at])).collect();
    let mut request = Fetch::continuing(topics, 0, bytes_max);
    let context = context.clone();
    let (claim, claimed) = oneshot::channel();
    let task = tokio::spawn(async move {
        let _reservation = reservation;
        let Answer { parts, was_costly } = answer(&context, &mut request).await;
        tokio::time::timeout(VALID_FOR, claimed).await.ok()?.ok()?;
        Some((parts, was_costly))
    });
    Some(Preparation { claim, task })
}

/// The prepared response, in the order of the request. Returns `None` if there is none, or if it
/// has an error or too few bytes.
async fn claim(context: &Context, request: &Fetch, mut forecast: Forecast) -> Option<Answer> {
    let Preparation { claim, task } = forecast.preparation.take()?;
    claim.send(()).ok()?;
    let (prepared, was_costly) = task.await.ok()??;
    let mut prepared = BTreeMap::from_iter(forecast.places().zip(prepared));

    // The permissions and the topics may have changed since.
    let topics = with_topics(context, &request.topics, &[Action::Sub]).await;
    let mut parts = Vec::new();
    for (place, (topic, _)) in request.places().zip(topics) {
        let part = prepared.remove(&place)?;
        if part.read.as_ref().ok()?.0.id != topic.ok()?.id {
            return None;
        }
        parts.push(part);
    }
    (slice_bytes(&parts) >= request.bytes_min as usize).then_some(Answer { parts, was_costly })
}
