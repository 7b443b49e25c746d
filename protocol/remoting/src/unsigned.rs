//! Counts and reports callers that do not sign their requests yet and are served under `auth.mode=permissive`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use auth::Access;
use auth::signature;
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::request::RequestCode;
use telemetry::{Metric, Page};
use tracing::warn;

use crate::clock;

/// Limit (Metrics): Distinct clients in `ferromq_unsigned_requests_total`. Further clients share
/// one series.
const CALLERS_MAX: usize = 1000;
/// The minimum interval between two warnings about the same caller.
const NAMED_AGAIN: Duration = Duration::from_secs(600);
/// A longer name is not a valid group name, and is counted as an empty one.
const GROUP_BYTES_MAX: usize = 255;

const SERVED: Metric = Metric::counter(
    "ferromq_unsigned_requests_total",
    "Unauthenticated requests that `auth.mode=enforcing` would reject",
);

/// The metrics that [`Unsigned::write`] writes.
pub const METRICS: &[Metric] = &[SERVED];

/// The counts of unauthenticated requests, by caller.
#[derive(Debug, Default)]
pub struct Unsigned(Mutex<Callers>);

#[derive(Debug, Default)]
struct Callers {
    /// The calls by source address and by the group named in the request.
    known: HashMap<IpAddr, HashMap<Box<str>, Calls>>,
    count: usize,
    others: u64,
}

#[derive(Debug)]
struct Calls {
    count: u64,
    named: Instant,
}

impl Unsigned {
    /// Counts an unauthenticated request. `group`, if the request has one, distinguishes the programs on one machine.
    pub fn served(&self, source: IpAddr, group: &str, request: &dyn std::fmt::Debug) {
        let group = if group.len() > GROUP_BYTES_MAX { "" } else { group };
        if self.0.lock().count(source, group, clock::instant()) {
            warn!(
                %source,
                group,
                ?request,
                "served an unauthenticated request that auth.mode=enforcing will reject; configure credentials for this client"
            );
        }
    }

    /// Calls [`Self::served`] with the group from the header of a remoting request.
    pub fn served_remoting(&self, source: IpAddr, request: &Command<'_>) {
        let group = ["consumerGroup", "producerGroup", "group", "a"]
            .iter()
            .find_map(|name| request.fields.get(name));
        let code = RequestCode::from_wire(request.code);
        self.served(source, group.unwrap_or_default(), &code);
    }

    pub fn write(&self, page: &mut Page) {
        let callers = self.0.lock();
        let mut series = page.metric(&SERVED);
        for (source, groups) in &callers.known {
            let source = source.to_string();
            for (group, calls) in groups {
                series.add(&[("source", &source), ("group", group)], calls.count.cast_signed());
            }
        }
        if callers.others > 0 {
            series.add(&[("source", "others"), ("group", "")], callers.others.cast_signed());
        }
    }
}

impl Callers {
    /// Counts a request, and returns whether to log a warning about its caller.
    fn count(&mut self, source: IpAddr, group: &str, now: Instant) -> bool {
        if let Some(calls) = self.known.get_mut(&source).and_then(|groups| groups.get_mut(group)) {
            calls.count += 1;
            let is_due = now.duration_since(calls.named) >= NAMED_AGAIN;
            if is_due {
                calls.named = now;
            }
            return is_due;
        }
        if self.count >= CALLERS_MAX {
            self.others += 1;
            return false;
        }
        self.count += 1;
        let calls = Calls { count: 1, named: now };
        self.known.entry(source).or_default().insert(group.into(), calls);
        true
    }
}

/// Whether a request is unsigned, or is signed by an unknown user.
pub fn is_of_nobody(access: &Access, request: &Command<'_>) -> bool {
    signature::signer(request).is_none_or(|name| !access.knows(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_caller_is_named_now_and_then_and_those_beyond_the_limit_are_counted_together() {
        let mut callers = Callers::default();
        let start = clock::instant();
        let one: IpAddr = [10, 0, 0, 1].into();
        assert!(callers.count(one, "shop", start));
        assert!(!callers.count(one, "shop", start + NAMED_AGAIN / 2));
        assert!(callers.count(one, "stock", start));
        assert!(callers.count(one, "shop", start + NAMED_AGAIN));
        for number in 0..2000_u32 {
            callers.count(number.to_be_bytes().into(), "", start);
        }
        assert_eq!((callers.count, callers.others), (CALLERS_MAX, 2000 - 998));
        assert_eq!(callers.known[&one]["shop"].count, 3);
    }
}
