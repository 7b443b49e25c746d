//! Finds the messages of `ferromq message find` and `message value`, and puts them in a table.

use std::sync::Arc;

use admin::message::Message;
use admin::query::{Searched, broker_at};
use admin::scan::Scope;
use admin::search::{MessageView, Selector};
use admin::text_search::Phrase;
use admin::{Admin, ErrorKind};
use protocol::body::HeldState;
use protocol::kafka::records::is_shared;
use protocol::kafka::{HEADERS_PROPERTY, PROPERTY};
use protocol::properties::name::KEYS;
use serde_json::{Value, json};

use super::common::{Common, Output};
use super::text_search::{self, Matches};
use crate::failure::Failure;
use crate::output::{Format, Table};
use crate::progress::Progress;
use crate::terminal::notice;
use crate::viewer::{self, Shown, Viewer};

/// The newest messages outside the topic that a search by key names.
const STATES_MAX: usize = 10;
const COLUMNS: &str = "stored queue offset id tag keys body | properties";
const RECORD_COLUMNS: &str =
    "stored partition offset timestamp key headers body | queue id tag properties";
/// The columns for programs if a message has any of the last four.
const ALL_COLUMNS: &str =
    "stored queue offset id tag keys body properties tombstone record decoded decodedKey";

pub(super) async fn show(
    admin: &Admin,
    common: &Common,
    flags: &viewer::Flags,
    topic: &str,
    selector: Selector<'_>,
    limit: i32,
) -> Result<Output, Failure> {
    let format = common.output;
    let viewer =
        Viewer::new(admin.cluster(), &common.target, topic, flags, format != Format::Csv).await;
    let found = select(admin, &viewer, topic, selector, limit).await;
    let states = Box::pin(held_states(admin, topic, selector, found.as_deref().ok())).await;

    let messages = match found {
        Err(admin::Error::NotFound(reason)) if !states.is_empty() => {
            return Err(Failure::NotFound(format!("{reason}: {}", states.join("; "))));
        }
        found => found?,
    };
    Ok(Output::Table(table(admin, &viewer, format, &messages).await, states))
}

/// Describes the selected messages that are not in the topic, because of a delay or a transaction.
async fn held_states(
    admin: &Admin,
    topic: &str,
    selector: Selector<'_>,
    found: Option<&[Message]>,
) -> Vec<String> {
    let mut held = match selector {
        Selector::Key(key) => admin.cluster().held_messages(topic, key).await,
        _ => found.into_iter().flatten().filter_map(|message| message.held.clone()).collect(),
    };
    // The other messages of a key may be in the topic, but beyond the limit of the search.
    if found.is_some() && matches!(selector, Selector::Key(_)) {
        held.retain(|message| message.state != HeldState::Delivered);
    }
    held.iter().take(STATES_MAX).map(admin::held::describe).collect()
}

/// Like [`show`], for the newest messages that have a text.
pub(super) async fn show_matches(
    admin: &Admin,
    common: &Common,
    flags: &viewer::Flags,
    scope: Scope,
    phrase: &Phrase,
    limit: i32,
) -> Result<Output, Failure> {
    let viewer = async |decodes| {
        Arc::new(Viewer::new(admin.cluster(), &common.target, &scope.topic, flags, decodes).await)
    };
    let decoding = viewer(true).await;
    // CSV has the stored bodies, but must list the same messages as the other formats.
    let showing = if common.output == Format::Csv { viewer(false).await } else { decoding.clone() };

    let search = text_search::search(admin, decoding, scope, phrase.clone(), limit);
    let Matches { messages, warnings } = Box::pin(search).await?;
    Ok(Output::Table(table(admin, &showing, common.output, &messages).await, warnings))
}

async fn table(admin: &Admin, viewer: &Viewer, format: Format, messages: &[Message]) -> Table {
    let has_records = messages.iter().any(|message| message.property(PROPERTY).is_some());
    let info = if has_records { admin.cluster().info().await.ok() } else { None };
    let mut has_fields = false;
    let mut rows = Vec::new();
    for message in messages {
        let broker =
            info.as_ref().and_then(|info| broker_at(info, &message.store_host.to_string()));
        let shown = viewer.show(message, broker.map_or("", |broker| &broker.broker_name));
        has_fields |= !shown.fields().is_empty();
        rows.push(if format.is_for_people() {
            for_people(message, &shown)
        } else {
            for_programs(message, &shown)
        });
    }

    let columns = match format {
        Format::Table | Format::Wide if has_records => RECORD_COLUMNS,
        Format::Json | Format::Yaml if has_fields => ALL_COLUMNS,
        _ => COLUMNS,
    };
    Table::of(columns, &rows)
}

/// Finds a key in all its stored forms. A topic that Kafka's clients do not use seldom has keys with a schema, so the
/// registry is then asked only if the other forms are not found.
async fn select(
    admin: &Admin,
    viewer: &Viewer,
    topic: &str,
    selector: Selector<'_>,
    limit: i32,
) -> Result<Vec<Message>, admin::Error> {
    let (Selector::Key(key) | Selector::Value(key)) = selector else {
        return admin.select_messages(topic, selector, limit).await;
    };
    let find = async |forms: &[String]| match selector {
        Selector::Key(_) => {
            let progress = Progress::start("searching messages");
            let report = |it: Searched| progress.set(it.messages, Some(it.total));
            Box::pin(admin.find_by_key(topic, forms, limit, &report)).await
        }
        _ => admin.select_messages(topic, Selector::AnyValue(forms), limit).await,
    };

    if !viewer.is_of_kafka() {
        match find(&viewer::plain_key_forms(key)).await {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            outcome => return outcome,
        }
    }
    let (forms, failure) = viewer.key_forms(key);
    if let Some(reason) = failure.filter(|_| viewer.is_of_kafka()) {
        notice(&format!("warning: keys with a schema are not searched: {reason}"));
    }
    find(&forms).await
}

fn for_people(message: &Message, shown: &Shown) -> Value {
    let mut view = MessageView::of(message);
    view.body = shown.annotated();
    if shown.record.is_some() {
        view.properties.retain(|name, _| {
            !is_shared(name) && ![PROPERTY, HEADERS_PROPERTY, KEYS].contains(&name.as_str())
        });
    }

    let record = shown.record.as_ref();
    let timestamp_ms = record.map_or(Some(message.born_timestamp), |record| record.timestamp_ms);
    let mut row = json!(view);
    row["partition"] = json!(record.and_then(|record| record.partition));
    row["timestampMs"] = json!(timestamp_ms.filter(|ms| *ms >= 0));
    row["key"] = json!(shown.key);
    row["headers"] = json!(shown.headers.join(", "));
    row
}

fn for_programs(message: &Message, shown: &Shown) -> Value {
    let mut row = json!(MessageView::of(message));
    let fields = shown.fields();
    for name in viewer::FIELDS {
        row[name] = fields.get(name).cloned().unwrap_or_default();
    }
    row
}
