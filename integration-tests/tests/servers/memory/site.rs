//! Servers that each run in a control group of 512 MiB.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use integration_tests::cluster::{
    self, Process, SMALL_LOG_FILES, Standalone, logged_address, status_bytes, until_ok, wait_until,
};
use integration_tests::wire::{Wire, success};
use integration_tests::{ask, scrape};
use protocol::header::offset::GetMaxOffset;
use tempfile::TempDir;

const MEMORY_BYTES: u64 = 512 << 20;
const SETTINGS: [(&str, &str); 2] = [("httpPort", "0"), SMALL_LOG_FILES];

#[derive(Debug, Clone, Copy)]
pub(super) enum Topology {
    Standalone,
    Separate,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Addresses {
    pub(super) broker: SocketAddr,
    pub(super) proxy: SocketAddr,
}

/// Servers with the topic `t` and the group `g`.
pub(super) struct Site {
    pub(super) at: Addresses,
    topology: Topology,
    queues: i32,
    servers: Vec<Server>,
    _nameserver: Option<Process>,
    data: TempDir,
}

impl Site {
    pub(super) fn start(topology: Topology, queues: i32) -> Self {
        let data = tempfile::tempdir().unwrap();
        let (servers, nameserver, at) = match topology {
            Topology::Standalone => {
                let (server, addresses) = Server::standalone(data.path());
                (vec![server], None, addresses)
            }
            Topology::Separate => {
                let (nameserver, at) = cluster::nameserver(&data.path().join("names")).unwrap();
                let store = format!("storePathRootDir={}", data.path().join("store").display());
                let files = format!("{}={}", SMALL_LOG_FILES.0, SMALL_LOG_FILES.1);
                let broker = Server::role("broker", at, &["listenPort=0", &store, &files]);
                let proxy =
                    Server::role("proxy", at, &["grpcServerPort=0", "remotingListenPort=0"]);
                (
                    vec![broker.0, proxy.0],
                    Some(nameserver),
                    Addresses { broker: broker.1, proxy: proxy.1 },
                )
            }
        };

        let mut wire = Wire::connect(at.broker).unwrap();
        wire.ask(&ask::topic("t", queues)).unwrap();
        ask::make_group(&mut wire, "g").unwrap();
        let queue = ("g".to_owned(), "t".to_owned(), 0);
        wire.ask(&ask::update_offset(&queue, 0)).unwrap();
        until_ok("the route", || Wire::connect(at.proxy)?.ask(&ask::query_offset(&queue))).unwrap();
        Self { at, topology, queues, servers, _nameserver: nameserver, data }
    }

    /// Kills a standalone server, and starts it again.
    pub(super) fn restart(&mut self) {
        self.servers.clear();
        let (server, addresses) = Server::standalone(self.data.path());
        self.servers.push(server);
        self.at = addresses;
    }

    pub(super) fn send(&self, queue: i32, bytes: usize) {
        let send = ask::plain_send("t", queue, &vec![b'x'; bytes]);
        success(0, Wire::connect(self.at.broker).unwrap().call(send).unwrap()).unwrap();
    }

    /// The number of messages in the topic.
    pub(super) fn stored(&self) -> usize {
        let mut wire = Wire::connect(self.at.broker).unwrap();
        let end = |queue_id| {
            let request = GetMaxOffset { topic: "t".to_owned(), queue_id, committed: true };
            wire.ask(&request).unwrap().0.offset as usize
        };
        (0..self.queues).map(end).sum()
    }

    /// Waits until a standalone server has written its largest files with this group.
    pub(super) fn await_files_with(&self, group: &str) {
        for name in ["subscriptionGroup.json", "consumerOffset.json"] {
            let file = self.data.path().join("store/config").join(name);
            wait_until(name, || {
                std::thread::sleep(Duration::from_millis(500));
                fs::read_to_string(&file).is_ok_and(|text| text.contains(group))
            });
        }
    }

    /// The sum of all series of a metric in all servers.
    pub(super) fn metric(&self, name: &str) -> u64 {
        let sum = |server: &Server| {
            let page = scrape::get(scrape::port(&server.process).unwrap(), "/metrics").unwrap();
            page.lines().filter_map(|line| scrape::value(line, &[name])).sum::<f64>()
        };
        self.servers.iter().map(sum).sum::<f64>() as u64
    }

    /// Checks that every server is running, and that it has returned the memory of its work.
    pub(super) fn check(&self, load: &str) {
        for server in &self.servers {
            let peak = server.peak.swap(0, Ordering::Relaxed) >> 20;
            println!("{:?}, {load}: a peak of {peak} MiB of anonymous memory", self.topology);

            let page = || scrape::get(scrape::port(&server.process).unwrap(), "/metrics").unwrap();
            let limit = scrape::value(&page(), &["ferromq_memory_budget_limit", "broker_requests"]);
            assert_eq!(limit, Some((MEMORY_BYTES * 3 / 64) as f64));
            wait_until("the end of all reservations", || {
                let page = page();
                let used = page.lines().filter(|line| !line.contains("buffers"));
                let mut used = used.filter_map(|it| scrape::value(it, &["memory_budget_used"]));
                used.all(|bytes| bytes == 0.0)
            });
        }
    }
}

struct Server {
    process: Process,
    /// The most anonymous memory since the last check.
    peak: Arc<AtomicU64>,
    _group: ControlGroup,
}

impl Server {
    fn standalone(data: &Path) -> (Self, Addresses) {
        let group = ControlGroup::create();
        let Standalone { process, broker, proxy, .. } =
            Standalone::ready(group.start(&Standalone::command(data, &SETTINGS))).unwrap();
        (Self::new(process, group), Addresses { broker, proxy })
    }

    fn role(role: &str, nameserver: SocketAddr, settings: &[&str]) -> (Self, SocketAddr) {
        let mut command = cluster::ferromq();
        command.args(["server", role, "--namesrv", &nameserver.to_string(), "--set", "httpPort=0"]);
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));

        let group = ControlGroup::create();
        let process = group.start(&command);
        let address = process.line(|line| logged_address(line, &format!("{role} ready"))).unwrap();
        (Self::new(process, group), address)
    }

    fn new(process: Process, group: ControlGroup) -> Self {
        let peak = Arc::<AtomicU64>::default();
        let id = process.id();
        let observed = peak.clone();
        std::thread::spawn(move || {
            while let Ok(bytes) = status_bytes(id, "RssAnon:") {
                observed.fetch_max(bytes, Ordering::Relaxed);
                std::thread::sleep(Duration::from_millis(10));
            }
        });
        Self { process, peak, _group: group }
    }
}

/// A new control group below that of this process, or below the nearest one that may have children.
struct ControlGroup(PathBuf);

impl ControlGroup {
    fn create() -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let own = fs::read_to_string("/proc/self/cgroup").unwrap();
        let below = |marker: &str| own.lines().find_map(|line| Some(line.split_once(marker)?.1));

        let (parent, limit, swap) = if let Some(group) = below(":memory:/") {
            let parent = Path::new("/sys/fs/cgroup/memory").join(group);
            (parent, "memory.limit_in_bytes", "memory.swappiness")
        } else {
            let own = Path::new("/sys/fs/cgroup").join(below("0::/").unwrap());
            let limits_children = |folder: &&Path| {
                let enabled = fs::read_to_string(folder.join("cgroup.subtree_control"));
                enabled.is_ok_and(|controllers| controllers.contains("memory"))
            };
            let parent = own.ancestors().find(limits_children).expect("no memory controller");
            (parent.to_owned(), "memory.max", "memory.swap.max")
        };

        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let group = Self(parent.join(format!("ferromq-test-{}-{number}", std::process::id())));
        fs::create_dir(&group.0).unwrap();
        fs::write(group.0.join(limit), MEMORY_BYTES.to_string()).unwrap();
        // A kernel without swap lacks the file.
        let _ = fs::write(group.0.join(swap), "0");
        group
    }

    /// The program reads its limit at the start, so it must begin in the group.
    fn start(&self, command: &Command) -> Process {
        let mut inside = cluster::program("sh");
        inside.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(self.0.join("cgroup.procs"));
        inside.arg(command.get_program()).args(command.get_args());
        Process::start(inside).unwrap()
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
