//! The routes that search, follow, export, import and trace messages, and those for dead letters.

mod archives;
mod browse;
mod dead_letters;
mod filter;
mod import;
mod path;
mod pending;
mod resend;
mod state;
mod syntax;
mod tail;
mod trace;
mod types;
mod view;

pub(crate) use types::messages::HeldState;

use std::sync::Arc;

use ::rules::Bridge;
use api::Permission::{AnyUser, On};
use api::{Context, Kind, PUBLISH, READ, Routes, SUBSCRIBE, Table, UPDATE};
use flow_api::Flows;
use registry_api::Subjects;

use crate::messages::state::{State, message_permission};
use crate::messages::types::messages::NewMessage;

/// The routes of this module. Without the event bridge, traces and lists of dead letters cover only consumer groups.
pub fn routes(
    context: &Context,
    subjects: Option<Arc<Subjects>>,
    bridge: Option<Arc<Bridge>>,
    flows: Option<Arc<Flows>>,
) -> Table {
    let state = Arc::new(State::new(context.clone(), subjects, bridge, flows));
    message_routes(state.clone()).merge(dead_letter_routes(state)).merge(pending::routes(context))
}

#[rustfmt::skip]
fn message_routes(state: Arc<State>) -> Table {
    let mut routes = Routes::new(state);
    let read = || On(Kind::Topic, READ);
    routes.get("/v1/topics/{topic}/messages", "Search the messages of a topic", read(), browse::search);
    routes.post("/v1/topics/{topic}/messages", "Send or import messages", On(Kind::Topic, PUBLISH), import::import)
        .accepts::<Vec<NewMessage>>()
        .raw_body("application/x-ndjson", import::BYTES_MAX)
        .dry_run();
    routes.get("/v1/topics/{topic}/messages/{id}", "Show a message", message_permission(), browse::show);
    routes.get("/v1/topics/{topic}/messages/{id}/body", "Download the body of a message", message_permission(), browse::body);
    routes.get("/v1/topics/{topic}/messages/{id}/trace", "Trace a message through groups, rules and flows", message_permission(), trace::trace);
    routes.post("/v1/groups/{group}/resend", "Deliver a stored message again to this group only", resend::permission(), resend::resend)
        .dry_run();
    routes.post("/v1/groups/{group}/reject", "Make a popped, unacknowledged message a dead letter", resend::permission(), resend::reject)
        .dry_run();
    routes.get("/v1/topics/{topic}/keys/{key}", "Show the newest message of a key in a compacted topic", read(), browse::value)
        .id("getKeyValue");
    routes.get("/v1/topics/{topic}/tail", "Follow the new messages of a topic", read(), tail::tail);
    routes.get("/v1/topics/{topic}/export", "Export the messages of a topic", read(), browse::export);
    routes.get("/v1/archives/{archive}/messages", "Search the messages of an archive", archives::permission(), archives::search)
        .id("searchArchive");
    routes.get("/v1/archives/{archive}/messages/{id}", "Show a message of an archive", archives::permission(), archives::show)
        .id("getArchivedMessage");
    routes.into()
}

#[rustfmt::skip]
fn dead_letter_routes(state: Arc<State>) -> Table {
    use dead_letters::{flows, groups, rules, sources};
    let mut routes = Routes::new(state);
    routes.get("/v1/dead-letters", "List the groups, rule targets and flows that have dead letters", AnyUser, sources);
    routes.get("/v1/dead-letters/buses/{bus}", "List the pending dead letters of all rules of a bus", On(Kind::Bus, READ), rules::list)
        .id("listBusDeadLetters");
    routes.get("/v1/dead-letters/rules/{bus}/{rule}", "List the pending dead letters of a rule", On(Kind::Bus, READ), rules::list);
    routes.get("/v1/dead-letters/flows/{flow}", "List the pending dead letters of a flow", On(Kind::Flow, SUBSCRIBE), flows::list);
    routes.get("/v1/groups/{group}/dead-letters", "List the pending dead letters of a group", On(Kind::Group, READ), groups::list);
    routes.get("/v1/dead-letters/buses/{bus}/export", "Export the pending dead letters of all rules of a bus", On(Kind::Bus, READ), rules::export)
        .id("exportBusDeadLetters");
    routes.get("/v1/dead-letters/rules/{bus}/{rule}/export", "Export the pending dead letters of a rule", On(Kind::Bus, READ), rules::export);
    routes.get("/v1/dead-letters/flows/{flow}/export", "Export the pending dead letters of a flow", On(Kind::Flow, SUBSCRIBE), flows::export);
    routes.get("/v1/groups/{group}/dead-letters/export", "Export the pending dead letters of a group", On(Kind::Group, READ), groups::export);
    routes.post("/v1/groups/{group}/redrive", "Deliver dead letters to their group again", On(Kind::Group, UPDATE), groups::redrive).dry_run();
    routes.post("/v1/groups/{group}/purge-dead-letters", "Discard dead letters of a group", On(Kind::Group, UPDATE), groups::purge).dry_run().versioned();
    routes.post("/v1/dead-letters/buses/{bus}/redrive", "Deliver dead letters of all rules of a bus again", On(Kind::Bus, UPDATE), rules::redrive)
        .id("redriveBusDeadLetters").dry_run();
    routes.post("/v1/dead-letters/buses/{bus}/purge", "Discard dead letters of all rules of a bus", On(Kind::Bus, UPDATE), rules::purge)
        .id("purgeBusDeadLetters").dry_run().versioned();
    routes.post("/v1/dead-letters/rules/{bus}/{rule}/redrive", "Deliver dead letters of a rule again", On(Kind::Bus, UPDATE), rules::redrive)
        .id("redriveRuleDeadLetters").dry_run();
    routes.post("/v1/dead-letters/rules/{bus}/{rule}/purge", "Discard dead letters of a rule", On(Kind::Bus, UPDATE), rules::purge)
        .id("purgeRuleDeadLetters").dry_run().versioned();
    routes.post("/v1/dead-letters/flows/{flow}/redrive", "Process dead letters of a flow again", On(Kind::Flow, UPDATE), flows::redrive)
        .id("redriveFlowDeadLetters").dry_run();
    routes.post("/v1/dead-letters/flows/{flow}/purge", "Discard dead letters of a flow", On(Kind::Flow, UPDATE), flows::purge)
        .id("purgeFlowDeadLetters").dry_run().versioned();
    routes.into()
}
