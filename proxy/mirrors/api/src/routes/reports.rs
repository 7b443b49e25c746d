//! The handlers that only read.

use std::sync::Arc;

use api::{Call, Json, Kind, LIST, Result};
use futures_util::{StreamExt as _, stream};
use mirror::api::{Mirror, MirrorCheckList, MirrorList};
use mirror::report::Status;
use remoting::http::Request;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::parse;
use crate::record::Record;
use crate::service::Mirrors;

/// The number of mirrors whose status a listing reads at the same time.
const STATUSES_IN_FLIGHT: usize = 16;

#[derive(Deserialize, JsonSchema)]
pub(super) struct ListQuery {
    /// With false, the status is omitted and no broker is asked for it.
    status: Option<bool>,
    /// Do not require the permission for all mirrors, and list those that the caller may see.
    #[expect(dead_code, reason = "the permission of the route reads it")]
    visible: Option<bool>,
}

pub(super) fn without_status(name: &str, record: Record) -> Mirror {
    Mirror {
        name: name.to_owned(),
        error: record.mirror().err().map(|error| error.message),
        id: record.identity.id,
        revision: record.revision,
        phase: Some(record.phase),
        created_ms: record.identity.created_ms,
        modified_ms: record.modified_ms,
        switch_requested_ms: record.switch.map(|switch| switch.requested_ms),
        definition: record.definition,
        topic_count: None,
        group_count: None,
        status: None,
    }
}

pub(super) async fn with_status(mirrors: &Mirrors, name: &str, record: Record) -> Mirror {
    let status = match record.mirror() {
        Ok(mirror) => Some(mirrors.runner.status(&mirror).await),
        Err(_) => None,
    };
    let topic_count = status.as_ref().map(Status::topic_count);
    let group_count = status.as_ref().map(|status| status.groups.len());
    Mirror { topic_count, group_count, status, ..without_status(name, record) }
}

/// Reads the status of several mirrors, and drops its long lists.
pub(crate) async fn summaries(mirrors: &Mirrors, records: Vec<(String, Record)>) -> Vec<Mirror> {
    let summary = |(name, record): (String, Record)| async move {
        let mut mirror = with_status(mirrors, &name, record).await;
        if let Some(status) = &mut mirror.status {
            (status.topics, status.groups) = (Vec::new(), Vec::new());
            if let Some(switch) = &mut status.switch {
                (switch.queues, switch.groups) = (Vec::new(), Vec::new());
            }
        }
        mirror
    };
    stream::iter(records).map(summary).buffered(STATUSES_IN_FLIGHT).collect().await
}

pub(super) async fn list(mirrors: Arc<Mirrors>, call: Call<ListQuery>) -> Result<Json<MirrorList>> {
    let mut records = mirrors.store.all();
    records.retain(|(name, _)| call.caller.may(Kind::Mirror, name, LIST));
    let mirrors = match call.query.status.unwrap_or(true) {
        true => summaries(&mirrors, records).await,
        false => records.into_iter().map(|(name, it)| without_status(&name, it)).collect(),
    };
    Ok(Json(MirrorList { mirrors }))
}

pub(super) async fn show(mirrors: Arc<Mirrors>, call: Call) -> Result<Json<Mirror>> {
    let name = call.param("mirror");
    Ok(Json(with_status(&mirrors, name, mirrors.store.get(name)?).await))
}

pub(super) fn has_draft(request: &Request) -> bool {
    !matches!(request.body.trim_ascii(), b"" | b"{}")
}

pub(super) async fn check(mirrors: Arc<Mirrors>, call: Call) -> Result<Json<MirrorCheckList>> {
    let name = call.param("mirror");
    let definition = match has_draft(&call.request) {
        true => parse::named(parse::json_of(&call.request.body)?, name)?,
        false => mirrors.store.get(name)?.mirror()?.definition,
    };
    let stored = mirrors.store.get(name).and_then(|it| it.mirror()).ok();
    let checks = mirrors.runner.check(&definition, stored.as_ref()).await;
    Ok(Json(MirrorCheckList { ok: checks.iter().all(|check| check.ok), checks }))
}
