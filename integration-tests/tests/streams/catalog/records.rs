//! Stored records that the API would not write: unreadable ones, and a bus that is full of schemas.

use std::net::SocketAddr;

use integration_tests::ask;
use integration_tests::shell::printed;
use integration_tests::wire::{Wire, success};
use protocol::header::send::Send;
use protocol::name::EVENT_RULES_TOPIC;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::support::{becomes, lines, start};

/// Adds records to the configuration of the event bridge.
pub(super) fn store(broker: SocketAddr, records: &[(String, Value)]) {
    let mut wire = Wire::connect(broker).unwrap();
    for some in records.chunks(250) {
        for (key, value) in some {
            let properties = format!("KEYS\u{1}{key}\u{2}");
            let header = Send {
                properties: Some(&properties),
                ..Send::plain("tests", EVENT_RULES_TOPIC, 0)
            };
            let body = json!({"key": key, "value": value}).to_string();
            wire.push(ask::send(RequestCode::SendMessageV2, &header, body.into_bytes()));
        }
        wire.flush().unwrap();
        for _ in some {
            success(RequestCode::SendMessageV2.to_wire(), wire.receive().unwrap()).unwrap();
        }
    }
}

#[test]
fn an_unreadable_record_is_reported_and_kept_until_it_is_deleted() {
    let (server, api) = start();
    api.shell.apply("types: [{channel: 'topic:orders', type: paid}]");
    let newer = |definition: Value| json!({"revision": 3, "definition": definition.to_string()});
    let records = [
        ("team/sales", newer(json!({"name": "sales", "pager": 1}))),
        (
            "type/topic%3Aorders%2Fa%2Fb",
            newer(json!({"channel": "topic:orders", "type": "a/b", "state": "gone"})),
        ),
        ("schema/topic%3Aorders%2Fpaid", json!({"versions": 1})),
    ];
    store(server.0.broker, &records.map(|(key, value)| (format!("catalog/{key}"), value)));
    let unreadable = |path: &str| {
        lines(&api.get(&format!("/v1/catalog/{path}"))["unreadable"], &["kind", "name"])
    };
    for path in ["declarations", "types", "channels", "services", "teams"] {
        becomes(["team sales", "type topic:orders/a/b", "schema topic:orders/paid"], || {
            unreadable(path)
        });
    }
    let warning = "the stored team `sales` cannot be read (unknown field `pager`";
    for command in ["event catalog list", "event catalog declarations", "export"] {
        let output = api.shell.run(command, "");
        assert!(
            output.status.success() && printed(&output).contains(warning),
            "{}",
            printed(&output)
        );
    }
    api.shell.fails(
        "event catalog check --owner finance",
        "",
        &["unreadableDeclaration", "3 findings"],
    );

    api.shell.fails("apply -f -", "teams: [{name: sales}]", &[warning]);
    let with_schema = "types: [{channel: 'topic:orders', type: paid, schema: {}}]";
    api.shell.fails(
        "apply -f -",
        with_schema,
        &["the stored schema `topic:orders/paid` cannot be read"],
    );

    let delete = |query: &str| {
        api.call("DELETE", &format!("/v1/catalog/teams?name=sales{query}"), &Value::Null).0
    };
    assert_eq!(["&dryRun=true", "", ""].map(delete), [200, 204, 404]);
    api.shell.ok("apply -f - --prune --yes", "types: []");
    assert_eq!(unreadable("declarations"), [""; 0]);
    api.shell.apply(with_schema);
}

#[test]
fn a_manifest_with_more_schemas_than_a_bus_has_room_for_changes_nothing() {
    let (server, api) = start();
    let record = |n: usize| {
        let versions = json!([{"version": 1, "id": "0", "schema": true}]);
        (
            format!("schema/shop/t{n}"),
            json!({"bus": "shop", "type": format!("t{n}"), "versions": versions}),
        )
    };
    store(server.0.broker, &Vec::from_iter((1..2000).map(record)));
    becomes(200, || api.call("GET", "/v1/buses/shop/schemas/t1999", &Value::Null).0);
    let declared = |name: &str| json!({"channel": "bus:shop", "type": name, "schema": {}});
    let listed = |name: &str| json!({"bus": "shop", "type": name, "schema": {}});
    for mut manifest in [
        json!({"types": [declared("a"), declared("b")]}),
        json!({"types": [declared("a")], "schemas": [listed("b")]}),
        json!({"schemas": [listed("a"), listed("b")]}),
    ] {
        manifest["buses"] = json!([{"name": "new"}]);
        let (status, answer) = api.call("POST", "/v1/apply", &manifest);
        assert!(status == 400 && answer.to_string().contains("limit of 2000 schemas"), "{answer}");
        assert_eq!(api.call("GET", "/v1/buses/new", &Value::Null).0, 404);
    }
    assert_eq!(api.call("PUT", "/v1/catalog/types", &declared("a")).0, 200);
    let plan = |name: &str| api.call("PUT", "/v1/catalog/types?dryRun=true", &declared(name)).0;
    assert_eq!(["a", "b"].map(plan), [200, 400]);
}
