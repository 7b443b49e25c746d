//! A PostgreSQL server on loopback, and `psql` to look at it.

use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::contract::{PASSWORD, USER};
use crate::support::{Cluster, Daemon, Folder, certificates, free_port, run, try_run, wait};

/// Each of the first databases accepts one way to log in.
const ACCESS: &str = "host all postgres 127.0.0.1/32 trust
hostssl certified all 127.0.0.1/32 scram-sha-256 clientcert=verify-full
hostssl passwordless all 127.0.0.1/32 cert
host certified,passwordless all 127.0.0.1/32 reject
host all all 127.0.0.1/32 md5
";

pub(crate) struct Postgres {
    pub(super) daemon: Daemon,
    pub(super) port: u16,
}

/// A program of the newest Debian package, or of the folder in `FERROMQ_POSTGRES_BIN`.
pub(super) fn program(name: &str) -> PathBuf {
    let newest = || {
        let versions = std::fs::read_dir("/usr/lib/postgresql").expect("PostgreSQL is installed");
        versions.map(|entry| entry.unwrap().path()).max().unwrap().join("bin")
    };
    std::env::var_os("FERROMQ_POSTGRES_BIN").map_or_else(newest, PathBuf::from).join(name)
}

impl Postgres {
    /// Starts a server whose databases belong to [`USER`], who is no superuser.
    pub(crate) fn start(databases: &[&str], settings: &[&str]) -> Self {
        let folder = Folder::owned_by("postgres");
        let port = free_port();
        let tls = certificates().write(&folder);
        let access = folder.write("pg_hba.conf", ACCESS);
        let init = [
            "-D",
            "data",
            "-U",
            "postgres",
            "-A",
            "trust",
            "-E",
            "UTF8",
            "--no-locale",
            "--no-sync",
        ];
        run(folder.command(program("initdb")).args(init), "");
        let mut command = folder.command(program("postgres"));
        command.args(["-D", "data", "-h", "127.0.0.1", "-k", "", "-p", &port.to_string()]);
        let usual = [
            "wal_level=logical",
            "fsync=off",
            "ssl=on",
            "max_replication_slots=40",
            "max_wal_senders=40",
        ];
        for setting in usual.iter().chain(settings) {
            command.args(["-c", setting]);
        }
        for (name, path) in [
            ("hba_file", &access),
            ("ssl_ca_file", &tls.authority),
            ("ssl_cert_file", &tls.server_certificate),
            ("ssl_key_file", &tls.server_key),
        ] {
            command.arg(format!("--{name}={}", path.display()));
        }
        let server =
            Self { daemon: Daemon::start(folder, command, port).stopped_by(Signal::INT), port };
        server.wait_until_ready();
        server.admin(
            "postgres",
            &format!("CREATE ROLE {USER} LOGIN REPLICATION PASSWORD '{PASSWORD}'"),
        );
        for database in databases {
            server.admin("postgres", &format!("CREATE DATABASE {database} OWNER {USER}"));
        }
        server
    }

    /// Restarts the server as a standby and promotes it, as in a failover to a standby that has all commits and slots.
    pub(crate) fn change_timeline(&self) {
        self.daemon.stop();
        self.daemon.folder.write("data/standby.signal", "");
        self.daemon.start_again();
        self.wait_until_ready();
        assert_eq!(self.admin("postgres", "SELECT pg_promote()"), "t");
    }

    pub(super) fn wait_until_ready(&self) {
        wait("PostgreSQL", || try_run(&mut self.psql("postgres"), "SELECT 1").status.success());
    }

    pub(super) fn client(&self, name: &str, database: &str) -> Command {
        let mut command = Command::new(program(name));
        command.args([
            "-h",
            "127.0.0.1",
            "-U",
            "postgres",
            "-p",
            &self.port.to_string(),
            "-d",
            database,
        ]);
        command.env("PGSSLMODE", "disable").env("PGCLIENTENCODING", "UTF8");
        command
    }

    pub(super) fn psql(&self, database: &str) -> Command {
        let mut command = self.client("psql", database);
        command.args(["-XqAt", "-v", "ON_ERROR_STOP=1"]);
        command
    }

    /// Runs statements as the superuser, and returns their rows.
    #[track_caller]
    pub(crate) fn admin(&self, database: &str, statements: &str) -> String {
        run(&mut self.psql(database), statements).trim_end().to_owned()
    }

    /// Runs statements as [`USER`].
    #[track_caller]
    pub(crate) fn sql(&self, database: &str, statements: &str) -> String {
        self.admin(database, &format!("SET ROLE {USER}; {statements}"))
    }

    pub(crate) fn url(&self, database: &str) -> String {
        format!("postgres://127.0.0.1:{}/{database}", self.port)
    }

    /// A source or a target with the connection `db`.
    pub(super) fn end(&self, database: &str, mut config: Value) -> Value {
        config["url"] = self.url(database).into();
        json!({"type": "postgres", "connection": "db", "config": config})
    }

    /// A target that applies changes to the table of the same name in the database `copy`.
    pub(super) fn copying_target(&self, table_path: &str) -> Value {
        self.end("copy", json!({"table": table_path, "mode": "cdc"}))
    }

    /// Waits until a query has the same result in the databases `shop` and `copy`.
    #[track_caller]
    pub(super) fn wait_for_copy(&self, cluster: &Cluster, flow: &str, query: &str) {
        let expected = self.admin("shop", query);
        cluster.wait(flow, &format!("the copy of {expected}"), || {
            self.admin("copy", query) == expected
        });
    }
}

pub(super) fn connection() -> Value {
    json!({"name": "db", "auth": {"type": "basic", "username": USER, "password": PASSWORD}})
}

pub(super) fn topic(name: &str) -> Value {
    json!({"type": "rocketmq", "config": {"topic": name}})
}

/// Saves a flow without steps, and the connection `db`.
pub(super) fn save_flow(cluster: &Cluster, name: &str, source: &Value, targets: &[Value]) {
    let mut targets = targets.to_vec();
    for (index, target) in targets.iter_mut().enumerate() {
        target["name"] = format!("out{index}").into();
    }
    let flow = json!({"name": name, "source": source, "targets": targets});
    cluster.apply(&json!({"connections": [connection()], "flows": [flow]}).to_string());
}

/// The number of events that the first target of a flow has written.
pub(super) fn written(cluster: &Cluster, flow: &str) -> u64 {
    cluster.status(flow)["targets"][0]["written"].as_u64().unwrap_or_default()
}

pub(super) fn wait_until_streaming(cluster: &Cluster, flow: &str) {
    cluster.wait(flow, "the end of the log", || {
        cluster.status(flow).to_string().contains(r#""atEnd":true"#)
    });
}
