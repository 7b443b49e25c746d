//! The requests to a search cluster, and the meaning of their results.

use std::collections::{BTreeMap, BTreeSet};

use connector::{Answer, Finding, SinkError, percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::operation::{Action, Operation, merge};
use crate::server::Server;

/// A truncation deletes this many documents in one request.
const TRUNCATION_PAGE: usize = 5000;
/// The number of stored documents that one request reads.
const DOCUMENTS_PER_READ: usize = 200;
/// The size limit of the stored documents that one batch reads.
const STORED_BYTES_MAX: usize = 32 << 20;
/// The types of errors that a document causes.
const DOCUMENT_ERRORS: &[&str] = &[
    "mapper_parsing_exception",
    "document_parsing_exception",
    "mapper_exception",
    "strict_dynamic_mapping_exception",
    "illegal_argument_exception",
    "not_x_content_exception",
    "x_content_parse_exception",
    "json_parse_exception",
    "parse_exception",
];
/// An `illegal_argument_exception` that begins with one of these texts concerns the target's settings.
const SETTING_ERRORS: &[&str] =
    &["only write ops", "no write index", "pipeline with id", "alias [", "index request targeting"];

pub(super) struct Cluster {
    pub(super) server: Server,
    pub(super) bulk_path: String,
}

/// The version and the source of documents, by index and id.
type Documents<'o> = BTreeMap<(&'o str, &'o str), (i64, String)>;

#[derive(Deserialize)]
struct Found {
    docs: Vec<Stored>,
}

#[derive(Deserialize)]
struct Stored {
    #[serde(rename = "_version")]
    version: Option<i64>,
    #[serde(rename = "_source")]
    source: Option<Box<RawValue>>,
    error: Option<Value>,
}

#[derive(Deserialize)]
struct Bulk {
    items: Vec<BTreeMap<String, Item>>,
}

#[derive(Deserialize)]
struct Item {
    status: u16,
    error: Option<Value>,
}

impl Cluster {
    pub(super) fn new(server: Server, pipeline: Option<&str>) -> Self {
        let pipeline = pipeline.map(|name| format!("&pipeline={}", percent_encode(name)));
        let path = "/_bulk?filter_path=items.*.status,items.*.error";
        Self { server, bulk_path: path.to_owned() + &pipeline.unwrap_or_default() }
    }

    /// Writes operations in one request, and returns the errors with the numbers of their events.
    pub(super) async fn write(
        &self,
        operations: &[Operation],
    ) -> Result<Vec<(usize, SinkError)>, SinkError> {
        let mut documents = self.read(operations).await?;
        let merges = operations.iter().any(|it| it.base.is_some());
        let mut body = String::new();
        let mut sent = Vec::new();
        let mut failures = Vec::new();
        for it in operations {
            match merges.then(|| resolve(it, &mut documents)) {
                None => it.write(it.version, &it.document, &mut body),
                Some(Ok((version, document))) => it.write(version, &document, &mut body),
                Some(Err(why)) => {
                    failures.push((it.event, SinkError::refused(why)));
                    continue;
                }
            }
            sent.push(it);
        }
        let mut failed = BTreeSet::new();
        for (it, error) in sent.iter().zip(self.bulk(body, sent.len()).await?) {
            let Some(mut error) = error else { continue };
            // This document includes the fields of an earlier one that failed, so it gets another attempt without them.
            if it.base.as_ref().is_some_and(|base| failed.contains(&(&it.index, base))) {
                error = SinkError::retryable(error);
            }
            failed.insert((&it.index, &it.id));
            failures.push((it.event, error));
        }
        Ok(failures)
    }

    /// Reads the documents that the operations are based on.
    async fn read<'o>(&self, operations: &'o [Operation]) -> Result<Documents<'o>, SinkError> {
        let keys =
            operations.iter().filter_map(|it| Some([(&*it.index, it.base.as_deref()?), it.key()]));
        let keys = Vec::from_iter(keys.flatten().collect::<BTreeSet<_>>());
        let mut documents = Documents::new();
        let mut room = STORED_BYTES_MAX;
        for keys in keys.chunks(DOCUMENTS_PER_READ) {
            let docs: Vec<Value> =
                keys.iter().map(|(index, id)| json!({"_index": index, "_id": id})).collect();
            let body = json!({"docs": docs}).to_string();
            let answer = self.server.send_within("POST", "/_mget", body, room).await;
            // After a refusal, the runtime halves the batch.
            let answer = answer.map_err(|error| match error.is_retryable {
                true => error,
                false => SinkError::refused(format!(
                    "the stored document exceeds the limit of {STORED_BYTES_MAX} bytes for a partial update"
                )),
            })?;
            room = room.saturating_sub(answer.body.len());
            let found: Found = self.parse(&answer, "/_mget")?;
            if found.docs.len() != keys.len() {
                return Err(unexpected("/_mget"));
            }
            for (key, stored) in keys.iter().zip(found.docs) {
                match (stored.error, stored.version, stored.source) {
                    (Some(error), ..) if error["type"] != "index_not_found_exception" => {
                        return Err(SinkError::retryable(self.describe(&error)));
                    }
                    (_, Some(version), Some(source)) => {
                        documents.insert(*key, (version, source.get().to_owned()));
                    }
                    (_, Some(_), None) => {
                        return Err(SinkError::retryable(format!(
                            "the index `{}` does not store `_source`, which a partial update needs",
                            key.0
                        )));
                    }
                    _ => {}
                }
            }
        }
        Ok(documents)
    }

    /// Sends a bulk request with `count` items, and returns the error of each.
    async fn bulk(&self, body: String, count: usize) -> Result<Vec<Option<SinkError>>, SinkError> {
        if count == 0 {
            return Ok(Vec::new());
        }
        let bulk: Bulk = self.post(&self.bulk_path, body).await?;
        let items: Vec<Item> = bulk.items.into_iter().flat_map(BTreeMap::into_values).collect();
        if items.len() != count {
            return Err(unexpected("/_bulk"));
        }
        let error = |item: Item| {
            let status = item.status;
            // After a conflict, the server already has this version or a newer one.
            let error =
                item.error.filter(|it| it["type"] != "version_conflict_engine_exception")?;
            let error = match is_document_error(status, &error) {
                true => SinkError::refused(self.describe(&error)),
                false => SinkError::retryable(self.describe(&error)),
            };
            // Such an index is missing, closed or blocked. Other codes mean overload or an outage.
            let is_of_table = matches!(status, 400 | 403 | 404);
            Some(SinkError { status: Some(status), is_of_table, ..error })
        };
        Ok(items.into_iter().map(error).collect())
    }

    /// Deletes the documents that are not newer than the truncation. `_delete_by_query` cannot compare versions, so its
    /// repetition would delete newer documents.
    pub(super) async fn truncate(&self, truncation: &Operation) -> Result<(), SinkError> {
        let query =
            json!({"size": TRUNCATION_PAGE, "_source": false, "version": true, "sort": ["_doc"]});
        let mut cursor = None::<String>;
        while let (hits, Some(next)) =
            self.scroll(&truncation.index, &query, cursor.take().as_deref()).await?
        {
            cursor = Some(next);
            let mut body = String::new();
            let mut count = 0;
            for hit in hits.iter().filter(|it| it["_version"].as_i64() <= Some(truncation.version))
            {
                let text = |name: &str| hit[name].as_str().unwrap_or_default().to_owned();
                let action = Action::Delete;
                let index = text("_index");
                let id = text("_id");
                let deletion = Operation { action, index, id, ..truncation.clone() };
                deletion.write(truncation.version, "", &mut body);
                count += 1;
            }
            if let Some(error) = self.bulk(body, count).await?.into_iter().flatten().next() {
                return Err(SinkError::retryable(error));
            }
        }
        Ok(())
    }

    /// The next hits of a search in all written documents, and the cursor behind them unless there are none.
    pub(super) async fn scroll(
        &self,
        index: &str,
        query: &Value,
        cursor: Option<&str>,
    ) -> Result<(Vec<Value>, Option<String>), SinkError> {
        let index = percent_encode(index);
        let options = "ignore_unavailable=true";
        let page: Value = if let Some(id) = cursor {
            let next = json!({"scroll": "2m", "scroll_id": id});
            self.post("/_search/scroll", next.to_string()).await?
        } else {
            let refresh = format!("/{index}/_refresh?{options}");
            require_all_shards(&self.post(&refresh, String::new()).await?)?;
            self.post(&format!("/{index}/_search?scroll=2m&{options}"), query.to_string()).await?
        };
        require_all_shards(&page)?;
        let hits = page["hits"]["hits"].as_array().cloned().unwrap_or_default();
        let mut next = page["_scroll_id"].as_str().map(str::to_owned);
        if let Some(id) = next.take_if(|_| hits.is_empty()) {
            // The scroll also expires by itself.
            let body = json!({"scroll_id": id}).to_string();
            let _ = self.server.send("DELETE", "/_search/scroll", body).await;
        }
        Ok((hits, next))
    }

    pub(super) async fn findings(
        &self,
        index: Option<&str>,
        creates: bool,
    ) -> Result<Vec<Finding>, SinkError> {
        let path = index.map(|name| format!("/{}?flat_settings=true", percent_encode(name)));
        let answer = self.server.send("GET", path.as_deref().unwrap_or("/"), String::new()).await?;
        let finding = match (answer.status, index) {
            (403, None) => return Ok(Vec::new()),
            (403, Some(index)) => Finding::warning(format!(
                "the user may not read the settings of the index `{index}`, so they were not checked"
            )),
            (404, Some(index)) => Finding::warning(format!(
                "the index `{index}` does not exist; if the server creates it, it guesses the types of the fields"
            ))
            .fixed_by(format!("PUT /{index}")),
            _ => return Ok(index_findings(&self.parse(&answer, "/")?, creates)),
        };
        Ok(vec![finding])
    }

    async fn post<T: DeserializeOwned>(&self, path: &str, body: String) -> Result<T, SinkError> {
        self.parse(&self.server.send("POST", path, body).await?, path)
    }

    fn parse<T: DeserializeOwned>(&self, answer: &Answer, path: &str) -> Result<T, SinkError> {
        if answer.status != 200 {
            return Err(self.server.failure(answer));
        }
        serde_json::from_slice(&answer.body).map_err(|_| unexpected(path))
    }

    fn describe(&self, error: &Value) -> String {
        let parts = [&error["type"], &error["reason"], &error["caused_by"]["reason"]];
        self.server
            .quote(&parts.into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join(": "))
    }
}

/// Applies an operation to the known documents, and returns the version and the document to write.
fn resolve<'o>(it: &'o Operation, documents: &mut Documents<'o>) -> Result<(i64, String), String> {
    // If a change of the key is repeated, the old id has no document or that of another row.
    let moved =
        documents.get(&it.key()).filter(|(version, _)| it.moves() && *version >= it.version);
    let stored = moved.or_else(|| documents.get(&(&*it.index, it.base.as_deref()?)));
    let written = match stored {
        None if it.action == Action::Update => {
            return Err("the document does not exist; the mode `upsert` would create it".to_owned());
        }
        None => (it.version, it.document.clone()),
        Some((version, newer)) if *version > it.version && it.action != Action::Index => {
            (*version, merge(&it.document, newer)?)
        }
        Some((_, earlier)) => (it.version, merge(earlier, &it.document)?),
    };
    let key = it.key();
    if documents.get(&key).is_none_or(|(version, _)| *version <= written.0) {
        match it.action {
            Action::Delete => documents.remove(&key),
            _ => documents.insert(key, written.clone()),
        };
    }
    Ok(written)
}

fn is_document_error(status: u16, error: &Value) -> bool {
    let reason = error["reason"].as_str().unwrap_or_default();
    status == 400
        && DOCUMENT_ERRORS.iter().any(|kind| error["type"] == *kind)
        && !SETTING_ERRORS.iter().any(|text| reason.starts_with(text))
}

/// Examines the response to `GET /INDEX`.
fn index_findings(indexes: &Value, creates: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    let Some((name, index)) = indexes.as_object().and_then(|all| all.iter().next_back()) else {
        return findings;
    };
    for block in ["write", "read_only", "read_only_allow_delete"] {
        let setting = format!("index.blocks.{block}");
        if index["settings"][&setting] == "true" {
            let finding = Finding::error(format!("the index `{name}` is blocked by `{setting}`"));
            findings
                .push(finding.fixed_by(format!("PUT /{name}/_settings {{\"{setting}\": null}}")));
        }
    }
    if index["data_stream"].is_string() && !creates {
        findings.push(Finding::error("the index is a data stream").fixed_by("mode: create"));
    }
    findings
}

fn require_all_shards(response: &Value) -> Result<(), SinkError> {
    if response["_shards"]["failed"].as_u64() > Some(0) || response["timed_out"] == true {
        return Err(SinkError::retryable("some shards did not answer a search in all documents"));
    }
    Ok(())
}

fn unexpected(path: &str) -> SinkError {
    let path = path.split('?').next().unwrap_or_default();
    SinkError::retryable(format!(
        "the response to {path} is not that of a search server; check `url`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fault_of_a_document_is_a_refusal() {
        for (status, kind, reason, expected) in [
            (400, "mapper_parsing_exception", "failed to parse field [a]", true),
            (
                400,
                "illegal_argument_exception",
                "Document contains at least one immense term",
                true,
            ),
            (400, "illegal_argument_exception", "pipeline with id [p] does not exist", false),
            (400, "index_closed_exception", "closed", false),
            (403, "cluster_block_exception", "blocked", false),
            (403, "security_exception", "no permissions", false),
            (404, "index_not_found_exception", "no such index", false),
            (429, "rejected_execution_exception", "queue is full", false),
        ] {
            let error = json!({"type": kind, "reason": reason});
            assert_eq!(is_document_error(status, &error), expected, "{error}");
        }
    }

    #[test]
    fn a_late_upsert_adds_fields_but_changes_none() {
        let upsert = |version, document: &str| Operation {
            event: 0,
            action: Action::Upsert,
            index: "i".to_owned(),
            id: "1".to_owned(),
            version,
            document: document.to_owned(),
            base: Some("1".to_owned()),
        };
        let newer = upsert(9, r#"{"a":9}"#);
        let earlier = upsert(5, r#"{"a":5,"b":5}"#);
        let mut documents = Documents::new();
        resolve(&newer, &mut documents).unwrap();
        assert_eq!(resolve(&earlier, &mut documents), Ok((9, r#"{"b":5,"a":9}"#.to_owned())));
    }
}
