//! One process of each role with access control, and the ways in which tests ask them.

use std::io::{Read as _, Seek as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use auth::Credentials;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use integration_tests::access::{of_broker, of_others};
use integration_tests::cluster::{self, PATIENCE, Process, ferromq, wait_until};
use integration_tests::wire::Wire;
use tempfile::TempDir;

pub(crate) fn admin() -> Credentials {
    Credentials::new("admin", "a secret of the first user")
}

pub(crate) fn pairs<'a>(settings: &'a [(&'a str, String)]) -> Vec<(&'a str, &'a str)> {
    settings.iter().map(|(key, value)| (*key, value.as_str())).collect()
}

/// A connection of this user, or of nobody.
pub(crate) fn wire(address: SocketAddr, user: Option<&Credentials>) -> Wire {
    Wire::connect(address).unwrap().signing_as(user.cloned())
}

/// Every file below a folder.
pub(crate) fn files(folder: &Path, found: &mut Vec<std::path::PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap().flatten() {
        if entry.path().is_dir() { files(&entry.path(), found) } else { found.push(entry.path()) }
    }
}

/// Whether a command with this input ends well, and all that it prints.
pub(crate) fn outcome(command: &mut Command, input: &str) -> (bool, String) {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_bytes()).unwrap();
    file.rewind().unwrap();
    let output = command.stdin(file).output().unwrap();
    (
        output.status.success(),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
    )
}

/// Settings beyond those of access control.
#[derive(Default)]
pub(crate) struct More<'a> {
    pub(crate) all: &'a [(&'a str, &'a str)],
    pub(crate) broker: &'a [(&'a str, &'a str)],
    pub(crate) proxy: &'a [(&'a str, &'a str)],
}

/// A nameserver with a controller, a broker with the topic `orders`, and a proxy.
pub(crate) struct Roles {
    pub(crate) processes: [Process; 3],
    pub(crate) nameserver: SocketAddr,
    pub(crate) controller: SocketAddr,
    pub(crate) broker: SocketAddr,
    pub(crate) proxy: SocketAddr,
    pub(crate) data: TempDir,
    /// Of the operator, whose current context is this cluster.
    home: TempDir,
}

impl Roles {
    pub(crate) fn start(more: &More<'_>) -> Self {
        let [data, home] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        // A controller has to be told its port. On an address of its own nobody else takes that.
        let peers = format!(
            "n0-127.{}.{}.{}:19878",
            rand::random_range(230..250),
            rand::random::<u8>(),
            rand::random_range(1..255)
        );
        let others = of_others();
        let first = of_broker(&admin());
        let all = [&pairs(&others)[..], more.all, &[("httpPort", "0")]].concat();
        let own =
            [("enableControllerInNamesrv", "true"), ("controllerDLegerPeers", peers.as_str())];
        let (name_server, nameserver) =
            cluster::nameserver_with(&data.path().join("nameserver"), &[&all[..], &own].concat())
                .unwrap();
        let controller = name_server
            .line(|line| cluster::logged_address(line, "the controller is ready"))
            .unwrap();
        let own =
            [&all[..], &pairs(&first), more.broker, &[("mappedFileSizeCommitLog", "1048576")]]
                .concat();
        let (broker_process, broker) =
            cluster::broker(&data.path().join("store"), &nameserver.to_string(), &own).unwrap();
        let key = home.path().join("events.key");
        std::fs::write(&key, BASE64_STANDARD.encode([7; 32])).unwrap();
        let own = [&all[..], more.proxy, &[("eventKeyFile", key.to_str().unwrap())]].concat();
        let (proxy_process, proxy) = cluster::proxy(nameserver, &own).unwrap();
        let roles = Self {
            processes: [name_server, broker_process, proxy_process],
            nameserver,
            controller,
            broker,
            proxy,
            data,
            home,
        };
        let context =
            format!("context create here -n {nameserver} --proxy {proxy} --access-key admin");
        roles.run(&context, admin().secret.reveal());
        wait_until("a broker", || roles.try_run("topic list", "").0);
        roles.run("topic create orders", "");
        wait_until("the event bridge", || roles.try_run("event bus list", "").0);
        roles
    }

    /// Runs a command line as the first user.
    pub(crate) fn try_run(&self, line: &str, input: &str) -> (bool, String) {
        let mut command = ferromq();
        outcome(command.env_clear().env("HOME", self.home.path()).args(line.split(' ')), input)
    }

    pub(crate) fn run(&self, line: &str, input: &str) -> String {
        let (ended_well, said) = self.try_run(line, input);
        assert!(ended_well, "{line}: {said}");
        said
    }

    /// The whole answer of the proxy to the first user's `METHOD PATH`.
    pub(crate) fn http(&self, request: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(self.proxy).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let user = BASE64_STANDARD.encode(format!("admin:{}", admin().secret.reveal()));
        let host = self.proxy;
        let length = body.len();
        let request = format!(
            "{request} HTTP/1.1\r\nhost: {host}\r\nauthorization: Basic {user}\r\nconnection: close\r\n\
             content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }
}
