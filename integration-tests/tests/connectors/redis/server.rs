//! A Redis server with a plain port and a TLS port, and `redis-cli` to reach it.

use std::process::Command;

use crate::contract::{PASSWORD, USER};
use crate::support::{Daemon, Folder, certificates, free_port, run, try_run, wait};

pub(super) struct Redis {
    pub(super) daemon: Daemon,
    pub(super) port: u16,
    pub(super) tls_port: u16,
}

impl Redis {
    /// `client_certificates` is `yes` if the TLS port requires them, and `no` otherwise.
    pub(super) fn start(client_certificates: &str) -> Self {
        let folder = Folder::new();
        let port = free_port();
        let tls_port = free_port();
        certificates().write(&folder);
        let config = format!(
            "bind 127.0.0.1\nport {port}\ntls-port {tls_port}\ntls-auth-clients {client_certificates}\n\
             tls-cert-file server.pem\ntls-key-file server.key\ntls-ca-cert-file ca.pem\n\
             user default off\nuser {USER} on >{PASSWORD} ~* +@all\n"
        );
        let mut command = folder.command("redis-server");
        command.arg(folder.write("redis.conf", config));
        let server = Self { daemon: Daemon::start(folder, command, port), port, tls_port };
        server.wait_until_ready();
        server
    }

    pub(super) fn wait_until_ready(&self) {
        wait("Redis", || try_run(&mut self.cli(), "PING").stdout == b"PONG\n");
    }

    pub(super) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Runs one command on each line, and returns one value on each line.
    #[track_caller]
    pub(super) fn call(&self, commands: &str) -> String {
        run(&mut self.cli(), commands).trim_end().to_owned()
    }

    /// The value of the first field of each entry.
    pub(super) fn values(&self, stream: &str) -> Vec<Vec<u8>> {
        // A script prints hexadecimal digits, because the values may contain line breaks.
        const SCRIPT: &str = "local all = {} \
            for i, entry in ipairs(redis.call('XRANGE', KEYS[1], '-', '+')) do \
              all[i] = entry[2][2]:gsub('.', function(c) return string.format('%02x', c:byte()) end) \
            end return all";
        let lines = run(self.cli().args(["EVAL", SCRIPT, "1", stream]), "");
        lines.split_whitespace().map(|digits| const_hex::decode(digits).unwrap()).collect()
    }

    fn cli(&self) -> Command {
        let mut command = Command::new("redis-cli");
        command.args(["-h", "127.0.0.1", "-p", &self.port.to_string(), "--user", USER, "--raw"]);
        command.env("REDISCLI_AUTH", PASSWORD);
        command
    }
}

/// An argument of a command line of `redis-cli`.
pub(super) fn quoted(bytes: &[u8]) -> String {
    let escaped: Vec<String> = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    format!("\"{}\"", escaped.concat())
}
