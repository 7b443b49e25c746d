//! A running broker on a folder of its own, and a way to ask it. Each test file adds what it asks.

use std::time::Duration;

use broker::config::Config;
use broker::process::{self, Running};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::Empty;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use tempfile::TempDir;

const WAIT: Duration = Duration::from_secs(60);

pub(crate) struct Stage {
    pub(crate) running: Running,
    pub(crate) folder: TempDir,
    pool: Pool,
    shutdown: Shutdown,
}

impl Stage {
    pub(crate) async fn new() -> Self {
        Self::on(tempfile::tempdir().unwrap()).await
    }

    pub(crate) async fn on(folder: TempDir) -> Self {
        Self::with(folder, &[]).await
    }

    pub(crate) async fn with(folder: TempDir, more: &[(&str, &str)]) -> Self {
        let root = folder.path().to_str().unwrap().to_owned();
        let settings = [
            ("storePathRootDir", root.as_str()),
            ("listenPort", "0"),
            ("brokerName", "b-a"),
            ("mappedFileSizeCommitLog", "16777216"),
        ];
        let given = settings.iter().chain(more);
        let given = given.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let shutdown = Shutdown::new();
        let running = process::start(Config::new(given).unwrap(), shutdown.clone()).await.unwrap();
        Self { running, pool: Pool::new(shutdown.clone()), shutdown, folder }
    }

    pub(crate) async fn call(&self, request: Command<'static>) -> Command<'static> {
        let (address, code) = (self.running.address.to_string(), request.code);
        let answer = self.pool.call(&address, request, WAIT).await;
        let answer = answer.unwrap_or_else(|error| panic!("no answer to {code}: {error}"));
        let remark = answer.remark.as_deref().unwrap_or_default();
        assert!(!remark.contains("met a defect"), "request {code} met a defect");
        answer
    }

    pub(crate) async fn end(self) -> TempDir {
        self.shutdown.cancel();
        self.running.finished().await.unwrap();
        self.folder
    }
}

pub(crate) fn request(code: i32, fields: Fields<'static>, body: &[u8]) -> Command<'static> {
    Command { fields, ..Command::request(code, &Empty {}) }.with_body(body)
}
