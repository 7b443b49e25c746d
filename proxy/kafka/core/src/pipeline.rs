//! Selects the Produce requests of one connection that are served together.
//!
//! Served in turn, each request would wait for a flush or a round trip to the replicas of its own.
//! Together, they share one append in each broker group.

use crate::context::Decode as _;
use crate::handlers::{Handlers, Request};
use crate::input::Input;
use crate::produce::{Produce, Received};

/// Limit (Kafka): Produce requests of one connection that share a flush or a replication.
const REQUESTS_MAX: usize = 1024;
/// No further request is taken once the others have this many topics and partitions.
const ELEMENTS_MAX: usize = 8192;

pub(crate) struct Pipeline {
    pub(crate) requests: Vec<Received>,
    /// The reason why the request behind these cannot be decoded.
    pub(crate) error: Option<kafka_wire::Error>,
}

/// Decodes `first`, and removes the complete Produce requests that follow it from `input`.
pub(crate) fn take(first: Request, input: &mut Input, handlers: &dyn Handlers) -> Pipeline {
    let mut requests = Vec::new();
    let mut elements = 0;
    let mut next = decode(first);
    loop {
        match next {
            Ok(request) => {
                elements += request.body.elements();
                requests.push(request);
            }
            Err(error) => return Pipeline { requests, error: Some(error) },
        }

        let has_room = requests.len() < REQUESTS_MAX && elements < ELEMENTS_MAX;
        let Some(frame) = has_room.then(|| input.take_produce()).flatten() else {
            return Pipeline { requests, error: None };
        };
        next = handlers.read(frame).and_then(decode);
    }
}

fn decode(request: Request) -> kafka_wire::Result<Received> {
    let Request { version, correlation, mut body, .. } = request;
    Ok(Received { version, correlation, body: Produce::decode(&mut body, version)? })
}
