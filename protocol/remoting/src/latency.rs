//! Request latencies, by request type and result. Responses are counted after they are written, in batches of one kind.
//! Each thread has its own counters.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use telemetry::{Histogram, Metric, Page, Unit};

use crate::thread_key::ThreadKey;

/// The number of histograms that a connection caches, to find them without a lock.
const KNOWN_MAX: usize = 64;

const TIMES: Metric = Metric::histogram(
    "rocketmq_rpc_latency",
    &[1, 3, 5, 7, 10, 100, 1000, 2000, 3000],
    "Time from receiving a request to sending the response",
)
.in_unit(Unit::Milliseconds);
/// The same bounds in microseconds: most requests take less than a millisecond.
const TIMES_US: &[u64] =
    &[1000, 3000, 5000, 7000, 10_000, 100_000, 1_000_000, 2_000_000, 3_000_000];
const REFUSED: Metric =
    Metric::counter("ferromq_refused_requests_total", "Rejected requests, by reason");

/// The metrics that [`Latencies::write`] writes.
pub const METRICS: &[Metric] = &[TIMES, REFUSED];

/// The label for unknown request and response codes.
const UNKNOWN: &str = "unknown";

/// The delivery result of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Fate {
    Written,
    /// The request was one-way, so no response was sent.
    Oneway,
    /// The connection was lost before the response was written.
    Lost,
}

/// The kind of a response. Each kind has its own histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Answer {
    /// The request code. In the keys of [`Latencies`], an unknown request or reply code is -1.
    pub request: i32,
    pub reply: i32,
    /// Whether the request was a long poll that waited for messages.
    pub polled: bool,
    pub fate: Fate,
}

/// The number of responses of each kind in a chunk, run-length encoded.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    last: Option<(Answer, u64)>,
    /// The runs before `last`.
    before: Vec<(Answer, u64)>,
}

impl Tally {
    pub(crate) fn add(&mut self, answer: Answer) {
        match &mut self.last {
            Some((kind, count)) if *kind == answer => *count += 1,
            last => self.before.extend(last.replace((answer, 1))),
        }
    }

    pub(crate) fn append(&mut self, mut other: Self) {
        self.before.append(&mut other.before);
        self.before.extend(other.last.take());
    }

    /// The reply code of a response to a request with the code `request`.
    pub(crate) fn reply_to(&self, request: i32) -> Option<i32> {
        let mut answers = self.last.iter().chain(&self.before).map(|(answer, _)| answer);
        answers.find(|answer| answer.request == request).map(|answer| answer.reply)
    }

    fn take(&mut self) -> impl Iterator<Item = (Answer, u64)> + '_ {
        self.before.drain(..).chain(self.last.take())
    }
}

/// The latencies of all connections of a service.
#[derive(Debug)]
pub struct Latencies {
    bounds_us: &'static [u64],
    times: Mutex<HashMap<(ThreadKey, Answer), Arc<Histogram>>>,
}

/// The count in each histogram bucket, and the sum of all latencies in microseconds.
pub type Times = (Vec<u64>, u64);

impl Default for Latencies {
    fn default() -> Self {
        Self::new(TIMES_US)
    }
}

impl Latencies {
    /// Creates histograms with these bucket bounds, in microseconds.
    pub fn new(bounds_us: &'static [u64]) -> Self {
        Self { bounds_us, times: Mutex::default() }
    }

    fn of(&self, answer: Answer) -> Arc<Histogram> {
        // Unknown codes share one series, so that clients cannot create an unlimited number of series.
        let request = RequestCode::from_wire(answer.request).map_or(-1, RequestCode::to_wire);
        let reply = ReplyCode::from_wire(answer.reply).map_or(-1, ReplyCode::to_wire);
        let key = (ThreadKey::current(), Answer { request, reply, ..answer });
        let new = || Arc::new(Histogram::of(&Metric::histogram("", self.bounds_us, "")));
        self.times.lock().entry(key).or_insert_with(new).clone()
    }

    /// Returns the current histograms, summed over all threads.
    pub fn read(&self) -> BTreeMap<Answer, Times> {
        let mut all: BTreeMap<Answer, Times> = BTreeMap::new();
        for ((_, answer), times) in &*self.times.lock() {
            let (counts, sum) = times.read();
            let (known, known_sum) =
                all.entry(*answer).or_insert_with(|| (vec![0; counts.len()], 0));
            known.iter_mut().zip(counts).for_each(|(known, more)| *known += more);
            *known_sum += sum;
        }
        all
    }

    /// Writes the latencies with RocketMQ's metric name and labels, and the counts of rejected requests.
    pub fn write(&self, page: &mut Page) {
        let flag = |is| if is { "true" } else { "false" };
        let mut refused: BTreeMap<(String, String), u64> = BTreeMap::new();
        let mut times = page.metric(&TIMES);
        for (answer, (counts, sum_us)) in self.read() {
            let request = request_label(answer.request);
            let code = ReplyCode::from_wire(answer.reply);
            let reply = code.map_or_else(|| UNKNOWN.to_owned(), ReplyCode::label);
            let result = match answer.fate {
                Fate::Written => "success",
                Fate::Oneway => "oneway",
                Fate::Lost => "write_channel_failed",
            };
            let labels = [
                ("request_code", &*request),
                ("response_code", &reply),
                ("is_long_polling", flag(answer.polled)),
                ("result", result),
                ("protocol_type", "remoting"),
            ];
            times.add_counts(&labels, &counts, sum_us / 1000);
            if code.is_none_or(ReplyCode::is_refusal) {
                let count: u64 = counts.iter().sum();
                *refused.entry((request.into_owned(), reply)).or_default() += count;
            }
        }
        let mut series = page.metric(&REFUSED);
        for ((request, reply), count) in &refused {
            let labels = [("request_code", request.as_str()), ("response_code", reply)];
            series.add(&labels, count.cast_signed());
        }
    }
}

fn request_label(code: i32) -> Cow<'static, str> {
    RequestCode::from_wire(code).map_or(Cow::Borrowed(UNKNOWN), RequestCode::label)
}

/// Records the latencies of one connection.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    all: Option<Arc<Latencies>>,
    known: Vec<(Answer, Arc<Histogram>)>,
    /// The counts of deferred responses, each with the arrival time of its request.
    later: Vec<(Instant, Tally)>,
}

impl Meter {
    pub(crate) fn new(all: Option<Arc<Latencies>>) -> Self {
        Self { all, ..Self::default() }
    }

    /// Adds deferred responses that are about to be written. Their requests arrived at `then`.
    pub(crate) fn later(&mut self, then: Instant, tally: Tally) {
        if self.all.is_some() {
            self.later.push((then, tally));
        }
    }

    /// Records the latencies of the deferred responses and of `tally`, whose requests arrived at `arrived`.
    /// `lost` means that the connection failed before the responses were written.
    pub(crate) fn ended(&mut self, tally: &mut Tally, arrived: Instant, now: Instant, lost: bool) {
        let Self { all: Some(all), known, later } = self else {
            return tally.take().for_each(drop);
        };
        let mut count = |then: Instant, tally: &mut Tally| {
            let took = now.saturating_duration_since(then).as_micros();
            let took = u64::try_from(took).unwrap_or(u64::MAX);
            for (mut answer, count) in tally.take() {
                if lost && answer.fate == Fate::Written {
                    answer.fate = Fate::Lost;
                }
                if let Some((_, times)) = known.iter().find(|(kind, _)| *kind == answer) {
                    times.observe_many(took, count);
                    continue;
                }
                let times = all.of(answer);
                times.observe_many(took, count);
                if known.len() < KNOWN_MAX {
                    known.push((answer, times));
                }
            }
        };
        later.drain(..).for_each(|(then, mut tally)| count(then, &mut tally));
        count(arrived, tally);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock;

    #[test]
    fn answers_are_counted_by_kind_with_the_time_since_their_request() {
        let answer = |request, reply| Answer { request, reply, polled: false, fate: Fate::Written };
        let all = Arc::new(Latencies::default());
        let begun = clock::instant();
        let mut meter = Meter::new(Some(all.clone()));
        let mut tally = Tally::default();
        for kind in [answer(310, 0), answer(310, 0), answer(310, 14), answer(310, 0)] {
            tally.add(kind);
        }
        let mut pulled = Tally::default();
        pulled.add(Answer { polled: true, ..answer(11, 0) });
        meter.later(begun, pulled);
        let after = |ms| begun + Duration::from_millis(ms);
        meter.ended(&mut tally, after(2000), after(2002), false);
        meter.ended(&mut tally, after(2002), after(9999), false);
        let read = all.read();
        assert_eq!(read[&answer(310, 0)], (vec![0, 3, 0, 0, 0, 0, 0, 0, 0, 0], 6000));
        assert_eq!(read[&answer(310, 14)].0[1], 1);
        let pulled = &read[&Answer { polled: true, ..answer(11, 0) }];
        assert_eq!((pulled.0[8], pulled.1), (1, 2_002_000));
        // Unknown request codes share one series.
        (0..1000).for_each(|code| tally.add(answer(-100_000 - code, 3)));
        meter.ended(&mut tally, begun, begun, true);
        let read = all.read();
        assert_eq!(read.len(), 4);
        let lost = Answer { fate: Fate::Lost, ..answer(-1, 3) };
        assert_eq!(read[&lost].0[0], 1000);
    }
}
