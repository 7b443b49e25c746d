//! `POST /v1/groups/{group}/ack` and `change-invisible`: both take receipts, and answer for each.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Call, Caller, Error, Json, Kind, Result, SUBSCRIBE};
use futures_util::{StreamExt as _, stream};
use protocol::grpc::{AckMessageEntry, AckMessageRequest, ChangeInvisibleDurationRequest};
use proxy_gateway::gateway::AT_ONCE_MAX;
use proxy_gateway::grpc::ack_message::ENTRIES_MAX;
use proxy_gateway::grpc::direct::{ack_message, change_invisible_duration};
use proxy_gateway::grpc::time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::receipt::Receipt;
use super::request::{checked, context, error, resource};
use crate::proxy::Proxy;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AckBody {
    /// The receipts of at most 1,024 received messages. The user needs `Sub` on their topics.
    receipts: Vec<String>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ChangeInvisibleBody {
    /// The receipts of at most 1,024 received messages. The user needs `Sub` on their topics.
    receipts: Vec<String>,
    /// The time from now after which the messages are delivered again. With 0, they are delivered again at once.
    invisible_ms: u32,
}

/// The result for each receipt, in the order of the request.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ReceiptResults {
    /// The number of results that are not `ok`.
    failed: usize,
    results: Vec<ReceiptResult>,
}

#[derive(Debug, Default, Serialize, JsonSchema)]
struct ReceiptResult {
    ok: bool,
    /// The new receipt after `change-invisible`. It replaces the old one.
    #[serde(skip_serializing_if = "Option::is_none")]
    receipt: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The code of the error, such as `invalidReceipt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'static str>,
}

pub(super) async fn ack(
    proxy: Arc<Proxy>,
    call: Call<(), AckBody>,
) -> Result<Json<ReceiptResults>> {
    let group = call.param("group");
    let context = context(&call.request, None);
    let receipts = decode(&call.caller, &call.body.receipts)?;
    let mut by_topic = BTreeMap::<String, (Vec<usize>, Vec<AckMessageEntry>)>::new();
    let mut results: Vec<Result<Option<String>>> = Vec::new();
    for (index, receipt) in receipts.into_iter().enumerate() {
        results.push(receipt.map(|Receipt { topic, handle }| {
            let (indexes, entries) = by_topic.entry(topic).or_default();
            indexes.push(index);
            entries.push(AckMessageEntry { receipt_handle: handle, ..AckMessageEntry::default() });
            None
        }));
    }
    for (topic, (indexes, entries)) in by_topic {
        let request =
            AckMessageRequest { group: resource(group), topic: resource(&topic), entries };
        let answer = ack_message(&proxy.gateway, &context, request).await;
        for (at, index) in indexes.into_iter().enumerate() {
            let status = answer.as_ref().map(|it| it.entries[at].status.clone());
            let acked = status.map_err(Clone::clone).and_then(checked);
            results[index] = acked.map(|()| None).map_err(|it| error(it, &topic, group));
        }
    }
    Ok(answer(results))
}

pub(super) async fn change_invisible(
    proxy: Arc<Proxy>,
    call: Call<(), ChangeInvisibleBody>,
) -> Result<Json<ReceiptResults>> {
    let invisible_ms = i64::from(call.body.invisible_ms);
    let max = proxy.gateway.config.invisible_max_ms;
    if invisible_ms > max {
        let message = format!("`invisibleMs` must be from 0 to {max}, not {invisible_ms}");
        return Err(Error::invalid(message).code("invalidBody").with("field", "invisibleMs"));
    }
    let proxy = &proxy;
    let group = call.param("group");
    let context = &context(&call.request, None);
    let mut changes = Vec::new();
    for receipt in decode(&call.caller, &call.body.receipts)? {
        changes.push(async move {
            let Receipt { topic, handle } = receipt?;
            let request = ChangeInvisibleDurationRequest {
                group: resource(group),
                topic: resource(&topic),
                receipt_handle: handle,
                invisible_duration: Some(time::duration(invisible_ms)),
                ..ChangeInvisibleDurationRequest::default()
            };
            let changed = change_invisible_duration(&proxy.gateway, context, request).await;
            let handle = changed.map_err(|it| error(it, &topic, group))?.receipt_handle;
            Ok(Some(Receipt { topic, handle }.encode()))
        });
    }
    Ok(answer(stream::iter(changes).buffered(AT_ONCE_MAX).collect().await))
}

/// Decodes the receipts, and checks the caller's permission on the topic of each.
fn decode(caller: &Caller, receipts: &[String]) -> Result<Vec<Result<Receipt>>> {
    if receipts.len() > ENTRIES_MAX {
        let message =
            format!("`receipts` has {} entries; the limit is {ENTRIES_MAX}", receipts.len());
        return Err(Error::invalid(message).code("invalidBody").with("field", "receipts"));
    }
    let decode = |text: &String| {
        let receipt = Receipt::decode(text)?;
        caller.require(Kind::Topic, &receipt.topic, SUBSCRIBE)?;
        Ok(receipt)
    };
    Ok(receipts.iter().map(decode).collect())
}

fn answer(results: Vec<Result<Option<String>>>) -> Json<ReceiptResults> {
    let convert = |result: Result<Option<String>>| match result {
        Ok(receipt) => ReceiptResult { ok: true, receipt, ..ReceiptResult::default() },
        Err(it) => ReceiptResult {
            error: Some(it.message),
            code: Some(it.code),
            ..ReceiptResult::default()
        },
    };
    let results: Vec<_> = results.into_iter().map(convert).collect();
    Json(ReceiptResults { failed: results.iter().filter(|it| !it.ok).count(), results })
}
