//! The columns of the table: the features that carry a record from its writer to its readers.

use std::any::Any;
use std::net::SocketAddr;
use std::path::Path;

use integration_tests::ask;
use integration_tests::cluster::{Standalone, wait_until};
use integration_tests::shell::{self, Shell};
use integration_tests::wire::Wire;
use protocol::kafka::batch::Record;
use protocol::request::RequestCode;
use serde_json::json;
use tempfile::TempDir;

use super::client::{Client, retry};
use super::writers::Writer;

pub(super) type Way = fn(&[Writer]) -> Column;

pub(super) const ALL: [Way; 6] = [direct, flow, rule, mirror, backup, tiered_storage];

/// The server at the end of a way, with one cell for each writer.
pub(super) struct Column {
    pub(super) server: Server,
    pub(super) cells: Vec<Cell>,
}

pub(super) struct Cell {
    /// The topic at the end of the way.
    pub(super) topic: Topic,
    /// The records at its beginning.
    pub(super) sent: Vec<Record>,
}

pub(super) struct Topic {
    pub(super) name: String,
    /// The name for RocketMQ's clients.
    pub(super) stored: String,
}

impl Topic {
    pub(super) fn is_of_bus(&self) -> bool {
        self.name.starts_with("bus.")
    }
}

pub(super) struct Server {
    pub(super) shell: Shell,
    pub(super) broker: SocketAddr,
    _process: Standalone,
    data: TempDir,
    /// Another server or a folder from which this server reads. It must live as long.
    origin: Option<Box<dyn Any>>,
}

impl Server {
    fn start(settings: &[(&str, &str)]) -> Self {
        let ((process, data), shell) = shell::start(settings);
        Self { shell, broker: process.broker, _process: process, data, origin: None }
    }

    /// Creates the topic `PREFIX.WRITER` with a Kafka client.
    fn create(&self, prefix: &str, writer: &Writer) -> Topic {
        let name = format!("{prefix}.{}", writer.name);
        let mut client = Client::connect(self.shell.proxy);
        retry(|| client.create(&name, 1, &[]));
        Topic { name, stored: format!("{prefix}%{}", writer.name) }
    }

    /// Lets each writer fill a topic of its own.
    fn fill(&self, writers: &[Writer]) -> Vec<Cell> {
        let cell = |writer: &Writer| {
            let topic = self.create("shop", writer);
            Cell { sent: (writer.write)(self, &topic), topic }
        };
        writers.iter().map(cell).collect()
    }
}

pub(super) fn direct(writers: &[Writer]) -> Column {
    let server = Server::start(&[]);
    Column { cells: server.fill(writers), server }
}

/// The flow has a stateful step, so the records also pass its shuffle.
pub(super) fn flow(writers: &[Writer]) -> Column {
    let Column { server, mut cells } = direct(writers);
    for (writer, cell) in writers.iter().zip(&mut cells) {
        let target = server.create("copy", writer);
        let flow = json!({
            "name": format!("copy-{}", writer.name),
            "partitions": 2,
            "source": {"type": "rocketmq", "config": {"topic": cell.topic.name, "start": "earliest"}},
            "steps": [{"dedupe": {"key": "$.id", "ttl": "1h"}}],
            "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": target.name}}],
        });
        server.shell.apply(&json!({"flows": [flow]}).to_string());
        cell.topic = target;
    }
    Column { server, cells }
}

/// The writers send to the topic of a bus.
pub(super) fn rule(writers: &[Writer]) -> Column {
    let server = Server::start(&[]);
    let cell = |writer: &Writer| {
        let bus =
            Topic { name: format!("bus.{}", writer.name), stored: format!("bus|{}", writer.name) };
        let target = server.create("copy", writer);
        server.shell.ok(&format!("event bus create {}", bus.name), "");
        server
            .shell
            .ok(&format!("rule create copy --bus {} --to-topic {}", bus.name, target.name), "");
        Cell { sent: (writer.write)(&server, &bus), topic: target }
    };
    Column { cells: writers.iter().map(cell).collect(), server }
}

pub(super) fn mirror(writers: &[Writer]) -> Column {
    let Column { server: source, cells } = direct(writers);
    let mut server = Server::start(&[]);
    let sites = format!("--from-site a --from-nameserver {} --to-site b", source.shell.nameserver);
    let line = format!("mirror create m {sites} --topics shop.* --proxy {}", server.shell.proxy);
    server.shell.ok(&line, "");

    server.origin = Some(Box::new(source));
    Column { server, cells }
}

/// The topics are restored into another cluster.
pub(super) fn backup(writers: &[Writer]) -> Column {
    let Column { server: source, cells } = direct(writers);
    let folder = source.data.path().join("backups").display().to_string();
    source.shell.ok(&format!("backup create {folder}"), "");

    let server = Server::start(&[]);
    for cell in &cells {
        server.shell.ok(&format!("backup restore {folder} --topic {}", cell.topic.name), "");
    }
    Column { server, cells }
}

/// The log files with the records are deleted after their upload.
pub(super) fn tiered_storage(writers: &[Writer]) -> Column {
    let archive = tempfile::tempdir().unwrap();
    let mut server = Server::start(&[
        ("mappedFileSizeCommitLog", "1048576"),
        ("fileReservedTime", "0"),
        ("messageStorePlugIn", "org.apache.rocketmq.tieredstore.TieredMessageStore"),
        (
            "tieredBackendServiceProvider",
            "org.apache.rocketmq.tieredstore.provider.PosixFileSegment",
        ),
        ("tieredStoreFilePath", archive.path().to_str().unwrap()),
        ("tieredStoreFileReservedTime", "720"),
    ]);
    server.origin = Some(Box::new(archive));
    let cells = server.fill(writers);

    let log = server.data.path().join("store/commitlog");
    let mut wire = Wire::connect(server.broker).unwrap();
    let log_end = ask::status(&mut wire, "commitLogMaxOffset").unwrap();
    wire.ask(&ask::topic("filler", 1)).unwrap();
    wait_until("the deletion of the log files", || {
        assert_eq!(wire.call(ask::plain_send("filler", 0, &[0; 100_000])).unwrap().code, 0);
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        first_position(&log) >= log_end
    });
    Column { server, cells }
}

/// The name of a log file is its position in the log.
fn first_position(log: &Path) -> u64 {
    let files = std::fs::read_dir(log).unwrap();
    files.filter_map(|file| file.ok()?.file_name().to_str()?.parse().ok()).min().unwrap()
}
