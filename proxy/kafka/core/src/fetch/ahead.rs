//! Prepares the next response for a client that reads a backlog quickly.
//!
//! Java's consumer sends a fetch only when it has processed the last response. Without this
//! read-ahead, the client and the server would work in turns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use auth::Action;
use remoting::clock;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::{Fetch, INLINE_BYTES_MAX, Part, Position, answer, slice_bytes};
use crate::context::{Context, with_topics};

/// Limit (Kafka): Memory of a proxy for Fetch responses that it prepares before their requests.
pub(crate) const AHEAD_BYTES_MAX: usize = 64 << 20;
/// A prepared response is dropped after this time. A slower client would gain nothing from it.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The fetch that a client sends next if it continues behind the last response.
#[derive(Debug)]
pub(crate) struct Forecast {
    made: Instant,
    version: i16,
    bytes_max: u32,
    places: Vec<(String, Position)>,
    preparation: Option<Preparation>,
}

#[derive(Debug)]
struct Preparation {
    /// Tells the task that its result is wanted.
    claim: oneshot::Sender<()>,
    task: JoinHandle<Option<Vec<Part>>>,
}

impl Forecast {
    /// Returns `None` unless the response is large and leaves a backlog.
    pub(super) fn after(request: &Fetch, version: i16, parts: &[Part]) -> Option<Self> {
        let mut slices = parts.iter().flat_map(|part| &part.read);
        if slice_bytes(parts) < INLINE_BYTES_MAX || !slices.any(|(_, it)| it.next < it.end) {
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

        Some(Self {
            made: clock::instant(),
            version,
            bytes_max: request.bytes_max,
            places: places.into_iter().map(|(_, name, at)| (name, at)).collect(),
            preparation: None,
        })
    }

    /// Whether this is the expected request, in any order of its partitions, and it came in time.
    pub(super) fn matches(&self, request: &Fetch, version: i16) -> bool {
        (self.version, self.bytes_max) == (version, request.bytes_max)
            && self.made.elapsed() < WAIT_MAX
            && BTreeSet::from_iter(self.places()) == BTreeSet::from_iter(request.places())
    }

    /// Begins to read and convert the response, unless the memory for that is used up.
    pub(super) fn prepare(&mut self, context: &Arc<Context>) {
        let sum = self.places.iter().fold(0, |sum, (_, at)| at.bytes_max.saturating_add(sum));
        let memory = context.server.ahead_bytes.clone();
        let Ok(permit) = memory.try_acquire_many_owned(sum.min(self.bytes_max)) else { return };

        let topics = self.places.iter().map(|(name, at)| (name.clone(), vec![*at])).collect();
        let mut request =
            Fetch { wait_ms: 0, bytes_min: 1, bytes_max: self.bytes_max, session: 0, topics };
        let context = context.clone();
        let (claim, claimed) = oneshot::channel();
        let task = tokio::spawn(async move {
            let _permit = permit;
            let parts = answer(&context, &mut request).await;
            tokio::time::timeout(WAIT_MAX, claimed).await.ok()?.ok()?;
            Some(parts)
        });
        self.preparation = Some(Preparation { claim, task });
    }

    /// The prepared response to a request that matches, in the order of that request. Returns
    /// `None` if there is none, or if it has an error or too few bytes.
    pub(super) async fn claim(mut self, context: &Context, request: &Fetch) -> Option<Vec<Part>> {
        let Preparation { claim, task } = self.preparation.take()?;
        claim.send(()).ok()?;
        let mut prepared = BTreeMap::from_iter(self.places().zip(task.await.ok()??));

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
        (slice_bytes(&parts) >= request.bytes_min as usize).then_some(parts)
    }

    fn places(&self) -> impl Iterator<Item = (&str, Position)> {
        self.places.iter().map(|(name, at)| (name.as_str(), *at))
    }
}
