//! The handlers that search and show the messages of an archive, with their original store times.

use std::sync::Arc;

use admin::scan::Scope;
use api::{Call, Error, Json, Permission, Result};
use bytes::Bytes;
use protocol::archives;
use protocol::record::{Record, sys_flag};
use remoting::blocking::spawn_blocking;
use rules::{ArchiveContents, tables};

use crate::messages::browse;
use crate::messages::state::State;
use crate::messages::types::messages::{Message, MessagePage, MessageQuery};
use crate::messages::view::{self, View};

/// The handlers make the check, because it depends on the stored archive.
pub(crate) fn permission() -> Permission {
    Permission::computed("Sub or Get on the bus of the archive", |_| Some(Vec::new()))
}

fn open<Q>(state: &State, call: &Call<Q>) -> Result<ArchiveContents> {
    let off = || Error::not_found("the event bridge of this proxy is off");
    state.bridge.as_ref().ok_or_else(off)?.0.open_archive(&call.caller, call.param("archive"))
}

/// The body of `record` must be decompressed.
fn contains(contents: &ArchiveContents, record: &Record<'_>) -> bool {
    let event = || {
        let body = Bytes::copy_from_slice(record.body);
        let sys_flag = record.sys_flag & !sys_flag::COMPRESSED;
        tables::event(&Record { body: &body, sys_flag, ..record.clone() }, &body)
    };
    (record.topic == contents.topic || contents.moved().iter().any(|it| it.topic == record.topic))
        && archives::stored_ms(record) >= contents.oldest_ms
        && contents.includes(|| event().map(std::borrow::Cow::Owned))
}

pub(crate) async fn search(
    state: Arc<State>,
    call: Call<MessageQuery>,
) -> Result<Json<MessagePage>> {
    let contents = open(&state, &call)?;
    let (scope, filter, after) = browse::parse(&call)?;
    let from_ms = scope.from_ms.max(Some(contents.oldest_ms));
    let topic = contents.topic.clone();
    let moved = contents.moved().to_vec();
    let scope = Scope { topic, from_ms, is_archive: true, moved, ..scope };
    let key = filter.key().map(|forms| forms[0].clone());
    let limit = view::limit(call.query.limit)?;
    let view = View::with_fields(call.query.fields.as_deref())?;
    let view = view.decoding(state.formats(&contents.bus_topic, &call.caller).await);
    let select = move |broker: &str, record: &Record<'_>| {
        view.select(&filter, broker, record).filter(|_| contains(&contents, record))
    };
    let scan = browse::new_scan(scope, &call.query, key, after, limit);
    browse::scan_page(&state, scan, Arc::new(select)).await
}

pub(crate) async fn show(state: Arc<State>, call: Call) -> Result<Json<Message>> {
    let contents = open(&state, &call)?;
    let id = call.param("id");
    let name = &contents.compiled.archive.name;
    let missing = || Error::not_found(format!("the archive `{name}` has no message `{id}`"));
    let admin = state.context.admin()?;
    let located = match Box::pin(admin.locate_archived(&contents.topic, contents.moved(), id)).await
    {
        Err(admin::Error::NotFound(_) | admin::Error::NoSuch { .. }) => return Err(missing()),
        located => located?,
    };
    let properties = located.message.encoded_properties();
    let record = located.message.record(&properties);
    if !contains(&contents, &record) {
        return Err(missing());
    }
    let stored_ms = archives::stored_ms(&record);
    let view = View::WHOLE.decoding(state.formats(&contents.bus_topic, &call.caller).await);
    let shown = spawn_blocking(move || view.of_located(&located)).await;
    let shown = shown.map_err(|error| Error::unavailable(error.to_string()))?;
    Ok(Json(Message { stored_ms, ..shown }))
}
