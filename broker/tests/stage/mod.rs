//! A running broker on a folder of its own, and a way to ask it. Each test file adds what it asks.

use std::sync::Arc;
use std::time::Duration;

use broker::config::Config;
use broker::process::{self, Running};
use broker_core::broker::Broker;
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::Empty;
use remoting::in_process::InProcess;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use store::{Disk, Store};
use tempfile::TempDir;

const WAIT: Duration = Duration::from_secs(60);

pub(crate) struct Stage {
    pub(crate) broker: Arc<Broker>,
    pub(crate) folder: TempDir,
    link: Link,
    shutdown: Shutdown,
}

#[expect(clippy::large_enum_variant, reason = "a test has one")]
enum Link {
    Socket(Running, Pool),
    InProcess(InProcess),
}

impl Stage {
    pub(crate) async fn new() -> Self {
        Self::on(tempfile::tempdir().unwrap()).await
    }

    pub(crate) async fn on(folder: TempDir) -> Self {
        Self::with(folder, &[]).await
    }

    pub(crate) async fn with(folder: TempDir, more: &[(&str, &str)]) -> Self {
        let shutdown = Shutdown::new();
        let running = process::start(config(&folder, more), shutdown.clone()).await.unwrap();
        let broker = running.broker.clone();
        let link = Link::Socket(running, Pool::new(shutdown.clone()));
        Self { broker, folder, link, shutdown }
    }

    /// A broker without a port and background tasks, on a disk of the test's making. It ends as if it were killed.
    pub(crate) fn without_tasks(folder: TempDir, disk: Disk) -> Self {
        let config = config(&folder, &[("mappedFileSizeCommitLog", "1048576")]);
        let settings = store::Config { disk, maintenance: false, ..config.store_settings() };
        let store = Store::open(settings).unwrap();
        let shutdown = Shutdown::new();
        let pool = Pool::new(shutdown.clone());
        let host = ([127, 0, 0, 1], 10911).into();
        let broker =
            process::load::load(config, store, pool, host, shutdown.clone(), None).unwrap();
        let link =
            Link::InProcess(broker::requests::sessions(&broker).connect_inside(shutdown.clone()).0);
        Self { broker, folder, link, shutdown }
    }

    pub(crate) async fn call(&self, request: Command<'static>) -> Command<'static> {
        let code = request.code;
        let answer = match &self.link {
            Link::Socket(running, pool) => {
                pool.call(&running.address.to_string(), request, WAIT).await
            }
            Link::InProcess(connection) => connection.call(request, WAIT).await,
        };
        let answer = answer.unwrap_or_else(|error| panic!("no answer to {code}: {error}"));
        let remark = answer.remark.as_deref().unwrap_or_default();
        assert!(!remark.contains("internal error"), "request {code} caused an internal error");
        answer
    }

    pub(crate) async fn end(self) -> TempDir {
        let Self { broker, folder, link, shutdown } = self;
        shutdown.cancel();
        match link {
            Link::Socket(running, _) => {
                drop(broker);
                running.finished().await.unwrap();
            }
            Link::InProcess(connection) => {
                drop(connection);
                while Arc::strong_count(&broker) > 1 {
                    tokio::task::yield_now().await;
                }
            }
        }
        folder
    }
}

fn config(folder: &TempDir, more: &[(&str, &str)]) -> Config {
    let settings = [
        ("storePathRootDir", folder.path().to_str().unwrap()),
        ("listenPort", "0"),
        ("brokerName", "b-a"),
        ("mappedFileSizeCommitLog", "16777216"),
    ];
    let given = settings.iter().chain(more);
    Config::new(given.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))).unwrap()
}

pub(crate) fn request(code: i32, fields: Fields<'static>, body: &[u8]) -> Command<'static> {
    Command { fields, ..Command::request(code, &Empty {}) }.with_body(body)
}
