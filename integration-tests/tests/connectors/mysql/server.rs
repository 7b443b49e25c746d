//! Starts MariaDB or MySQL, and implements the contract with the server's command-line client.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::contract::{Access, PASSWORD, Promise, Security, Server, Source, Target, USER};
use crate::support::{
    Cluster, Daemon, Folder, certificates, free_port, installed, manual, run, try_run, wait,
};

/// The account that must present a client certificate.
const CERTIFIED: &str = "certified";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flavor {
    MariaDb,
    MySql,
    MySqlWithGtids,
    /// It logs no column names.
    MySql57,
    /// Release 8.0.20, which logs no sign for `YEAR`.
    MySql80,
}

impl Flavor {
    fn program(self, name: &str) -> PathBuf {
        let folder = match self {
            Self::MySql57 => "mysql57",
            Self::MySql80 => "mysql80",
            _ => "mysql",
        };
        installed(&format!("{folder}/bin/{name}"))
    }
}

pub(super) struct Database {
    pub(super) flavor: Flavor,
    pub(super) port: u16,
    daemon: Daemon,
}

impl Database {
    pub(super) fn start(flavor: Flavor) -> Self {
        Self::start_with(flavor, "--lower-case-table-names=0")
    }

    /// `option` also applies while the data directory is created.
    pub(super) fn start_with(flavor: Flavor, option: &str) -> Self {
        let folder = Folder::new();
        let port = free_port();
        let tls = certificates().write(&folder);
        let path = folder.path().display().to_string();
        let common =
            format!("--no-defaults --user=root --datadir={path}/data --tmpdir={path} {option}");
        let (installer, install, server, options): (PathBuf, _, PathBuf, _) = match flavor {
            Flavor::MariaDb => (
                "mariadb-install-db".into(),
                "--auth-root-authentication-method=normal --skip-test-db --innodb-log-file-size=16M",
                "/usr/sbin/mariadbd".into(),
                "--binlog-format=ROW --column-compression-threshold=10 --innodb-log-file-size=16M",
            ),
            _ => {
                let options = match flavor {
                    Flavor::MySql | Flavor::MySql80 => "--mysqlx=OFF",
                    Flavor::MySql57 => "--gtid-mode=ON --enforce-gtid-consistency=ON",
                    _ => "--mysqlx=OFF --gtid-mode=ON --enforce-gtid-consistency=ON",
                };
                (
                    flavor.program("mysqld"),
                    "--initialize-insecure",
                    flavor.program("mysqld"),
                    options,
                )
            }
        };
        run(folder.command(installer).args(common.split(' ')).args(install.split(' ')), "");
        let mut command = folder.command(server);
        command.args(common.split(' ')).args(options.split(' '));
        command.args([
            "--log-bin=b",
            "--server-id=1",
            "--loose-binlog-row-metadata=FULL",
            "--log-slave-updates",
            "--bind-address=127.0.0.1",
        ]);
        command.args([
            "--sync-binlog=0",
            "--innodb-flush-log-at-trx-commit=2",
            "--default-time-zone=+08:00",
        ]);
        command.args([
            "--skip-name-resolve",
            &format!("--port={port}"),
            &format!("--socket={path}/socket"),
        ]);
        for (option, file) in
            [("ca", &tls.authority), ("cert", &tls.server_certificate), ("key", &tls.server_key)]
        {
            command.arg(format!("--ssl-{option}={}", file.display()));
        }
        let database = Self { flavor, port, daemon: Daemon::start(folder, command, port) };
        database.wait_until_ready();
        database.sql(&format!(
            "CREATE DATABASE contract CHARACTER SET utf8mb4;
             CREATE USER {USER} IDENTIFIED BY '{PASSWORD}';
             CREATE USER {CERTIFIED} IDENTIFIED BY '{PASSWORD}' REQUIRE X509;
             GRANT ALL ON *.* TO {USER}, {CERTIFIED};"
        ));
        database
    }

    /// Starts a server that runs the statements in `setup`, and then follows this one by GTIDs from now on.
    pub(super) fn replica(&self, setup: &str) -> Self {
        let (reset, follow, word) = match self.is_mariadb() {
            true => ("RESET MASTER", "CHANGE MASTER TO MASTER_USE_GTID = slave_pos", "MASTER"),
            false => (
                "RESET BINARY LOGS AND GTIDS",
                "CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 1, GET_SOURCE_PUBLIC_KEY = 1",
                "SOURCE",
            ),
        };
        let replica = Self::start(self.flavor);
        let port = self.port;
        self.sql(reset);
        replica.sql(&format!(
            "{setup} {reset}; SET GLOBAL server_id = 2;
             {follow}, {word}_HOST = '127.0.0.1', {word}_PORT = {port}, {word}_USER = '{USER}', {word}_PASSWORD = '{PASSWORD}';
             START REPLICA"
        ));
        replica
    }

    /// Runs statements in one session, and returns their rows with tabs between the values.
    #[track_caller]
    pub(super) fn sql(&self, statements: &str) -> String {
        run(&mut self.client(), statements)
    }

    pub(super) fn log(&self) -> String {
        self.daemon.log()
    }

    pub(super) fn is_mariadb(&self) -> bool {
        self.flavor == Flavor::MariaDb
    }

    fn client(&self) -> Command {
        let program =
            if self.is_mariadb() { "mariadb".into() } else { self.flavor.program("mysql") };
        let mut command = Command::new(program);
        command.args([
            "--no-defaults",
            "-uroot",
            "-NBr",
            "--default-character-set=utf8mb4",
            "--socket",
        ]);
        command.arg(self.daemon.folder.join("socket"));
        // MariaDB's client would use TLS even on this socket, and that handshake can fail on a busy machine.
        command.args(self.is_mariadb().then_some("--skip-ssl"));
        command
    }

    fn wait_until_ready(&self) {
        wait("the server", || try_run(&mut self.client(), "SELECT 1").status.success());
    }
}

fn table(access: &Access) -> String {
    format!("contract.`{}`", access.name.replace('`', "``"))
}

fn url(access: &Access) -> String {
    format!("mysql://127.0.0.1:{}/contract", access.port)
}

/// The members of a JSON object, each as it was written.
pub(super) fn members(object: &[u8]) -> BTreeMap<String, String> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_slice(object).unwrap();
    members.into_iter().map(|(name, value)| (name, value.get().to_owned())).collect()
}

impl Server for Database {
    fn type_name(&self) -> &'static str {
        "mysql"
    }

    fn port(&self, _security: Security) -> u16 {
        self.port
    }

    fn restart(&self) {
        self.daemon.restart();
        self.wait_until_ready();
    }

    fn create(&self, access: &Access) {
        let columns = "id bigint PRIMARY KEY, big bigint, amount decimal(30, 3), note text";
        self.sql(&format!("CREATE TABLE {} ({columns})", table(access)));
    }

    fn auth(&self, access: &Access) -> Value {
        let user = if access.security == Security::ClientCertificate { CERTIFIED } else { USER };
        json!({"type": "basic", "username": user, "password": access.password})
    }

    fn example(&self, cluster: &Cluster) {
        self.sql(
            "CREATE DATABASE shop; CREATE DATABASE reports;
             CREATE TABLE shop.orders (id int PRIMARY KEY, total decimal(9, 2));
             CREATE TABLE reports.orders LIKE shop.orders;
             INSERT INTO shop.orders VALUES (1, 9.9), (2, 5);",
        );
        self.sql(&manual::blocks("mysql.md", "sql")[0]);
        let address = format!("127.0.0.1:{}", self.port);
        cluster.apply(&manual::example("mysql.md", &[("db.example.com", &address)]));
        let copy = |rows: &str| {
            cluster.wait("copy-shop", rows, || {
                self.sql("SELECT * FROM reports.orders ORDER BY id") == rows
            })
        };
        copy("1\t9.90\n2\t5.00\n");
        self.sql("DELETE FROM shop.orders WHERE id = 1");
        copy("2\t5.00\n");
        cluster.wait("copy-shop", "three events", || cluster.read_bytes("shop-changes").len() == 3);
        cluster.ok("flow test --connections copy-shop", "");
        cluster.ok("flow delete copy-shop --yes", "");
        assert_eq!(self.sql("SELECT count(*) FROM reports.ferromq_positions"), "0\n");
    }

    fn is_verbatim(&self) -> bool {
        false
    }
}

impl Source for Database {
    fn source_config(&self, access: &Access) -> Value {
        json!({"url": url(access), "tls": access.is_tls(), "tables": [access.name]})
    }

    fn source_promise(&self) -> Promise {
        Promise::ExactlyOnce
    }

    fn write(&self, access: &Access, records: &[Vec<u8>]) {
        let row = |record: &Vec<u8>| {
            let members = members(record);
            // A JSON string is also a string of SQL.
            let values = ["id", "big", "amount", "note"]
                .map(|name| members.get(name).map_or("NULL", String::as_str));
            format!("({})", values.join(","))
        };
        let rows: Vec<String> = records.iter().map(row).collect();
        self.sql(&format!("INSERT INTO {} VALUES {}", table(access), rows.join(",")));
    }

    fn record_of(&self, data: Vec<u8>) -> Vec<u8> {
        members(&data)["after"].clone().into()
    }
}

impl Target for Database {
    fn target_config(&self, access: &Access) -> Value {
        json!({"url": url(access), "tls": access.is_tls(), "table": access.name})
    }

    fn target_promise(&self) -> Promise {
        Promise::ExactlyOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        let object =
            "JSON_OBJECT('id', id, 'big', big, 'amount', CAST(amount AS CHAR), 'note', note)";
        self.sql(&format!("SELECT {object} FROM {}", table(access)))
            .lines()
            .map(Vec::from)
            .collect()
    }
}
