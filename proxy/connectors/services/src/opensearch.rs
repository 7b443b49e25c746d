//! The targets `opensearch` and `elasticsearch`: their parameters, and the order in which a batch is written.

mod cluster;
mod operation;

use std::collections::{BTreeMap, BTreeSet};

use connector::{
    Asked, ColumnShape, Connector, Delivery, Finding, HTTP_CREDENTIALS, KeyPage, Outgoing,
    Parameter, Receipt, Settings, Sink, SinkError, ValueKind,
};
use events::rule::{Batch, Invalid, Target};
use futures_util::future::BoxFuture;
use remoting::clock;

use self::cluster::Cluster;
use self::operation::{Action, Operation, check_id, check_index};
use crate::server::{Server, check_base_url};

pub const TARGET: Connector = Connector {
    name: "opensearch",
    title: "OpenSearch",
    help: "Writes events as documents to an OpenSearch index, or applies database changes to it.",
    page: "connectors/opensearch.md",
    batch: Some(Batch { count: 1000, bytes: 4 << 20, window_ms: 100 }),
    timeout_ms: Some(60_000),
    parameters: PARAMETERS,
    credentials: HTTP_CREDENTIALS,
    check,
    open: |target, context| {
        let settings = target.settings()?;
        let cluster = Cluster::new(Server::new(target, context)?, settings.text("pipeline"));
        Ok(Box::new(Search { cluster, settings, merging: tokio::sync::Mutex::new(()) }))
    },
    ..Connector::DEFAULT
};

pub const ELASTICSEARCH: Connector = Connector {
    name: "elasticsearch",
    title: "Elasticsearch",
    help: "Writes events as documents to an Elasticsearch index, or applies database changes to it.",
    ..TARGET
};

const PARAMETERS: &[Parameter] = &[
    Parameter::setting("url", ValueKind::Text, "A node or a load balancer of the cluster.")
        .required()
        .checked(check_base_url)
        .with_example("https://search.example.com:9200"),
    Parameter::new("index", "The index, alias or data stream.")
        .required()
        .checked(check_index)
        .with_example("orders"),
    Parameter::setting(
        "mode",
        ValueKind::Choice(&["index", "create", "update", "upsert", "cdc"]),
        "How an event changes the index.",
    )
    .with_default("index"),
    Parameter::new(
        "id",
        "The id of the document. Without it, `index` and `create` use a hash of the delivery id.",
    )
    .checked(check_id),
    Parameter::new(
        "body",
        "The document, as a JSON object. Without it, the event's data is the document.",
    ),
    Parameter::setting(
        "key",
        ValueKind::List(32),
        "In the mode `cdc`, the columns that make the id. Without it, the key comes from the event.",
    ),
    Parameter::new(
        "version",
        "An integer from the event that increases with each change of a document. Without it, the order in \
         which events were stored decides.",
    ),
    Parameter::setting(
        "truncate",
        ValueKind::Boolean,
        "In the mode `cdc`, whether the truncation of a table deletes the documents of its index.",
    )
    .with_default("true"),
    Parameter::setting("pipeline", ValueKind::Text, "An ingest pipeline for the documents."),
];

struct Search {
    cluster: Cluster,
    settings: Settings,
    /// Held from reading documents until they are written back, so that concurrent batches do not lose fields.
    merging: tokio::sync::Mutex<()>,
}

/// The first error of each event, by its index in the batch.
type Failures = BTreeMap<usize, SinkError>;

impl Sink for Search {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            let mut operations = Vec::new();
            let mut failures = Failures::new();
            let now_ms = clock::now_ms();
            for (at, delivery) in batch.iter().enumerate() {
                match self.operations(at, delivery, now_ms) {
                    Ok(found) => operations.extend(found),
                    Err(error) => drop(failures.insert(at, error)),
                }
            }
            self.apply(&operations, &mut failures).await?;
            retry_successors(&operations, &mut failures);
            Ok(Receipt { status: Some(200), failures: failures.into_iter().collect() })
        })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let mut body = String::new();
        for it in self.operations(0, delivery, clock::now_ms())? {
            it.write(it.version, &it.document, &mut body);
        }
        let head = format!("POST {}{}", self.cluster.server.url, self.cluster.bulk_path);
        Ok(Outgoing { head, body: body.into(), ..Outgoing::default() })
    }

    fn lists_keys<'a>(&'a self, place: &'a str, key: &'a [ColumnShape]) -> Asked<'a, bool> {
        // A pipeline can change the key's fields, and a computed version can keep a delete from applying.
        let config = &self.cluster.server.target.target.config;
        let is_plain = !config.contains_key("pipeline") && !config.contains_key("version");
        let has_key = cdc::is_source_key(&self.settings.list("key"), key);
        Box::pin(async move { Ok(is_plain && has_key && check_index(place).is_ok()) })
    }

    fn keys<'a>(
        &'a self,
        place: &'a str,
        key: &'a [ColumnShape],
        cursor: Option<&'a str>,
    ) -> Asked<'a, KeyPage> {
        Box::pin(async move {
            let names: Vec<&str> = key.iter().map(|it| it.name.as_str()).collect();
            let query =
                serde_json::json!({"size": cdc::KEYS_MAX, "_source": names, "sort": ["_doc"]});
            let (hits, next) = self.cluster.scroll(place, &query, cursor).await?;
            Ok((hits.iter().map(|it| it["_source"].to_string()).collect(), next))
        })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async {
            let creates = self.settings.text("mode") == Some("create");
            let findings = self.cluster.findings(self.settings.text("index"), creates).await;
            Some(findings.unwrap_or_else(|error| vec![Finding::error(error)]))
        })
    }
}

impl Search {
    fn operations(
        &self,
        at: usize,
        delivery: &Delivery<'_>,
        now_ms: i64,
    ) -> Result<Vec<Operation>, SinkError> {
        let version = delivery.version.unwrap_or_else(|| Delivery::version_of(now_ms, at as i64));
        Operation::of(&self.cluster.server.target, &self.settings, delivery, at, version)
    }

    /// Writes the operations in order. Each request waits until no earlier operation needs another attempt.
    async fn apply(&self, all: &[Operation], failures: &mut Failures) -> Result<(), SinkError> {
        let mut rest = all;
        while let Some(first) = rest.first() {
            if let Some(error) = failures.values().find(|error| error.is_retryable).cloned() {
                failures.extend(rest.iter().map(|it| (it.event, error.clone())));
                break;
            }
            let count = rest.iter().take_while(|it| it.action != Action::Truncate).count();
            // The old document of a changed key must exist until the new one has its fields.
            let count = rest[..count].iter().position(Operation::moves).map_or(count, |at| at + 1);
            if count == 0 {
                self.cluster.truncate(first).await?;
            } else {
                let merges = rest[..count].iter().any(|it| it.base.is_some());
                let _merging = if merges { Some(self.merging.lock().await) } else { None };
                for (event, error) in self.cluster.write(&rest[..count]).await? {
                    // If one row of an event must be retried, the event is retried even if another row is refused.
                    if error.is_retryable || !failures.contains_key(&event) {
                        failures.insert(event, error);
                    }
                }
            }
            rest = &rest[count.max(1)..];
        }
        Ok(())
    }
}

/// Also retries the later events for the documents of a retried event. Otherwise, a write that is retried for longer than
/// the server remembers a deletion would bring the deleted document back.
fn retry_successors(all: &[Operation], failures: &mut Failures) {
    let Some(cause) = failures.values().find(|error| error.is_retryable).cloned() else { return };
    let mut retried = BTreeSet::new();
    for operations in all.chunk_by(|a, b| a.event == b.event) {
        let event = operations[0].event;
        let documents = operations.iter().map(Operation::key);
        if failures.get(&event).is_some_and(|error| error.is_retryable) {
            retried.extend(documents);
        } else if documents.clone().any(|key| retried.contains(&key)) {
            failures.insert(event, cause.clone());
            retried.extend(documents);
        }
    }
}

fn check(target: &Target) -> Result<(), Invalid> {
    let settings = Settings::new(PARAMETERS, &target.config)?;
    let has = |key: &str| target.config.contains_key(key);
    let (key, reason) = match settings.text("mode").unwrap_or_default() {
        "update" | "upsert" if !has("id") => ("id", "the modes `update` and `upsert` require it"),
        "cdc" if has("id") => ("id", "in the mode `cdc`, the id is made from `key`"),
        "create" if has("version") => ("version", "the mode `create` has no versions"),
        mode if mode != "cdc" && has("key") => ("key", "only the mode `cdc` uses it; set `id`"),
        _ => return Ok(()),
    };
    Err(Invalid::new(format!("config.{key}"), reason))
}
