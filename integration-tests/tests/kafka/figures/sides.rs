//! The servers that the figures of batches compare, and what they consume.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use integration_tests::cluster::{self, ASYNC_FLUSH, Process, Standalone, wait_until};
use integration_tests::kafka::Broker;
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{BrokerId, CreateTopicsRequest};
use tempfile::TempDir;

use super::load::PARTITIONS;
use crate::client::{Client, answer, retry, text};

pub(super) struct Side {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    /// With replicas, the last process is one of them.
    pub(super) processes: Vec<Process>,
    pub(super) data: TempDir,
}

impl Side {
    pub(super) fn start(name: &str) -> Self {
        let data = tempfile::tempdir().unwrap();
        let (address, processes) = match name {
            "kafka" => kafka(data.path(), 1),
            "kafka-replicas" => kafka(data.path(), 3),
            "standalone" => {
                let server = Standalone::start(data.path(), &[ASYNC_FLUSH]).unwrap();
                (server.proxy, vec![server.process])
            }
            "cluster" => ferromq(data.path(), 1, false),
            "separate" => ferromq(data.path(), 1, true),
            "replicas" => ferromq(data.path(), 3, false),
            _ => panic!("FERROMQ_KAFKA_SERVERS has the unknown server {name}"),
        };
        Self { name: name.to_owned(), address, processes, data }
    }

    pub(super) fn has_replicas(&self) -> bool {
        self.name.ends_with("replicas")
    }

    /// Creates a topic whose partitions are all led by the server that the returned client is connected to.
    pub(super) fn create(&self, topic: &str) -> Client {
        let mut client = Client::connect(self.address);
        let replicas = if self.has_replicas() { 3 } else { 1 };
        let mut created = CreatableTopic::default().with_name(text(topic));
        created = if self.name.starts_with("kafka") {
            let assignment = |partition| {
                let assignment = CreatableReplicaAssignment::default();
                let nodes = (1..=replicas).map(BrokerId).collect();
                assignment.with_partition_index(partition).with_broker_ids(nodes)
            };
            let assignments = (0..PARTITIONS as i32).map(assignment).collect();
            created
                .with_num_partitions(-1)
                .with_replication_factor(-1)
                .with_assignments(assignments)
        } else {
            created.with_num_partitions(PARTITIONS as i32).with_replication_factor(replicas as i16)
        };

        // The request fails until all brokers have registered.
        let request = CreateTopicsRequest::default().with_topics(vec![created]);
        wait_until("a topic", || answer(client.call(7, &request).topics[0].error_code, ()).is_ok());
        for partition in 0..PARTITIONS as i32 {
            retry(|| client.offset(topic, partition, -1));
        }
        client
    }

    pub(super) fn cpu_seconds(&self) -> f64 {
        self.processes.iter().map(|process| cluster::cpu_seconds(process.id()).unwrap()).sum()
    }

    /// The bytes that the open connections of one replica have received.
    pub(super) fn replica_bytes(&self) -> f64 {
        let owner = format!("pid={},", self.processes.last().unwrap().id());
        let sockets = Command::new("ss").arg("-tinpOH").output().expect("ss is installed").stdout;
        let sockets = String::from_utf8(sockets).unwrap();
        let words =
            sockets.lines().filter(|line| line.contains(&owner)).flat_map(str::split_whitespace);
        words.filter_map(|word| word.strip_prefix("bytes_received:")?.parse::<f64>().ok()).sum()
    }
}

fn kafka(data: &Path, nodes: u32) -> (SocketAddr, Vec<Process>) {
    let libraries = super::libraries();
    let settings = "transaction.state.log.num.partitions=1\n";
    let first = Broker::start_with(&libraries, data, settings).unwrap();
    let others = Vec::from_iter((2..=nodes).map(|id| first.add(&libraries, data, id).unwrap()));
    let address = first.address.parse().unwrap();
    (address, [first].into_iter().chain(others).map(|broker| broker.process).collect())
}

/// A nameserver and one broker group, whose master waits for all its copies.
fn ferromq(data: &Path, copies: u32, has_proxy: bool) -> (SocketAddr, Vec<Process>) {
    let (process, nameserver) = cluster::nameserver(&data.join("nameserver")).unwrap();
    let mut processes = vec![process];
    let mut addresses = Vec::new();
    for id in 0..copies {
        let role = if id > 0 {
            "SLAVE"
        } else if copies > 1 {
            "SYNC_MASTER"
        } else {
            "ASYNC_MASTER"
        };
        let id = id.to_string();
        let copies = copies.to_string();
        let settings = [
            ASYNC_FLUSH,
            ("httpPort", "0"),
            ("brokerName", "broker-0"),
            ("brokerId", &id),
            ("brokerRole", role),
            ("inSyncReplicas", &copies),
        ];
        let started = cluster::broker(&data.join(&id), &nameserver.to_string(), &settings);
        let (process, address) = started.unwrap();
        processes.push(process);
        addresses.push(address);
    }

    if !has_proxy {
        return (addresses[0], processes);
    }
    let (proxy, address) = cluster::proxy(nameserver, &[]).unwrap();
    processes.push(proxy);
    (address, processes)
}

/// The size of all files below a folder, without the blocks of zeros that servers allocate ahead.
pub(super) fn used_bytes(path: &Path) -> usize {
    const ZEROS: [u8; 512] = [0; 512];
    if path.is_dir() {
        return path.read_dir().unwrap().map(|entry| used_bytes(&entry.unwrap().path())).sum();
    }
    let content = std::fs::read(path).unwrap();
    content.chunks(ZEROS.len()).filter(|block| !ZEROS.starts_with(block)).map(<[u8]>::len).sum()
}
