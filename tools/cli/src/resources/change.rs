//! Validates, saves and deletes one resource through its own route of a proxy.

use admin::import::Action;
use anyhow::{Context as _, Result};
use serde_json::Value;

use super::entry::Entry;
use super::kind::{Form, Kind, Place};
use crate::events::change::warn;
use crate::events::server::{JSON, Server};

const REQUESTS_IN_FLIGHT: usize = 8;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Change<'a> {
    pub(crate) kind: &'static Kind,
    pub(crate) action: Action,
    /// The new resource, or the stored one for a deletion.
    pub(crate) entry: &'a Entry,
}

impl<'a> Change<'a> {
    pub(crate) fn new(kind: &'static Kind, action: Action, entry: &'a Entry) -> Self {
        Self { kind, action, entry }
    }

    pub(crate) fn name(&self) -> String {
        self.kind.name_of(&self.entry.fields)
    }

    /// Lets the proxy validate the change.
    pub(crate) fn validate(&self, server: &Server) -> Result<Value> {
        let (method, path, body) = self.request();
        server.validate(method, &path, JSON, &body)
    }

    /// Makes the change, and prints the proxy's warnings.
    pub(crate) fn send(&self, server: &Server) -> Result<()> {
        let (method, path, body) = self.request();
        let response = server.ask(method, &path, JSON, &body);
        warn(&response.with_context(|| format!("{} `{}`", self.kind.name, self.name()))?);
        Ok(())
    }

    fn request(&self) -> (&'static str, String, String) {
        let Self { kind, action, entry } = *self;
        let mut path = kind.path(&entry.fields);
        if action == Action::Delete {
            return ("DELETE", path, String::new());
        }
        if kind.place == Place::Catalog {
            return ("PUT", format!("/v1/catalog/{}", kind.list), entry.json.clone());
        }
        if kind.form == Form::Definition && !entry.switched {
            path += &format!("?paused={}", entry.paused);
        }
        ("PUT", path, entry.without(kind.identity))
    }
}

/// Calls `one` for each item. Several requests are in flight, so that they share the broker's flushes.
pub(crate) fn concurrently<T: Sync, R: Send>(
    items: &[T],
    one: &(dyn Fn(&T) -> Result<R> + Sync),
) -> Result<Vec<R>> {
    // The first change may have to create the topics of the event bridge.
    let Some((first, rest)) = items.split_first() else { return Ok(Vec::new()) };
    let mut results = vec![one(first)?];
    std::thread::scope(|scope| {
        let shares = rest.chunks(rest.len().div_ceil(REQUESTS_IN_FLIGHT).max(1));
        let workers: Vec<_> = shares
            .map(|share| scope.spawn(move || share.iter().map(one).collect::<Result<Vec<R>>>()))
            .collect();
        for worker in workers {
            results.extend(worker.join().expect("a request does not panic")?);
        }
        Ok(results)
    })
}
