//! Makes the changes of the event commands: the dry run, the confirmation, and the line that reports the result.

use anyhow::Result;
use api_types::archives::Effect;
use serde_json::Value;

use super::diff;
use super::server::{DryRun, JSON, Server, read};
use crate::failure::Failure;
use crate::terminal::notice;

/// Sends a change. `action` completes "would …" for a dry run, which ends the command after the validation.
pub(super) fn send(
    server: &Server,
    method: &str,
    path: &str,
    body: &str,
    action: &str,
) -> Result<Value> {
    if server.is_dry_run() {
        dry_run(server, method, path, JSON, body)?;
        return Err(DryRun::new(action).into());
    }
    server.ask(method, path, JSON, body)
}

/// Lets the proxy validate a change, and prints its warnings.
pub(super) fn dry_run(
    server: &Server,
    method: &str,
    path: &str,
    kind: &str,
    body: &str,
) -> Result<Value> {
    server.validate(method, path, kind, body).inspect(warn)
}

/// Prints the warnings in a proxy's response.
pub(crate) fn warn(response: &Value) {
    print_warnings(&effect(response).warnings);
}

/// The warnings and losses, which any response to a change may have.
pub(super) fn effect(response: &Value) -> Effect {
    read(response).unwrap_or_default()
}

/// Asks for confirmation if a validated change would drop events.
pub(super) fn confirm_losses(server: &Server, planned: &Value) -> Result<()> {
    let Effect { losses, .. } = effect(planned);
    if losses.is_empty() { Ok(()) } else { server.confirm(&format!("drop {}", losses.join(", "))) }
}

pub(super) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        notice(&format!("warning: {warning}"));
    }
}

/// A resource that a command creates, updates or deletes.
#[derive(Debug)]
pub(super) struct Resource<'a> {
    pub(super) server: &'a Server,
    pub(super) path: String,
    /// The resource in a sentence, such as "the rule orders".
    pub(super) noun: String,
}

impl<'a> Resource<'a> {
    pub(super) fn new(server: &'a Server, path: String, kind: &str, name: &str) -> Self {
        Self { server, path, noun: format!("the {kind} {name}") }
    }

    /// The stored resource. For an `update` command, it must exist.
    pub(super) fn stored(&self, is_update: bool) -> Result<Option<Value>> {
        if is_update {
            self.server.get(&self.path).map(Some)
        } else {
            self.server.existing(&self.path)
        }
    }

    pub(super) fn missing(&self) -> anyhow::Error {
        Failure::NotFound(format!("{} does not exist; use `create`", self.noun)).into()
    }

    /// Creates or replaces the resource, and reports it. `before` is its stored version.
    pub(super) fn save(&self, before: Option<&Value>, body: &str) -> Result<Value> {
        let saved = self.put(before, body)?;
        let verb = if before.is_some() { "updated" } else { "created" };
        self.server.out.saved(&saved, &format!("{verb} {}", self.noun))?;
        Ok(saved)
    }

    /// Like [`Self::save`], but the caller reports the result.
    pub(super) fn put(&self, before: Option<&Value>, body: &str) -> Result<Value> {
        let Self { server, path, noun } = self;
        if server.is_dry_run() {
            let after = dry_run(server, "PUT", path, JSON, body)?;
            let verb = if before.is_some() { "update" } else { "create" };
            let details = before.map(|it| diff::lines(it, &after));
            let action = format!("{verb} {noun}");
            return Err(DryRun { action, details: details.unwrap_or_default() }.into());
        }
        server.ask("PUT", path, JSON, body).inspect(warn)
    }

    /// Deletes the resource after a confirmation.
    pub(super) fn delete(&self) -> Result<()> {
        let Self { server, path, noun } = self;
        let action = format!("delete {noun}");
        // The user is not asked about a deletion that would fail.
        let losses = match server.needs_confirmation() {
            true => effect(&server.validate("DELETE", path, JSON, "")?).losses,
            false => Vec::new(),
        };
        if losses.is_empty() {
            server.confirm_deletion(&action)?;
            send(server, "DELETE", path, "", &action)?;
        } else {
            server.confirm_deletion(&format!("{action}, and drop {}", losses.join(", ")))?;
            send(server, "DELETE", &format!("{path}?force=true"), "", &action)?;
        }
        server.out.deleted(&format!("deleted {noun}"))
    }
}
