//! Failovers, which a server imitates by promoting itself.

use serde_json::json;

use super::super::capture::TABLE_PATH;
use super::super::server::{Postgres, save_flow, wait_until_streaming};
use crate::support::{Cluster, run};

#[test]
#[ignore = "needs PostgreSQL"]
fn a_failover_is_a_gap_only_if_the_new_primary_lacks_what_was_read() {
    let server = Postgres::start(&["shop"], &[]);
    let target = Postgres::start(&["copy"], &[]);
    let cluster = Cluster::standalone(&[]);
    server.sql("shop", "CREATE TABLE t (id int PRIMARY KEY)");
    target.sql("copy", "CREATE TABLE t (id int PRIMARY KEY)");
    let source = server.end("shop", json!({"tables": "t"}));
    let mut copy = target.copying_target(TABLE_PATH);
    save_flow(&cluster, "copy", &source, std::slice::from_ref(&copy));
    wait_until_streaming(&cluster, "copy");
    let insert = |first: u32| {
        server.sql("shop", &format!("INSERT INTO t SELECT generate_series({first}, {first} + 99)"))
    };
    let wait_until_equal = || {
        let query = super::digest("t");
        let what = "the copy";
        cluster.wait("copy", what, || server.sql("shop", &query) == target.sql("copy", &query));
    };
    let fail_over = |script: &str| {
        server.daemon.stop();
        run(
            server
                .daemon
                .folder
                .command("sh")
                .args(["-c", &format!("{script}; touch data/standby.signal")]),
            "",
        );
        server.daemon.start_again();
        server.wait_until_ready();
        server.admin("shop", "SELECT pg_promote()");
    };
    insert(0);
    fail_over("true");
    insert(100);
    wait_until_equal();

    fail_over("cp -a data behind");
    insert(200);
    wait_until_equal();
    cluster.ok("flow pause copy", "");
    // The earlier files get a timeline of their own, as they would with a shared archive.
    fail_over(
        "cp -a data/pg_wal/*.history behind/pg_wal; rm -r data; mv behind data; echo recovery_target_timeline = current >> data/postgresql.conf",
    );
    (3..9).for_each(|round| drop(insert(100 * round)));
    cluster.ok("flow resume copy", "");
    cluster.wait_for_reason("copy", "timeline 4");

    copy["name"] = "out0".into();
    let flow = json!({"name": "copy", "source": source, "onGap": "skip", "targets": [copy]});
    cluster.apply(&json!({"flows": [flow]}).to_string());
    wait_until_equal();
}
