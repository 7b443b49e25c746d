//! The target with ordinary events.

use serde_json::json;

use super::case::Case;
use crate::contract::PASSWORD;
use crate::support::wait;

pub(super) fn upserts_keep_absent_columns_and_alter_nothing(case: &Case<'_>) {
    case.sql(
        "CREATE TABLE t (id int PRIMARY KEY, mail varchar(5) NOT NULL UNIQUE, total decimal(5, 2) DEFAULT 7,
         at datetime(1), bits bit(4))",
    );
    let config = json!({"url": case.url(""), "table": "t", "mode": "upsert"});
    let refused = [
        r#"{"id":3,"mail":"a"}"#,
        r#"{"id":3,"mail":"too long"}"#,
        r#"{"id":3}"#,
        r#"{"id":1,"total":1.005}"#,
        r#"{"id":1,"total":"1; DROP TABLE t"}"#,
        r#"{"id":1,"at":"2026-02-30T00:00:00"}"#,
        r#"{"id":1,"colour":"red"}"#,
    ];
    let first = [r#"{"id":1,"mail":"a"}"#, r#"{"id":2,"MAIL":"b","total":null}"#];
    let last =
        [r#"{"id":1,"at":"2026-01-01T08:00:00.5+08:00","bits":"0101"}"#, r#"{"id":2,"mail":"b"}"#];
    case.cluster.publish_bytes(case.name, &[&first[..], &refused, &last].concat());
    case.save(&json!({
        "name": case.name,
        "source": {"type": "rocketmq", "config": {"topic": case.name, "start": "earliest"}},
        "targets": [{"name": "out", "type": "mysql", "connection": "db", "config": config}],
    }));
    let rows = "1\ta\t7.00\t2026-01-01 00:00:00.5\t5\n2\tb\tNULL\tNULL\tNULL\n";
    let query = "SELECT id, mail, total, at, bits + 0 FROM t ORDER BY id";
    case.cluster.wait(case.name, rows, || case.sql(query) == rows);
    case.cluster.wait(case.name, "the dead letters", || {
        case.dead().as_array().unwrap().len() == refused.len()
    });
}

pub(super) fn a_session_ends_without_a_warning(case: &Case<'_>) {
    case.sql(&format!(
        "CREATE TABLE t (id int); CREATE USER brief IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON * TO brief"
    ));
    let auth = json!({"type": "basic", "username": "brief", "password": PASSWORD});
    case.cluster.apply(&json!({"connections": [{"name": "brief", "auth": auth}]}).to_string());
    case.save(&json!({
        "name": case.name,
        "source": {"type": "rocketmq", "config": {"topic": case.name}},
        "targets": [{"name": "out", "type": "mysql", "connection": "brief", "config": {"url": case.url(""), "table": "t"}}],
    }));
    case.cluster.ok(&format!("flow test --connections {}", case.name), "");
    let sessions = "SELECT 1 FROM information_schema.PROCESSLIST WHERE USER = 'brief'";
    wait("the end of the session", || case.sql(sessions).is_empty());
    assert!(!case.database.log().contains("'brief'"), "{}", case.database.log());
}
