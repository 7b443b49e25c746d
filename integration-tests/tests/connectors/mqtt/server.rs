//! A Mosquitto server, and its command-line clients.

use std::process::Command;

use crate::contract::{PASSWORD, Security, USER};
use crate::support::{Daemon, Folder, certificates, free_port, run};

pub(super) struct Mosquitto {
    /// A subscriber with a persistent session. It prints each message below `out/`.
    observer: Daemon,
    pub(super) daemon: Daemon,
    ports: [u16; 3],
}

impl Mosquitto {
    /// The user has no right to the topic `out/forbidden`.
    pub(super) fn start(options: &str) -> Self {
        let folder = Folder::new();
        let ports = [free_port(), free_port(), free_port()];
        certificates().write(&folder);
        run(folder.command("mosquitto_passwd").args(["-b", "-c", "users", USER, PASSWORD]), "");
        folder
            .write("rights", format!("user {USER}\ntopic deny out/forbidden\ntopic readwrite #\n"));
        let tls = "cafile ca.pem\ncertfile server.pem\nkeyfile server.key";
        let config = format!(
            "user root\npassword_file users\nacl_file rights\npersistence true\n\
             max_queued_messages 100000\nset_tcp_nodelay true\n{options}\n\
             listener {} 127.0.0.1\n{tls}\nlistener {} 127.0.0.1\n{tls}\nrequire_certificate true\n\
             listener {} 127.0.0.1\n",
            ports[1], ports[2], ports[0]
        );
        let mut command = folder.command("/usr/sbin/mosquitto");
        command.arg("-c").arg(folder.write("mosquitto.conf", config));
        let daemon = Daemon::start(folder, command, ports[0]);
        let observer = |options: &[&str]| {
            let mut command = client("mosquitto_sub", ports[0]);
            command.args(["-c", "-i", "observer", "-t", "out/#"]).args(options);
            command
        };
        run(&mut observer(&["-E"]), "");
        let observer = Daemon::start(Folder::new(), observer(&["-F", "%t %x"]), ports[0]);
        Self { observer, daemon, ports }
    }

    pub(super) fn port_for(&self, security: Security) -> u16 {
        self.ports[security as usize]
    }

    pub(super) fn url(&self) -> String {
        format!("mqtt://127.0.0.1:{}", self.ports[0])
    }

    /// Publishes one message with QoS 1 and MQTT 5.
    pub(super) fn publish(&self, topic: &str, body: impl AsRef<[u8]>, options: &[&str]) {
        run(self.client("mosquitto_pub").args(["-V", "5", "-t", topic, "-s"]).args(options), body);
    }

    /// The bodies that were published to a topic below `out/`.
    pub(super) fn observed(&self, topic: &str) -> Vec<Vec<u8>> {
        let log = self.observer.log();
        let lines = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let messages = lines.filter_map(|line| line.rsplit_once(' '));
        messages
            .filter(|(name, _)| *name == topic)
            .map(|(_, body)| const_hex::decode(body).unwrap())
            .collect()
    }

    pub(super) fn client(&self, program: &str) -> Command {
        client(program, self.ports[0])
    }
}

fn client(program: &str, port: u16) -> Command {
    let mut command = Command::new(program);
    command.args(["-h", "127.0.0.1", "-p", &port.to_string()]);
    command.args(["-u", USER, "-P", PASSWORD, "-q", "1"]);
    command
}
