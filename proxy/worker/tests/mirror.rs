//! Copies a topic between two real clusters with only `worker` and `backend`.
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use backend::cluster::Cluster;
use backend::{Backend, Entry, PullResult};
use parking_lot::Mutex;
use protocol::header::pull::PullMessage;
use remoting::process::Shutdown;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::Notify;
use worker::{
    Assignment, ConfigNames, ConfigStore, PutError, Queue, QueueReader, ReaderOptions, Task,
    WorkerGroup, Workload, offsets, topics,
};

const TOPIC: &str = "orders";
const MIRROR: &str = "MIRROR_orders";
const QUEUES: i32 = 4;
const WORKERS: WorkerGroup = WorkerGroup { name: "MIRRORS", heartbeat_topic: "MIRROR_HEARTBEATS" };
const CONFIG: ConfigNames = ConfigNames {
    topic: "MIRROR_CONFIG",
    marker_topic: "MIRROR_CONFIG_MARKER",
    probe_prefix: "MIRROR_PROBE",
    group: WORKERS.name,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_loses_nothing_when_a_worker_is_killed() {
    let (source, target) = tokio::join!(TestCluster::start(), TestCluster::start());
    let survivor = Worker::start(&source, &target);
    let victim = Worker::start(&source, &target);
    let config = ConfigStore::new(source.backend.clone(), CONFIG);
    config.put(MIRROR, Some(json!(TOPIC).into()), None).await.unwrap();
    let second = config.put(MIRROR, Some(json!("other").into()), None).await;
    assert!(matches!(second, Err(PutError::Conflict)), "{second:?}");

    let mut sent = source.send(0..200).await;
    wait_until("each worker has two queues", async || {
        let one = survivor.state.lock().queues.clone();
        let other = victim.state.lock().queues.clone();
        (one.len(), other.len()) == (2, 2) && one.is_disjoint(&other)
    })
    .await;
    wait_until("the first messages are copied", async || target.bodies().await == sent).await;

    // The victim drops one record of a queue without acknowledging it, and copies all later ones.
    victim.state.lock().stalls = true;
    sent.extend(source.send(200..400).await);
    wait_until("all but one are copied", async || target.bodies().await.len() == sent.len() - 1)
        .await;
    let (queue, offset) = victim.state.lock().stalled.clone().unwrap();
    wait_until("the victim has committed up to that record", async || {
        offsets::committed(&source.backend, MIRROR, &queue).await.unwrap() == Some(offset)
    })
    .await;
    assert!(offsets::max(&source.backend, &queue).await.unwrap() > offset + 1);

    drop(victim);
    sent.extend(source.send(400..600).await);
    wait_until("all messages are copied", async || target.bodies().await == sent).await;
    for queue in source.queues().await {
        let end = offsets::max(&source.backend, &queue).await.unwrap();
        wait_until("the survivor has committed the whole queue", async || {
            offsets::committed(&source.backend, MIRROR, &queue).await.unwrap() == Some(end)
        })
        .await;
    }
    assert_eq!(survivor.state.lock().queues.len(), 4);

    config.put(MIRROR, None, config.get(MIRROR).map(|entry| entry.revision)).await.unwrap();
    wait_until("the deleted mirror stops", async || survivor.state.lock().queues.is_empty()).await;
    tokio::join!(source.stop(), target.stop());
}

/// The mirrors of one worker. Each key of the store is a mirror's consumer group, and its value is the topic to copy.
struct Mirrors {
    source: Arc<Backend>,
    target: Arc<Backend>,
    config: Arc<ConfigStore>,
    config_changed: Arc<Notify>,
    tasks: BTreeMap<String, Task>,
    state: Arc<Mutex<State>>,
}

/// The part of a worker that the test observes and controls.
#[derive(Default)]
struct State {
    queues: BTreeSet<i32>,
    /// If set, the worker never finishes the next record. `stalled` then has that record's queue and offset.
    stalls: bool,
    stalled: Option<(Queue, i64)>,
}

impl Workload for Mirrors {
    type Key = String;

    fn tasks(&mut self) -> Arc<BTreeMap<String, Task>> {
        for (name, value) in self.config.changes() {
            match value.map(|topic| topic.read().unwrap()) {
                Some(topic) => {
                    self.tasks.insert(name.clone(), Task { name, topic, create_queues: None })
                }
                None => self.tasks.remove(&name),
            };
        }
        Arc::new(self.tasks.clone())
    }

    async fn changed(&self) {
        self.config_changed.notified().await;
    }

    fn run(
        &self,
        group: String,
        queue: Queue,
        stop: Shutdown,
    ) -> impl Future<Output = ()> + Send + 'static {
        let source = self.source.clone();
        let target = self.target.clone();
        let state = self.state.clone();
        async move {
            let options = ReaderOptions { group, probe_group: WORKERS.name, until_ms: None };
            let opening = QueueReader::open(source, queue.clone(), options, || None, stop);
            let Some(mut reader) = opening.await else { return };
            state.lock().queues.insert(queue.id);
            copy(&mut reader, &target, &state).await;
            reader.close().await;
            state.lock().queues.remove(&queue.id);
        }
    }
}

/// Acknowledges each record after the target cluster has stored it.
async fn copy(reader: &mut QueueReader, target: &Backend, state: &Mutex<State>) {
    let progress = reader.progress().clone();
    while let Some(batch) = reader.next().await {
        let mut held = Vec::new();
        let mut messages = Vec::new();
        batch.for_each(|record, records| {
            progress.hold(record.queue_offset, 1, record.body.len());
            let mut state = state.lock();
            if std::mem::take(&mut state.stalls) {
                state.stalled = Some((progress.queue.clone(), record.queue_offset));
                return;
            }
            held.push(record.queue_offset);
            messages.push((None, entry(records.slice_ref(record.body))));
        });
        store(target, messages).await;
        held.into_iter().for_each(|offset| progress.ack(offset));
    }
}

/// A worker with its own runtime and connections. Dropping it acts like a crash: it neither commits nor leaves its group.
struct Worker {
    runtime: Option<Runtime>,
    state: Arc<Mutex<State>>,
}

impl Worker {
    fn start(source: &TestCluster, target: &TestCluster) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let source = connect(&source.nameserver);
        let target = connect(&target.nameserver);
        let config = Arc::new(ConfigStore::new(source.clone(), CONFIG));
        let config_changed = Arc::<Notify>::default();
        let state = Arc::<Mutex<State>>::default();
        let mirrors = Mirrors {
            source: source.clone(),
            target,
            config: config.clone(),
            config_changed: config_changed.clone(),
            tasks: BTreeMap::new(),
            state: state.clone(),
        };
        runtime.spawn(Assignment::new(source, WORKERS, "mirror", mirrors, Shutdown::new()).run());
        runtime.spawn(async move {
            loop {
                if config.read_all().await.is_ok() && config.has_changes() {
                    config_changed.notify_one();
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        });
        Self { runtime: Some(runtime), state }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.runtime.take().unwrap().shutdown_background();
    }
}

/// A nameserver and a broker in this process, with the topic to copy.
struct TestCluster {
    nameserver: String,
    backend: Arc<Backend>,
    broker: broker::process::Running,
    shutdown: Shutdown,
    _folder: tempfile::TempDir,
}

impl TestCluster {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let shutdown = Shutdown::new();
        let config = nameserver::config::Config::new(&folder.path().join("nameserver"));
        let starting = nameserver::start(config, ([127, 0, 0, 1], 0).into(), shutdown.clone());
        let nameserver = starting.await.unwrap().address.to_string();
        let root = folder.path().join("store").display().to_string();
        let settings = [
            ("storePathRootDir", root.as_str()),
            ("listenPort", "0"),
            ("brokerIP1", "127.0.0.1"),
            ("brokerName", "broker-a"),
            ("namesrvAddr", &nameserver),
            ("mappedFileSizeCommitLog", "16777216"),
        ];
        let settings = settings.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
        let config = broker::config::Config::new(settings).unwrap();
        let broker = Box::pin(broker::process::start(config, shutdown.clone())).await.unwrap();
        let backend = connect(&nameserver);
        wait_until("the topic exists", async || {
            topics::ensure(&backend, TOPIC, QUEUES).await.is_ok()
        })
        .await;
        Self { nameserver, backend, broker, shutdown, _folder: folder }
    }

    async fn queues(&self) -> Vec<Queue> {
        topics::queues(TOPIC, &self.backend.route(TOPIC).await.unwrap().unwrap())
    }

    /// Sends numbered messages, spread over the queues by key, and returns their bodies.
    async fn send(&self, numbers: std::ops::Range<u32>) -> BTreeSet<String> {
        let bodies: BTreeSet<String> = numbers.map(|number| format!("order {number}")).collect();
        let messages = bodies.iter().map(|body| (Some(body.clone()), entry(body.clone().into())));
        store(&self.backend, messages.collect()).await;
        bodies
    }

    /// Returns the distinct bodies in the topic. Duplicates are allowed, because a mirror delivers at least once.
    async fn bodies(&self) -> BTreeSet<String> {
        let mut bodies = BTreeSet::new();
        for queue in self.queues().await {
            let mut next = 0;
            loop {
                let request = PullMessage::everything("checker", TOPIC, queue.id, next, 32);
                let pulled =
                    topics::pull(&self.backend, &queue.broker, request, Duration::ZERO).await;
                let PullResult::Found { records, next_offset } = pulled.unwrap() else { break };
                bodies.extend(
                    topics::decode(&records)
                        .map(|it| String::from_utf8_lossy(it.body).into_owned()),
                );
                next = next_offset;
            }
        }
        bodies
    }

    async fn stop(self) {
        self.shutdown.cancel();
        self.broker.finished().await.unwrap();
    }
}

fn connect(nameserver: &str) -> Arc<Backend> {
    let cluster = Cluster::new(vec![nameserver.to_owned()], Shutdown::new(), |_, _| {});
    Arc::new(Backend::Cluster(Arc::new(cluster)))
}

fn entry(body: bytes::Bytes) -> Entry {
    Entry { body, properties: Vec::new(), reconsume_times: 0 }
}

async fn store(backend: &Backend, messages: Vec<(Option<String>, Entry)>) {
    let route = backend.route(TOPIC).await.unwrap().unwrap();
    for outcome in topics::store(backend, TOPIC, &route, messages).await {
        outcome.unwrap().confirmed().unwrap();
    }
}

async fn wait_until(condition: &str, holds: impl AsyncFn() -> bool) {
    let polling = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let outcome = tokio::time::timeout(Duration::from_secs(60), polling).await;
    assert!(outcome.is_ok(), "timed out waiting until {condition}");
}
