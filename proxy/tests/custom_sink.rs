//! A sink that is defined outside the built-in connectors receives events through the unchanged runtime.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use connector::{CompiledTarget, Connector, Delivery, Parameter, Receipt, Sink, SinkError};
use definitions::{Definitions, Vault};
use events::rule::Batch;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use registry_api::Subjects;
use remoting::http::Router;
use remoting::process::Shutdown;
use rules::{Bridge, Settings};
use serde_json::{Value, json};
use tokio::sync::broadcast;

const MEMORY: Connector = Connector {
    name: "memory",
    help: "Sends a line for each event to the test.",
    parameters: &[Parameter::new("text", "The line.").required()],
    permissions: |_| None,
    open: |target, _| Ok(Box::new(MemorySink(target))),
    ..Connector::DEFAULT
};

static LINES: LazyLock<broadcast::Sender<String>> = LazyLock::new(|| broadcast::channel(16).0);

/// Fails the first attempt of every delivery, so that the runtime has to retry.
struct MemorySink(Arc<CompiledTarget>);

impl Sink for MemorySink {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            for delivery in batch {
                if delivery.attempt == 1 {
                    return Err(SinkError::retryable("not yet"));
                }
                let text = self.0.required("text", &*self.0.outgoing(delivery)?)?;
                LINES.send(format!("{text} in attempt {}", delivery.attempt)).unwrap();
            }
            Ok(Receipt::default())
        })
    }
}

const PICKY: Connector = Connector {
    name: "picky",
    batch: Some(Batch { count: 8, bytes: 1 << 20, window_ms: 3_600_000 }),
    open: |_, _| Ok(Box::new(PickySink)),
    ..Connector::DEFAULT
};

/// The size of each batch that [`PickySink`] got, and the ids of the events that it accepted from the batch.
static BATCHES: Mutex<Vec<(usize, Vec<String>)>> = Mutex::new(Vec::new());

/// Refuses every batch with the event `poison`. Of other batches, it refuses `bad`, and accepts `late` only in a retry.
struct PickySink;

impl Sink for PickySink {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            if batch.iter().any(|delivery| delivery.event.id == "poison") {
                BATCHES.lock().push((batch.len(), Vec::new()));
                return Err(SinkError::refused("poisoned"));
            }
            let mut receipt = Receipt::default();
            let mut accepted = Vec::new();
            for (index, delivery) in batch.iter().enumerate() {
                match (delivery.event.id.as_str(), delivery.attempt) {
                    ("bad", _) => receipt.failures.push((index, SinkError::refused("bad"))),
                    ("late", 1) => receipt.failures.push((index, SinkError::retryable("busy"))),
                    (id, _) => accepted.push(id.to_owned()),
                }
            }
            BATCHES.lock().push((batch.len(), accepted));
            Ok(receipt)
        })
    }
}

async fn call(api: &Router, method: &str, path: &str, body: Value) -> (u16, Value) {
    let content_type = if path.ends_with("/events") { "cloudevents+json" } else { "json" };
    let request = http::Request::builder().method(method).uri(path);
    let request = request.header("content-type", format!("application/{content_type}"));
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    let response = api.answer(address, address, request.body(body.to_string()).unwrap()).await;
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&body).unwrap())
}

/// Starts a broker and a bridge with these types of targets, and returns the HTTP API.
async fn start(connectors: &'static [Connector], folder: &Path, shutdown: Shutdown) -> Router {
    let root = folder.display().to_string();
    let keys = [
        ("storePathRootDir", &*root),
        ("listenPort", "0"),
        ("bindAddress", "127.0.0.1"),
        ("mappedFileSizeCommitLog", "16777216"),
    ];
    let config = broker::config::Config::new(
        keys.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec(),
    );
    let process = broker::process::start(config.unwrap(), shutdown.clone()).await.unwrap();
    let (local, _requests) = proxy::local::backend(process.broker, shutdown.clone());
    let settings = Settings {
        connectors,
        sources: &[],
        policy: Default::default(),
        event_files: None,
        retry_bytes_max: 1 << 30,
        body_bytes_max: 1024,
        local_address: [127, 0, 0, 1].into(),
        cluster: None,
    };
    let definitions =
        Arc::new(Definitions::new(Arc::new(local), Vault::default(), rules::KINDS.to_vec()));
    let subjects = Arc::new(Subjects::new(definitions.clone(), None));
    let bridge = Bridge::new(subjects, "test", shutdown.clone(), settings, Vec::new());
    tokio::spawn(definitions.run(shutdown));
    tokio::spawn(bridge.clone().run());
    let gate = api::Gate::new(Box::new(api::NoUsers), api::Settings::default()).unwrap();
    api::Service::new(rules::routes(&bridge), gate).router(api::Port::Plain)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_connector_is_validated_documented_and_receives_events() {
    let folder = tempfile::tempdir().unwrap();
    let shutdown = Shutdown::new();
    let _stop = shutdown.clone().drop_guard();
    let api = Box::pin(start(&[MEMORY], folder.path(), shutdown)).await;
    let (_, list) = call(&api, "GET", "/v1/connectors", Value::Null).await;
    let text = json!({"name": "text", "description": "The line.", "kind": "text", "required": true, "constant": false});
    assert_eq!(list["targets"][0]["parameters"], json!([text]));

    let (_, document) = call(&api, "GET", "/v1/openapi.json", Value::Null).await;
    let target = &document["components"]["schemas"]["Target"]["properties"];
    assert_eq!(target["type"]["enum"], json!(["memory"]));
    assert_eq!(
        target["config"]["properties"]["text"]["description"],
        "Type `memory`: The line. Required."
    );

    let rule = |config| json!({"targets": [{"name": "t", "type": "memory", "config": config}]});
    let (status, error) = call(&api, "PUT", "/v1/buses/default/rules/r", rule(json!({}))).await;
    assert!(status == 400 && error.to_string().contains("targets[0].config.text"), "{error}");
    let config = json!({"text": {"form": "JSONPATH", "value": "$.data.name"}});
    assert_eq!(call(&api, "PUT", "/v1/buses/default/rules/r", rule(config)).await.0, 200);

    let mut lines = LINES.subscribe();
    let event = json!({"specversion": "1.0", "id": "1", "source": "/s", "type": "t", "data": {"name": "Ann"}});
    assert_eq!(call(&api, "POST", "/v1/buses/default/events", event).await.0, 202);
    let line = tokio::time::timeout(Duration::from_secs(120), lines.recv()).await;
    assert_eq!(line.unwrap().unwrap(), "Ann in attempt 2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_bad_events_of_a_default_batch_become_dead_letters() {
    let folder = tempfile::tempdir().unwrap();
    let shutdown = Shutdown::new();
    let _stop = shutdown.clone().drop_guard();
    let api = Box::pin(start(&[PICKY], folder.path(), shutdown)).await;
    let rule = json!({"targets": [{"name": "t", "type": "picky"}]});
    let (_, saved) = call(&api, "PUT", "/v1/buses/default/rules/r", rule).await;
    assert_eq!(saved["targets"][0]["ownPosition"], true, "the default window is long: {saved}");
    for id in ["a", "late", "bad", "b", "c", "d", "poison", "e"] {
        let event = json!({"specversion": "1.0", "id": id, "source": "/s", "type": "t", "partitionkey": "k"});
        assert_eq!(call(&api, "POST", "/v1/buses/default/events", event).await.0, 202);
    }
    let finished = async {
        loop {
            let (_, dead) = call(&api, "GET", "/v1/buses/default/dead-letters", Value::Null).await;
            let dead = dead.to_string();
            if dead.contains("poisoned") && BATCHES.lock().len() == 8 {
                return dead;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let dead = tokio::time::timeout(Duration::from_secs(120), finished).await.unwrap();
    assert!(dead.contains("\"bad\"") && !dead.contains("\"late\""), "{dead}");
    let batches = BATCHES.lock();
    let seen: Vec<_> =
        batches.iter().map(|(size, ids)| format!("{size}:{}", ids.join(","))).collect();
    assert_eq!(seen, ["8:", "4:a,b", "1:late", "4:", "2:c,d", "2:", "1:", "1:e"]);
}
