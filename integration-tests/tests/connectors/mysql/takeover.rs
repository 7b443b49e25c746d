//! Continuing at the position of another tool, and at another server.

use serde_json::json;

use super::case::Case;
use super::server::{Database, Flavor};
use crate::support::wait;

pub(super) fn a_flow_starts_at_a_given_place(case: &Case<'_>) {
    case.sql("CREATE TABLE t (id int PRIMARY KEY); FLUSH BINARY LOGS; INSERT INTO t VALUES (1); DO SLEEP(1.1)");
    let (status, gtids) = match case.database.flavor {
        Flavor::MariaDb => ("SHOW MASTER STATUS", "SELECT @@gtid_binlog_pos"),
        Flavor::MySql57 => ("SHOW MASTER STATUS", "SELECT @@GLOBAL.gtid_executed"),
        _ => ("SHOW BINARY LOG STATUS", "SELECT @@GLOBAL.gtid_executed"),
    };
    let file = case.sql(status).split('\t').take(2).collect::<Vec<_>>().join(":");
    let starts = [file, case.sql("SELECT DATE_FORMAT(NOW(), '%Y-%m-%dT%TZ')"), case.sql(gtids)];
    case.sql("INSERT INTO t VALUES (2); FLUSH BINARY LOGS; INSERT INTO t VALUES (3)");
    let mut expected = Vec::new();
    for start in starts.iter().map(|it| it.trim()).filter(|it| !it.is_empty()) {
        case.save(&case.topic_flow(&json!({"start": start})));
        expected.push("c2 c3");
        case.expect(&expected.join(" "));
        case.cluster.ok("flow delete starts --yes", "");
    }
    case.save(&case.topic_flow(&json!({"start": "2001-01-01T00:00:00Z"})));
    case.cluster.wait_for_reason(case.name, "the binlog lacks the time");
}

pub(super) fn a_flow_follows_a_failover(case: &Case<'_>) {
    let primary = case.database;
    let standby = &case.database.replica("CREATE DATABASE failover;");
    let read_from = |server: &Database| {
        case.save(
            &case
                .topic_flow(&json!({"url": format!("mysql://127.0.0.1:{}/failover", server.port)})),
        );
    };
    case.sql("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    read_from(primary);
    case.expect("r1");
    case.sql("XA START 'a'; INSERT INTO t VALUES (5); XA END 'a'; XA PREPARE 'a'");
    case.sql("FLUSH BINARY LOGS; INSERT INTO t VALUES (2)");
    case.expect("r1 c2");
    wait("the replica", || standby.sql("SELECT count(*) FROM failover.t") == "2\n");
    standby.sql("STOP REPLICA; INSERT INTO failover.t VALUES (3)");
    read_from(standby);
    case.expect("r1 c2 c3");
    case.cluster.restart_proxy();
    standby.sql("INSERT INTO failover.t VALUES (4); XA COMMIT 'a'");
    case.expect("r1 c2 c3 c4 c5");
    standby.sql("CREATE TABLE failover._s (id int PRIMARY KEY); SET sql_log_bin = 0; INSERT INTO failover._s VALUES (6)");
    standby.sql("RENAME TABLE failover._s TO failover.u");
    case.expect("r1 c2 c3 c4 c5 r6");
    read_from(primary);
    case.cluster.wait_for_reason(case.name, "lacks the transaction");
}
