//! The commands of the README and of `docs/` are run, page by page and in order, against processes on loopback.
//!
//! A line of an `sh` block runs if it calls `ferromq` or `curl`, unless [`NOT_RUN`] names it. It has to succeed, or,
//! if the next line is `# Error: …`, to fail with that text. Servers have to get ready, and `sub` has to print a message.
//! A page takes nothing for granted: it creates its topics, and a block after the words "as `NAME`:" is saved as that file.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use integration_tests::cluster::{self, Process, Standalone, ferromq, until, workspace};
use integration_tests::scrape;
use integration_tests::wire::Wire;
use protocol::body::{ConsumerData, HeartbeatData};
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use tempfile::TempDir;

use crate::manual;

/// Lines that contain one of these are not run. A test of `tools/src/main.rs` checks their flags.
const NOT_RUN: &[(&str, &str)] = &[
    ("cluster broker add", "needs a second broker group; the test `runbooks` adds one"),
    ("cluster broker retire", "needs a second broker group; the test `runbooks` retires one"),
    ("cluster broker forget", "needs a lost broker group; the test `missing_groups` forgets one"),
    ("backup restore backups --config", "needs another machine; the test `runbooks` restores"),
    ("backup create s3:", "needs an object store"),
    ("bindAddress=0.0.0.0", "listens outside loopback"),
    ("brokerIP1=10.0.0.7", "listens outside loopback"),
    ("ferromq mirror", "needs a second cluster; the test `mirrors` follows the runbooks"),
    ("allow mirror-user", "needs a second cluster; the test `mirrors` grants the permissions"),
    ("-f mirrors.yaml", "needs a second cluster; the test `mirrors` applies the file"),
    ("server store restore", "needs a lost disk and an object store"),
    ("ferromq demo", "runs until it is stopped; the tests `api` and `failover` start it"),
];

/// What stands for `…` in the place of a secret.
const SECRET: &str = "the-secret-of-this-test";

/// The exit status for what does not exist. A reader types slower than routes and events spread, so this is tried again.
const NOT_FOUND: i32 = 3;

/// Declares one test for each folder of the manual, so that the folders run side by side.
macro_rules! parts {
    ($($part:ident),*) => {
        const PARTS: &[&str] = &[$(stringify!($part)),*];

        $(#[test]
        fn $part() {
            follow(&manual::pages(&format!("docs/{}", stringify!($part))));
        })*
    };
}

parts!(start, develop, process, operate, migrate, troubleshoot, reference);

#[test]
fn readme() {
    follow(&[workspace().join("README.md")]);
}

#[test]
fn every_part_is_run_and_every_exception_is_needed() {
    // The tests of the connectors run their pages against real servers.
    let others = ["connectors", "internals", "site"];
    for entry in fs::read_dir(workspace().join("docs")).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        let is_known = PARTS.contains(&&*name) || others.contains(&&*name);
        assert!(is_known || entry.path().is_file(), "no test runs the commands of docs/{name}");
    }

    let pages = PARTS.iter().flat_map(|part| manual::pages(&format!("docs/{part}")));
    let pages = pages.chain([workspace().join("README.md")]);
    let steps: Vec<Step> =
        pages.flat_map(|page| steps(&fs::read_to_string(page).unwrap())).collect();
    assert!(steps.len() > 200, "only {} commands were found", steps.len());
    for (text, _) in NOT_RUN {
        let is_needed = steps.iter().any(|step| step.line.contains(text));
        assert!(is_needed, "the exception `{text}` is no longer needed");
    }
}

/// Runs each page in a terminal of its own. If `PAGE` is set, only pages whose path contains it run.
#[expect(clippy::print_stdout, reason = "a failure then names its page")]
fn follow(pages: &[PathBuf]) {
    let selected = std::env::var("PAGE").unwrap_or_default();
    for page in pages.iter().filter(|page| page.to_string_lossy().contains(&selected)) {
        let text = fs::read_to_string(page).unwrap();
        let mut steps = steps(&text);
        steps.retain(|step| !NOT_RUN.iter().any(|(part, _)| step.line.contains(part)));
        if !steps.iter().any(|step| step.line.contains("ferromq") || step.line.contains("curl")) {
            continue;
        }

        println!("{}", page.display());
        let mut terminal = Terminal::open(&text, &steps);
        let needs_member = steps.iter().any(|step| step.line.contains("group members"));
        let _member = needs_member.then(|| member(terminal.brokers[0], "billing"));

        for step in &steps {
            terminal.enter(step);
        }
        terminal.close();
    }
}

/// One line of a page, and the error that the page shows for it.
struct Step {
    line: String,
    error: Option<String>,
}

fn steps(page: &str) -> Vec<Step> {
    let page = page.replace("\\\n", " ");
    let mut steps = Vec::<Step>::new();
    for line in blocks(&page, "sh").flat_map(str::lines).map(str::trim) {
        let starts = ["ferromq ", "curl ", "export ", "unset "];
        let writes_file = line.starts_with("echo ") && line.contains(" > ");
        if let Some(error) = line.strip_prefix("# Error: ") {
            steps.last_mut().unwrap().error = Some(error.to_owned());
        } else if starts.iter().any(|start| line.starts_with(start))
            || line.contains("| ferromq ")
            || writes_file
        {
            steps.push(Step { line: line.to_owned(), error: None });
        }
    }
    steps
}

fn starts_server(arguments: &[&str]) -> bool {
    match arguments {
        ["server", "standalone" | "nameserver" | "broker" | "proxy", ..] => true,
        others => others.is_empty(),
    }
}

fn blocks<'p>(page: &'p str, language: &str) -> impl Iterator<Item = &'p str> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced.filter_map(move |block| block.strip_prefix(language)?.strip_prefix('\n'))
}

/// The shell of somebody who follows one page, with servers and a folder of its own.
struct Terminal {
    /// The ports of the manual, and what is there instead.
    addresses: Vec<(u16, SocketAddr)>,
    /// The lines so far that set variables.
    exports: String,
    servers: Vec<Process>,
    /// Those of a broker group, the master first.
    brokers: Vec<SocketAddr>,
    /// Each `sub` that goes on reading, with the file that it prints into.
    readers: Vec<(Process, String)>,
    folder: TempDir,
}

impl Terminal {
    fn open(page: &str, steps: &[Step]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mentions = |text: &str| steps.iter().any(|step| step.line.contains(text));
        write_files(folder.path(), page);
        let addresses = vec![(9000, http_target())];
        let mut this = Self {
            addresses,
            exports: String::new(),
            servers: Vec::new(),
            brokers: Vec::new(),
            readers: Vec::new(),
            folder,
        };
        if mentions(":9878") {
            this.start_broker_group(mentions("FERROMQ_SECRET_KEY"));
        } else {
            this.start_standalone(mentions("--trust"));
        }
        if mentions(" ROOT") {
            this.make_store();
        }
        this
    }

    fn start_standalone(&mut self, is_verified: bool) {
        // Pages start a `broker-a` beside it.
        let [certificate, key] =
            ["ca.pem", "tls.key"].map(|name| self.folder.path().join(name).display().to_string());
        let mut settings = vec![("httpPort", "0"), ("brokerName", "standalone")];
        if is_verified {
            settings
                .extend([("tls.server.certPath", &*certificate), ("tls.server.keyPath", &*key)]);
        }
        let server = Standalone::start(&self.folder.path().join("server"), &settings).unwrap();
        let http = scrape::port(&server.process).unwrap();
        self.addresses.extend([(9876, server.nameserver), (8081, server.proxy), (5557, http)]);
        self.brokers.push(server.broker);
        self.servers.push(server.process);
        self.use_context();
    }

    /// A nameserver with a controller, a master and its replica, and a proxy.
    fn start_broker_group(&mut self, with_users: bool) {
        let data = self.folder.path().join("server");
        let credentials = format!(r#"{{"accessKey":"cluster","secretKey":"{SECRET}"}}"#);
        let admin = format!(r#"{{"username":"admin","password":"{SECRET}"}}"#);
        let mut all = vec![("httpPort", "off")];
        if with_users {
            all.extend([
                ("auth.enabled", "true"),
                ("auth.mode", "permissive"),
                ("innerClientAuthenticationCredentials", &credentials),
            ]);
        }
        // A controller has to be told its port. On an address of its own nobody else takes that.
        let [a, b] = [(); 2].map(|()| rand::random_range(1..255));
        let controller = format!("127.229.{a}.{b}:19878");
        let peers = format!("n0-{controller}");
        let own = [("enableControllerInNamesrv", "true"), ("controllerDLegerPeers", &peers)];
        let (process, nameserver) =
            cluster::nameserver_with(&data.join("nameserver"), &[&all[..], &own].concat()).unwrap();
        self.servers.push(process);
        let mut own = vec![
            ("brokerName", "broker-a"),
            ("enableControllerMode", "true"),
            ("controllerAddr", &controller),
        ];
        own.extend(with_users.then_some(("initAuthenticationUser", &*admin)));
        for name in ["first", "second"] {
            let settings = [&all[..], &own].concat();
            let (process, address) =
                cluster::broker(&data.join(name), &nameserver.to_string(), &settings).unwrap();
            self.servers.push(process);
            self.brokers.push(address);
        }
        let (process, proxy) = cluster::proxy(nameserver, &all).unwrap();
        self.servers.push(process);
        self.addresses.extend([
            (9876, nameserver),
            (9878, controller.parse().unwrap()),
            (8081, proxy),
        ]);
        self.use_context();
        let in_sync = "ferromq tools admin getSyncStateSet -a 127.0.0.1:9878 -b broker-a";
        until("two brokers in sync", || {
            let said = self.shell(in_sync).output().unwrap().stdout;
            (String::from_utf8_lossy(&said).matches("\nInSyncReplica").count() == 2).then_some(())
        })
        .unwrap();
    }

    /// Commands that name no address find these servers, and not whatever listens at the default ports.
    fn use_context(&self) {
        self.run("ferromq context create here -n 127.0.0.1:9876 --proxy 127.0.0.1:8081", None);
        self.run("ferromq context use here", None);
    }

    /// `ROOT`: the store of a stopped broker, with a message and the queues of a stock broker.
    fn make_store(&self) {
        let root = self.folder.path().join("ROOT");
        let settings = [("storePathRootDir", root.to_str().unwrap()), ("httpPort", "off")];
        let mut server = Standalone::start(&self.folder.path().join("old"), &settings).unwrap();
        self.run(&format!("ferromq pub orders hello -n {}", server.nameserver), None);
        server.process.terminate().unwrap();
        server.process.ended().unwrap();
        self.run("ferromq server store export ROOT", None);
    }

    fn enter(&mut self, Step { line, error }: &Step) {
        let words: Vec<&str> = line.split_whitespace().take_while(|word| *word != "#").collect();
        match words[..] {
            ["export" | "unset", ..] => self.exports += &format!("{line}\n"),
            ["ferromq", ref rest @ ..] if starts_server(rest) => {
                let server = Process::start(self.shell(&format!("exec {line}"))).unwrap();
                let ready = [" is ready", "broker ready", "proxy ready"];
                server.line(|said| ready.iter().find(|it| said.contains(*it))).unwrap();
                let said = server.said();
                let has_fixed_port = |port| {
                    said.contains(&format!(":{port} ")) || said.contains(&format!(":{port}\n"))
                };
                assert!(
                    ![9876, 10911, 8080, 8081].into_iter().any(has_fixed_port),
                    "{line}: {said}"
                );
                self.servers.push(server);
            }
            ["ferromq", "sub", ..] if !words.contains(&"--no-follow") => {
                let file = format!("sub-{}", self.readers.len());
                let reader = Process::start(self.shell(&format!("exec > {file} {line}"))).unwrap();
                self.readers.push((reader, file));
            }
            _ => self.run(line, error.as_deref()),
        }
    }

    fn run(&self, line: &str, error: Option<&str>) {
        let ran = until(line, || {
            let ran = self.shell(line).output().unwrap();
            (ran.status.code() != Some(NOT_FOUND)).then_some(ran)
        });
        let ran = ran.unwrap();
        let said = String::from_utf8_lossy(&ran.stdout) + String::from_utf8_lossy(&ran.stderr);
        match error {
            None => assert!(ran.status.success(), "{line}: {}\n{said}", ran.status),
            Some(error) => assert!(!ran.status.success() && said.contains(error), "{line}\n{said}"),
        }
    }

    fn close(mut self) {
        for (reader, file) in &mut self.readers {
            let path = self.folder.path().join(file);
            let printed = until("a message", || fs::read(&path).ok().filter(|it| !it.is_empty()));
            assert!(printed.is_ok(), "{}", reader.condition());
        }
    }

    /// The line with the addresses and paths of this test.
    fn shell(&self, line: &str) -> Command {
        let mut script =
            format!("curl() {{ command curl --fail \"$@\"; }}\n{}{line}", self.exports);
        for (port, address) in &self.addresses {
            for host in ["127.0.0.1", "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.5"] {
                script = script.replace(&format!("{host}:{port}"), &address.to_string());
            }
        }
        let others = [
            ("…", SECRET),
            ("/etc/ferromq/", ""),
            ("listenPort=10921", "listenPort=0"),
            ("tail -F", "cat"),
        ];
        let script = others.iter().fold(script, |script, (from, to)| script.replace(from, to));
        assert!(!script.contains("10.0.0."), "this would leave the machine: {script}");
        let binary = ferromq();
        let binaries = Path::new(binary.get_program()).parent().unwrap();
        let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("sh");
        command.args(["-ec", &script]).current_dir(self.folder.path());
        command.env_clear().env("PATH", path).env("HOME", self.folder.path());
        // Servers that a page starts take free ports.
        for key in [
            "NAMESERVER__LISTEN",
            "NAMESERVER__HTTP",
            "BROKER__LISTEN",
            "BROKER__HTTP",
            "PROXY__GRPC_SERVER",
            "PROXY__REMOTING_LISTEN",
            "PROXY__HTTP",
        ] {
            command.env(format!("FERROMQ_{key}_PORT"), "0");
        }
        command
    }
}

/// Writes the keys and certificates that pages name, and the files that this page asks to save.
fn write_files(folder: &Path, page: &str) {
    let shop = rcgen::generate_simple_self_signed(["shop".to_owned()]).unwrap();
    let server = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let secrets = [
        ("ca.pem", server.cert.pem()),
        ("tls.key", server.signing_key.serialize_pem()),
        ("secret", SECRET.to_owned()),
        ("events.key", BASE64_STANDARD.encode([7; 32])),
        ("shop.crt", shop.cert.pem()),
        ("shop.key", shop.signing_key.serialize_pem()),
    ];
    for (name, text) in secrets {
        fs::write(folder.join(name), text).unwrap();
    }

    let pieces: Vec<&str> = page.split("```").collect();
    for [prose, block] in pieces.as_chunks().0 {
        let sentence = prose.trim_end().strip_suffix("`:");
        let Some((_, path)) = sentence.and_then(|text| text.rsplit_once(" as `")) else { continue };
        let (_language, text) = block.split_once('\n').unwrap();
        fs::write(folder.join(Path::new(path).file_name().unwrap()), text).unwrap();
    }
}

/// A consumer that is connected for as long as this connection lasts.
fn member(broker: SocketAddr, group: &str) -> Wire {
    let consumer = ConsumerData { group_name: group.to_owned(), ..Default::default() };
    let heartbeat = HeartbeatData {
        client_id: "reader".to_owned(),
        consumer_data_set: vec![consumer],
        ..Default::default()
    };
    let mut wire = Wire::connect(broker).unwrap();
    wire.ask_plain(RequestCode::Heartbeat, json::write(&heartbeat, Dialect::Standard)).unwrap();
    wire
}

/// The reader's own HTTP server, which takes every event.
fn http_target() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // A delivery that fails is tried again, and no command waits for one.
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n");
        }
    });
    address
}
