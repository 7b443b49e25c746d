//! RocketMQ's commands, files and variables in the shapes that Compose files, Helm charts and the operator use.
//!
//! All servers here listen on loopback. `deploy/checks/rocketmq-image` tests the default addresses and `mqshutdown` in
//! namespaces of its own.

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use integration_tests::cluster::{Process, a_moment, ferromq, logged_address, wait_until};
use tempfile::TempDir;

use crate::controllers::free_address;

const LOCAL: &str = "bindAddress=127.0.0.1\nlistenPort=0\nhttpPort=off\n";
const LOCAL_PROXY: &str =
    r#""bindAddress": "127.0.0.1", "grpcServerPort": 0, "remotingListenPort": 0"#;

/// The home folder of a RocketMQ user, with an installation whose `bin` folder has links to our program.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(home.path("bin")).unwrap();
        let program = fs::canonicalize(ferromq().get_program()).unwrap();
        for name in "namesrv broker proxy controller brokercontainer admin".split(' ') {
            std::os::unix::fs::symlink(&program, home.path(&format!("bin/mq{name}"))).unwrap();
        }
        std::os::unix::fs::symlink(&program, home.path("bin/ferromq")).unwrap();
        home.write("local.conf", LOCAL);
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn command(&self, variables: &[(&str, &str)], line: &str) -> Command {
        let mut words = line.split(' ');
        let mut command = Command::new(self.path("bin").join(words.next().unwrap()));
        command.args(words).current_dir(self.0.path()).env_clear().env("HOME", self.0.path());
        command.env("NO_COLOR", "1").envs(variables.iter().copied());
        command
    }

    /// Starts a server and waits for a line that contains `ready`.
    fn start(&self, variables: &[(&str, &str)], line: &str, ready: &str) -> Process {
        let process = Process::start(self.command(variables, line)).unwrap();
        await_line(&process, ready);
        process
    }

    fn nameserver(&self, variables: &[(&str, &str)]) -> (Process, SocketAddr) {
        let ready = "The Name Server boot success. serializeType=JSON, address ";
        let process = self.start(variables, "mqnamesrv -c local.conf", ready);
        let address = process.line(|line| line.strip_prefix(ready)?.parse().ok()).unwrap();
        (process, address)
    }

    /// The exit status and all output of a command.
    fn run(&self, variables: &[(&str, &str)], line: &str) -> (Option<i32>, String) {
        let mut process = Process::start(self.command(variables, line)).unwrap();
        (process.ended().unwrap().code(), process.said())
    }

    fn output(&self, line: &str) -> String {
        let (status, output) = self.run(&[], line);
        assert_eq!(status, Some(0), "{line}: {output}");
        output
    }

    #[track_caller]
    fn assert_refused(&self, variables: &[(&str, &str)], line: &str, advice: &str) {
        let (status, output) = self.run(variables, line);
        assert!(status == Some(1) && output.contains(advice), "{variables:?} {line}: {output}");
    }

    fn brokers(&self, nameserver: SocketAddr) -> String {
        self.output(&format!("mqadmin clusterList -n {nameserver}"))
    }
}

fn await_line(process: &Process, text: &str) {
    process.line(|line| line.contains(text).then_some(())).unwrap();
}

fn proxy_address(process: &Process) -> SocketAddr {
    process.line(|line| logged_address(line, "proxy ready")).unwrap()
}

fn stop(mut process: Process) {
    process.terminate().unwrap();
    // Kubernetes sends a second signal after a preStop hook has run mqshutdown.
    a_moment();
    process.terminate().unwrap();
    assert!(process.ended().unwrap().success(), "{}", process.said());
}

fn assert_carries_messages(home: &Home, address: SocketAddr) {
    home.output(&format!("ferromq pub orders hello -n {address}"));
    let read = home.output(&format!("ferromq sub orders --since start --no-follow -n {address}"));
    assert!(read.contains("hello"), "{read}");
}

#[test]
fn the_quick_start_runs_a_broker_with_a_proxy() {
    let home = Home::new();
    home.write(
        "conf/broker.conf",
        &format!("{LOCAL}brokerName = broker-a\r\nfileReservedTime = 48\n"),
    );
    home.write("conf/rmq-proxy.json", &format!("{{{LOCAL_PROXY}}}"));
    let (_nameserver, address) = home.nameserver(&[]);
    let options = format!(
        "-Xmx512m -Duser.home={} -Drocketmq.broker.diskSpaceWarningLevelRatio=0.88 -Dvault.token=secret",
        home.path("opt").display()
    );
    let line = format!("mqbroker -n {address} --enable-proxy fileReservedTime=12 noSuchKey=1");
    let broker =
        home.start(&[("JAVA_OPT_EXT", &options)], &line, "rocketmq-proxy startup successfully");

    // No waiting: the broker has registered before it prints its line.
    assert!(home.brokers(address).contains("broker-a"));
    let said = broker.said();
    assert_eq!(said.matches("boot success").count(), 1, "{said}");
    assert!(said.contains(&format!("serializeType=JSON and name server is {address}")), "{said}");
    await_line(&broker, r#"options="-Dvault.token -Xmx512m""#);
    await_line(&broker, "unknown key `noSuchKey`");
    assert!(!broker.said().contains("secret"));
    let settings = home.output(&format!("mqadmin getBrokerConfig -c DefaultCluster -n {address}"));
    let settings = settings.replace(' ', "");
    assert!(settings.contains("\nfileReservedTime=12\n"), "{settings}");
    assert!(settings.contains("\ndiskSpaceWarningLevelRatio=88\n"), "{settings}");
    assert_carries_messages(&home, proxy_address(&broker));
    stop(broker);

    assert!(home.path("opt/store/commitlog").is_dir());
    for (file, line) in [
        ("logs/rocketmqlogs/namesrv.log", "The Name Server boot success"),
        ("opt/logs/rocketmqlogs/broker.log", "The broker[broker-a, 127.0.0.1:"),
        ("opt/logs/rocketmqlogs/proxy.log", "proxy ready"),
    ] {
        assert!(fs::read_to_string(home.path(file)).unwrap().contains(line), "{file}");
    }
}

#[test]
fn the_files_of_a_helm_chart_start_a_controlled_broker_and_both_kinds_of_proxy() {
    let home = Home::new();
    let port = free_address();
    home.write(
        "controller-0",
        &format!(
            "controllerType=jRaft\njRaftGroupId=group\njRaftServerId = 127.0.0.1:9888  \njRaftInitConf=127.0.0.1:9888\n\
             jRaftControllerRPCAddr={port}\njRaftSnapshotIntervalSecs = 3600\nhttpPort=off\n"
        ),
    );
    home.write(
        "broker-0",
        &format!(
            "{LOCAL}brokerName=shop-0\nenableNameServerAddressResolve=true\nwaitTimeMillsInSendQueue=900\n\
             enableControllerMode=true\ncontrollerAddr={port}\n"
        ),
    );
    home.write(
        "proxy.json",
        &format!(r#"{{{LOCAL_PROXY}, "enableFlowControl": true, "httpPort": "off"}}"#),
    );
    let (_nameserver, address) = home.nameserver(&[]);
    let controller =
        home.start(&[], "mqcontroller -c controller-0", "The Controller Server boot success");
    let variables = [("NAMESRV_ADDR", &*address.to_string()), ("HEAP_OPTS", " -Xms4g -Xmx4g ")];
    let local = home.start(
        &variables,
        "mqproxy -pm local -bc broker-0 -pc proxy.json",
        "The broker[shop-0",
    );
    let remote =
        home.start(&variables, "mqproxy -pc proxy.json", "rocketmq-proxy startup successfully");
    wait_until("the broker is the master", || {
        home.run(&[], &format!("ferromq pub orders first -n {address}")).0 == Some(0)
    });
    assert_carries_messages(&home, proxy_address(&local));
    assert_carries_messages(&home, proxy_address(&remote));
    [remote, local, controller].into_iter().for_each(stop);
}

#[test]
fn printed_settings_can_be_read_again_and_wrong_flags_are_refused() {
    let home = Home::new();
    home.write("secret.conf", "brokerName=printed\nobjectStoreSecretKey=hidden\n");
    let printed = home.command(&[], "mqbroker -c secret.conf -p").output().unwrap().stdout;
    let printed = String::from_utf8(printed).unwrap();
    let store = format!("storePathRootDir={}\n", home.path("store").display());
    assert!(printed.contains(&store) && !printed.contains("hidden"), "{printed}");
    home.write("printed.conf", &printed);
    let important = home.output("mqbroker -m -c printed.conf");
    assert!(
        important.contains("brokerName=printed\n") && important.lines().count() < 40,
        "{important}"
    );
    assert!(home.output("ferromq mqnamesrv -p").contains("listenPort=9876\n"));
    assert!(!home.path("logs").exists() && !home.path("store").exists());

    let (status, output) = home.run(&[], "mqproxy -c file");
    assert!(status == Some(255) && output.contains("-pc, --proxyConfigPath"), "{output}");
    home.assert_refused(&[], "mqproxy -pm remote", "must be cluster or local");
}

#[test]
fn tls_in_the_jvm_options_is_enforced() {
    let home = Home::new();
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    home.write("server.crt", &made.cert.pem());
    home.write("server.key", &made.signing_key.serialize_pem());
    home.write(
        "tls.properties",
        "tls.server.certPath=server.crt\ntls.server.keyPath=server.key\ntls.client.trustCertPath=server.crt\n",
    );
    let client = "-Dtls.enable=true -Dtls.client.authServer=true -Dtls.config.file=tls.properties";
    // The later variable wins, and Compose's list syntax leaves the quotes in it.
    let server = [
        ("JAVA_OPT", &*format!("-Dtls.server.mode=disabled {client}")),
        ("JAVA_OPT_EXT", r#""-Dtls.test.mode.enable=false -Dtls.server.mode=enforcing""#),
    ];
    let (_nameserver, address) = home.nameserver(&server);
    let broker =
        home.start(&server, &format!("mqbroker -c local.conf -n {address}"), "boot success");
    let broker_address = broker.line(|line| logged_address(line, "broker ready")).unwrap();
    let line = format!(
        "ferromq server proxy -n {address} --set grpcServerPort=0 --set remotingListenPort=0 --set httpPort=off"
    );
    let proxy = home.start(&server, &line, "proxy ready");
    let line = "ferromq server standalone -c local.conf --nameserver-port 0 --proxy-port 0";
    let standalone = Process::start(home.command(&server, line)).unwrap();
    let standalone = integration_tests::cluster::Standalone::ready(standalone).unwrap();

    for server in [address, proxy_address(&proxy), standalone.nameserver, standalone.proxy] {
        let line = format!("mqadmin topicRoute -t TBW102 -n {server}");
        wait_until("a TLS client gets a route", || {
            home.run(&[("JAVA_OPT", client)], &line).1.contains("brokerDatas")
        });
        assert!(!home.output(&line).contains("brokerDatas"), "{server} serves plain connections");
    }
    for server in [broker_address, standalone.broker] {
        let line = format!("mqadmin getBrokerConfig -b {server} -n {address}");
        assert!(home.run(&[("JAVA_OPT", client)], &line).1.contains("brokerName"));
        assert!(!home.output(&line).contains("brokerName"), "{server} serves plain connections");
    }
}

#[test]
fn tls_options_that_cannot_take_effect_prevent_the_start() {
    let home = Home::new();
    home.write("permissive.conf", &format!("{LOCAL}tls.server.mode=permissive\n"));
    home.write("tls.properties", "tls.server.mode=permissive\n");
    let enforcing = "-Dtls.server.mode=enforcing";
    for (options, advice) in [
        ("-Dtls.server.mod=enforcing", "did you mean `tls.server.mode`"),
        ("-Dtsl.server.mode=enforcing", "looks like a security setting"),
        ("-Dtls.server.mode=enforce", "disabled, permissive or enforcing"),
        ("-Dtls.config.file=missing.properties", "cannot use missing.properties"),
        ("-Dtls.server.certPath=server.crt", "set both"),
        (
            "-Dtls.server.certPath=missing.crt -Dtls.server.keyPath=missing.key",
            "cannot use missing.",
        ),
        (&format!("{enforcing} -Dtls.config.file=tls.properties"), "different values"),
        ("@jvm.options", "does not read"),
    ] {
        for line in ["mqnamesrv -c local.conf", "ferromq server broker -c local.conf"] {
            home.assert_refused(&[("JAVA_OPT_EXT", options)], line, advice);
        }
    }
    home.assert_refused(
        &[("JAVA_OPT", enforcing)],
        "mqbroker -c permissive.conf",
        "different values",
    );
    home.write(
        "bin/runbroker.sh",
        &format!("# -Duser.home=/\nJAVA_OPT=\"${{JAVA_OPT}} {enforcing}\"\n"),
    );
    home.assert_refused(&[], "mqbroker -c local.conf", "sets -Dtls.server.mode");
}

#[test]
fn the_operator_moves_a_broker_to_other_nameservers() {
    let home = Home::new();
    let [(_first, first), (_second, second), (_third, third)] =
        [(); 3].map(|()| home.nameserver(&[]));
    let start = |nameserver: SocketAddr, expected: SocketAddr| {
        let line = format!("mqbroker -n {nameserver} -c local.conf brokerName=moved");
        home.start(&[], &line, &format!("and name server is {expected}"))
    };
    let update = |value: &str| {
        home.output(&format!(
            "mqadmin updateBrokerConfig -c DefaultCluster -k namesrvAddr -n {first} -v {value}"
        ))
    };
    let broker = start(first, first);
    assert!(update("no-port").contains("host:port"));
    assert!(update(&second.to_string()).contains("success"));
    wait_until("the new nameserver knows the broker", || home.brokers(second).contains("moved"));
    assert_carries_messages(&home, second);
    stop(broker);

    let broker = start(first, second);
    assert!(home.brokers(second).contains("moved"));
    stop(broker);

    // If the old nameservers are gone, the operator restarts the broker with the new list instead.
    stop(start(third, third));
    stop(start(first, first));
}

#[test]
fn a_container_runs_its_brokers_and_ends_with_them() {
    let home = Home::new();
    let (_nameserver, address) = home.nameserver(&[]);
    for name in ["a", "b"] {
        home.write(
            &format!("{name}.conf"),
            &format!("{LOCAL}brokerName=inner-{name}\nstorePathRootDir={name}\n"),
        );
    }
    home.write(
        "container.conf",
        &format!("listenPort=10811\nnamesrvAddr={address}\nbrokerConfigPaths=a.conf:b.conf"),
    );
    for line in [
        "mqbroker -c container.conf",
        "ferromq server broker -c container.conf",
        "ferromq server config check -f container.conf",
    ] {
        home.assert_refused(&[], line, "mqbrokercontainer -c container.conf");
    }
    home.assert_refused(
        &[],
        "mqbrokercontainer -b a.conf:a.conf",
        "give each broker its own value",
    );
    home.assert_refused(
        &[],
        "mqbrokercontainer -c container.conf auth.enabled=true",
        "file of each broker",
    );

    let container =
        home.start(&[], "mqbrokercontainer -c container.conf", "Broker [inner-a-0] boot success");
    await_line(&container, "Broker [inner-b-0] boot success");
    let brokers = home.brokers(address);
    assert!(brokers.contains("inner-a") && brokers.contains("inner-b"), "{brokers}");
    // The store of the second broker is locked, so this container has to stop its first broker too.
    home.write("c.conf", &format!("{LOCAL}storePathRootDir=c\n"));
    home.assert_refused(
        &[],
        "mqbrokercontainer -b c.conf:b.conf",
        "the broker of b.conf has ended",
    );
    stop(container);
    assert!(!home.brokers(address).contains("inner-"));
}
