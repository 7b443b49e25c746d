//! The source while tables and servers change.

mod events;
mod independence;
mod servers;
mod snapshots;
mod tables;

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};

use serde_json::Value;

use super::capture::{self, TABLE_PATH, digest};
use super::server::{Postgres, save_flow, wait_until_streaming};
use crate::support::Cluster;

/// The flow `copy`, from the database `shop` to the database `copy`.
struct Case {
    cluster: Cluster,
    server: Postgres,
}

/// A session of the superuser in the database `shop`. Its transaction stays open.
struct Open(Child);

impl Case {
    /// Both databases get `schema`, and the source then gets `rows`.
    fn start(schema: &str, rows: &str, config: Value) -> Self {
        let (server, cluster) = capture::start(schema);
        server.sql("shop", rows);
        let case = Self { cluster, server };
        case.save(config);
        wait_until_streaming(&case.cluster, "copy");
        case
    }

    fn save(&self, config: Value) {
        let target = self.server.copying_target(TABLE_PATH);
        save_flow(&self.cluster, "copy", &self.server.end("shop", config), &[target]);
    }

    #[track_caller]
    fn sql(&self, statements: &str) -> String {
        self.server.sql("shop", statements)
    }

    #[track_caller]
    fn wait_until_equal(&self, tables: &[&str]) {
        for table in tables {
            println!("comparing {table}");
            self.server.wait_for_copy(&self.cluster, "copy", &digest(table));
        }
    }

    /// Runs statements while the flow is paused, so that it is behind afterwards.
    fn behind(&self, statements: &str) {
        self.cluster.ok("flow pause copy", "");
        let is_active = "SELECT bool_or(active) FROM pg_replication_slots";
        self.cluster.wait("copy", "the pause", || self.sql(is_active) == "f");
        self.sql(statements);
        self.cluster.ok("flow resume copy", "");
    }

    fn wait_until_running(&self) {
        self.cluster.wait("copy", "no reason for waiting", || {
            self.cluster.status("copy")["state"] == "running"
        });
    }
}

impl Open {
    fn begin(server: &Postgres, statements: &str) -> Self {
        let mut child =
            server.psql("shop").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        writeln!(child.stdin.as_mut().unwrap(), "BEGIN; {statements}; SELECT 'begun';").unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap() == "begun"));
        Self(child)
    }

    /// Returns before the server has answered.
    fn commit(&mut self) {
        writeln!(self.0.stdin.as_mut().unwrap(), "COMMIT;").unwrap();
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}
