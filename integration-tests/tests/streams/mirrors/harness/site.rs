//! The processes of one cluster: FerroMQ in three sizes, or RocketMQ 4.9 or 5.5.

use std::net::SocketAddr;
use std::time::Duration;

use auth::Credentials;
use integration_tests::cluster::{self, Process, Standalone, until_ok, wait_until};
use integration_tests::demo::{Demo, master_address_of};
use integration_tests::link::Link;
use integration_tests::{access, stock};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

const SMALL: [(&str, &str); 2] = [("httpPort", "0"), ("mappedFileSizeCommitLog", "16777216")];
/// Small files, and no refused sends on a busy machine.
const STOCK: [(&str, &str); 8] = [
    ("mappedFileSizeCommitLog", "16777216"),
    ("maxHashSlotNum", "10000"),
    ("maxIndexNum", "100000"),
    stock::PATIENT[0],
    stock::PATIENT[1],
    ("diskMaxUsedSpaceRatio", "95"),
    ("autoCreateTopicEnable", "false"),
    ("recallMessageEnable", "true"),
];
const BROKERS: [&str; 3] = ["broker-a", "broker-b", "broker-c"];

/// The administrator of each site that has access control.
pub(crate) fn user() -> Credentials {
    Credentials::new("mirror-user", "open-sesame")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Standalone,
    Separate,
    Replicated,
    Stock4,
    Stock5,
}

/// One cluster. Its processes end when it is dropped, and print their last lines if the test has failed.
#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) name: String,
    pub(crate) nameserver: SocketAddr,
    /// The user who signs all commands and requests of the test.
    pub(crate) user: Option<Credentials>,
    /// Commands use the first proxy. The only proxy of a standalone site is the whole server.
    pub(crate) proxies: Vec<(Process, SocketAddr)>,
    pub(crate) brokers: Vec<(Process, SocketAddr)>,
    added_proxies: usize,
    nameservers: Vec<Process>,
    demo: Option<Demo>,
    kind: Kind,
    settings: Vec<(String, String)>,
    pub(crate) data: TempDir,
}

impl Site {
    /// FerroMQ in one process, with the broker `broker-a`.
    pub(crate) fn ours(name: &str) -> Self {
        Self::ours_with(name, &[])
    }

    /// Like [`Self::ours`]. A setting whose name begins with `FERROMQ_` is an environment variable.
    pub(crate) fn ours_with(name: &str, settings: &[(&str, &str)]) -> Self {
        let mut site = Self::new(name, Kind::Standalone, &[&SMALL, settings].concat());
        site.start_standalone([0; 3]);
        site.wait_for_broker(0);
        site
    }

    /// Like [`Self::ours`], for [`Self::restart`]. The kernel gives its ports to no other socket while it is down.
    pub(crate) fn restartable(name: &str) -> Self {
        let mut site = Self::new(name, Kind::Standalone, &SMALL);
        site.start_standalone(std::array::from_fn(|_| stock::free_port().unwrap()));
        site.wait_for_broker(0);
        site
    }

    /// Like [`Self::ours_with`], with access control and the administrator [`user`].
    pub(crate) fn ours_with_acl(name: &str, settings: &[(&str, &str)]) -> Self {
        let acl = access::of_broker(&user());
        let mut site =
            Self::new(name, Kind::Standalone, &[&SMALL, settings, &pairs(&acl)].concat());
        site.user = Some(user());
        site.start_standalone([0; 3]);
        site.wait_for_broker(0);
        wait_until("the first signed request", || site.run("user list", "").status.success());
        site
    }

    /// FerroMQ with a process for each role. The brokers are `broker-a`, `broker-b` and `broker-c`, with these settings.
    pub(crate) fn separate(
        name: &str,
        brokers: usize,
        proxies: usize,
        settings: &[(&str, &str)],
    ) -> Self {
        let mut site = Self::new(name, Kind::Separate, &[&SMALL, settings].concat());
        let folder = site.data.path().join("nameserver");
        site.set_nameserver(cluster::nameserver_with(&folder, &[("httpPort", "off")]).unwrap());
        site.brokers = (0..brokers).map(|index| site.start_broker(index, None)).collect();
        (0..brokers).for_each(|index| site.wait_for_broker(index));
        (0..proxies).for_each(|_| site.add_proxy());
        site
    }

    /// `ferromq demo cluster`: the groups `broker-a` and `broker-b` with three replicas each. Mirrors run only in the
    /// additional proxies, which the test controls.
    pub(crate) fn replicated(name: &str, proxies: usize) -> Self {
        let mut site = Self::new(name, Kind::Replicated, &[]);
        let demo =
            Demo::start_with(&SMALL[1..], &[("FERROMQ_PROXY__ENABLE_MIRRORS", "false")]).unwrap();
        for group in &BROKERS[..2] {
            demo.master_of(group, "").unwrap();
        }
        (site.nameserver, site.demo) = (demo.nameserver, Some(demo));
        (0..2).for_each(|index| site.wait_for_broker(index));
        (0..proxies).for_each(|_| site.add_proxy());
        site
    }

    /// RocketMQ 5.5 with the broker `broker-a`. Settings that begin with `tls.` also reach the nameserver.
    pub(crate) fn stock_5_5(name: &str, settings: &[(&str, &str)]) -> Self {
        Self::new(name, Kind::Stock5, &[&STOCK, settings].concat()).start_stock()
    }

    /// Like [`Self::stock_5_5`], with access control and the administrator [`user`].
    pub(crate) fn stock_5_5_with_acl(name: &str, settings: &[(&str, &str)]) -> Self {
        let acl = stock::access_settings(&user());
        let mut site = Self::stock_5_5(name, &[settings, &pairs(&acl)].concat());
        site.user = Some(user());
        site
    }

    /// RocketMQ 4.9 with the broker `broker-a`, access control and the administrator [`user`].
    pub(crate) fn stock_4_9(name: &str, settings: &[(&str, &str)]) -> Self {
        let settings = [&STOCK[..], &[("aclEnable", "true")], settings].concat();
        let mut site = Self::new(name, Kind::Stock4, &settings);
        site.user = Some(user());
        site.start_stock()
    }

    /// The address of the proxy that commands use.
    pub(crate) fn proxy(&self) -> SocketAddr {
        let of_demo = self.demo.as_ref().map(|demo| demo.proxy);
        of_demo.or_else(|| Some(self.proxies.first()?.1)).expect("the site has no proxy")
    }

    /// Starts another FerroMQ proxy. With `FERROMQ_BEFORE`, every second one is of the previous release. Replacing the
    /// oldest of two proxies therefore leaves one of each release.
    pub(crate) fn add_proxy(&mut self) {
        let proxy = cluster::mixed_proxy(self.added_proxies, self.nameserver, &[("httpPort", "0")]);
        self.proxies.push(proxy.unwrap());
        self.added_proxies += 1;
    }

    /// Starts RocketMQ's proxy, and returns its address for remoting clients.
    pub(crate) fn add_stock_proxy(&mut self) -> SocketAddr {
        let home = self.data.path().join("proxy");
        let (process, _, remoting) = stock::proxy_with_remoting(&home, self.nameserver).unwrap();
        self.proxies.push((process, remoting));
        remoting
    }

    /// Starts another broker of RocketMQ 5.5 in this group, and returns its address. It cannot be restarted.
    pub(crate) fn add_stock_broker(&mut self, group: &str, own: &[(&str, &str)]) -> SocketAddr {
        let home = self.data.path().join(format!("added-{}", self.brokers.len()));
        let settings = [&pairs(&self.settings)[..], own].concat();
        let (process, address) =
            stock::broker_with(&home, self.nameserver, group, &settings).unwrap();
        self.brokers.push((process, address));
        address
    }

    /// Starts the next broker group of a separate site, without topics.
    pub(crate) fn add_broker(&mut self) {
        let index = self.brokers.len();
        self.brokers.push(self.start_broker(index, None));
        self.wait_for_broker(index);
    }

    /// Kills a proxy and starts another one at a new address.
    pub(crate) fn replace_proxy(&mut self, index: usize) {
        let (process, _) = self.proxies.remove(index);
        assert!(!process.said().contains("panicked"), "{}", process.said());
        drop(process);
        self.add_proxy();
    }

    /// Kills a broker of a separate or stock site. [`Self::restart_broker`] starts it again.
    pub(crate) fn kill_broker(&mut self, index: usize) {
        self.brokers[index].0.kill();
    }

    /// Kills a broker if it runs, and starts it with the same store and address.
    pub(crate) fn restart_broker(&mut self, index: usize) {
        self.kill_broker(index);
        self.brokers[index] = self.start_broker(index, Some(self.brokers[index].1));
        self.wait_for_broker(index);
    }

    /// Kills the master of a group of a replicated site, and waits until another one has all replicas in sync.
    pub(crate) fn kill_master(&self, group: &str) {
        let demo = self.demo.as_ref().expect("only a replicated site has replicas");
        let master = demo.master_of(group, "").unwrap();
        kill_process(master.pid, Signal::KILL).unwrap();
        demo.master_of(group, &master.name).unwrap();
    }

    /// Kills all processes.
    pub(crate) fn kill(&mut self) {
        self.processes().for_each(Process::kill);
        self.demo = None;
    }

    /// Kills a [`Self::restartable`] site if it runs, and starts it with the same data and addresses.
    pub(crate) fn restart(&mut self) {
        assert_eq!(self.kind, Kind::Standalone);
        let process = &self.proxies[0].0;
        let broker = |line: &str| {
            line.trim().strip_prefix("broker ")?.split_whitespace().next()?.parse().ok()
        };
        let broker: SocketAddr = process.line(broker).unwrap();
        let ports = [self.nameserver, broker, self.proxy()].map(|address| address.port());
        self.proxies.clear();
        self.start_standalone(ports);
        self.wait_for_broker(0);
    }

    /// A link to the nameserver and, through its routes, to the brokers.
    pub(crate) fn link(&self, round_trip: Duration) -> Link {
        Link::new(self.nameserver, round_trip).unwrap()
    }

    /// This site as the side of a mirror that runs here.
    pub(crate) fn local(&self) -> Value {
        json!({"site": self.name})
    }

    /// This site as the side of a mirror that runs elsewhere.
    pub(crate) fn remote(&self) -> Value {
        self.remote_at("nameserver", self.nameserver)
    }

    /// Like [`Self::remote`], with another address. `key` is `nameserver` or `proxy`. A site with access control needs
    /// its [`Self::connection`].
    pub(crate) fn remote_at(&self, key: &str, address: SocketAddr) -> Value {
        let mut side = json!({"site": self.name, key: address});
        if self.user.is_some() {
            side["connection"] = json!(self.name);
        }
        side
    }

    /// The connection with the credentials of this site's user.
    pub(crate) fn connection(&self) -> Value {
        let user = self.user.as_ref().expect("the site has no access control");
        let key = &user.access_key;
        let secret = user.secret.reveal();
        json!({"name": self.name, "auth": {"type": "rocketmq", "accessKey": key, "secretKey": secret}})
    }

    fn new(name: &str, kind: Kind, settings: &[(&str, &str)]) -> Self {
        Self {
            name: name.to_owned(),
            nameserver: SocketAddr::from(([127, 0, 0, 1], 0)),
            user: None,
            proxies: Vec::new(),
            brokers: Vec::new(),
            added_proxies: 0,
            nameservers: Vec::new(),
            demo: None,
            kind,
            settings: settings.iter().map(|(key, it)| ((*key).into(), (*it).into())).collect(),
            data: tempfile::tempdir().unwrap(),
        }
    }

    fn set_nameserver(&mut self, (process, address): (Process, SocketAddr)) {
        (self.nameservers, self.nameserver) = (vec![process], address);
    }

    fn start_standalone(&mut self, ports: [u16; 3]) {
        let mut command = cluster::ferromq();
        command.args(["server", "standalone", "--data"]).arg(self.data.path());
        for (role, port) in ["nameserver", "broker", "proxy"].into_iter().zip(ports) {
            command.arg(format!("--{role}-port={port}"));
        }
        for (key, value) in &self.settings {
            if key.starts_with("FERROMQ_") {
                command.env(key, value);
            } else {
                command.arg("--set").arg(format!("{key}={value}"));
            }
        }
        let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
        (self.nameserver, self.proxies) = (server.nameserver, vec![(server.process, server.proxy)]);
    }

    fn start_stock(mut self) -> Self {
        let home = self.data.path().join(BROKERS[0]);
        let settings = pairs(&self.settings);
        let nameserver = match self.kind {
            Kind::Stock4 => stock::nameserver_4_9(&home, &user()),
            _ => stock::nameserver_with_tls(&self.data.path().join("nameserver"), &settings),
        };
        self.set_nameserver(nameserver.unwrap());
        self.brokers = vec![self.start_broker(0, None)];
        self.wait_for_broker(0);
        self
    }

    fn start_broker(&self, index: usize, address: Option<SocketAddr>) -> (Process, SocketAddr) {
        // A killed broker returns at its port, so the kernel must not give that port to a connection meanwhile.
        let port = address.map_or_else(|| stock::free_port().unwrap(), |address| address.port());
        let name = BROKERS[index];
        let ports = [port, port + 1].map(|port| port.to_string());
        let own = [("brokerName", name), ("listenPort", &ports[0]), ("haListenPort", &ports[1])];
        let home = self.data.path().join(name);
        let settings = [&pairs(&self.settings)[..], &own].concat();
        let started = match self.kind {
            Kind::Stock4 => stock::broker_4_9(&home, self.nameserver, name, &settings),
            Kind::Stock5 => stock::broker_with(&home, self.nameserver, name, &settings),
            _ => cluster::broker(&home, &self.nameserver.to_string(), &settings),
        };
        (started.unwrap().0, SocketAddr::from(([127, 0, 0, 1], port)))
    }

    fn wait_for_broker(&self, index: usize) {
        // A nameserver with access control may refuse the unsigned request of `master_address_of`.
        if self.user.is_none() || self.kind != Kind::Standalone {
            until_ok("a broker", || master_address_of(self.nameserver, BROKERS[index])).unwrap();
        }
    }

    fn processes(&mut self) -> impl Iterator<Item = &mut Process> {
        let servers = self.proxies.iter_mut().chain(&mut self.brokers);
        servers.map(|(process, _)| process).chain(&mut self.nameservers)
    }
}

impl Drop for Site {
    #[allow(clippy::print_stdout, reason = "a failed test shows the logs of its servers")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let name = self.name.clone();
            self.processes().for_each(|process| println!("site {name}: {}", process.condition()));
        }
    }
}

fn pairs<K: AsRef<str>>(settings: &[(K, String)]) -> Vec<(&str, &str)> {
    settings.iter().map(|(key, value)| (key.as_ref(), &**value)).collect()
}
