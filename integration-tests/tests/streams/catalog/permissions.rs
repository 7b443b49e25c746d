//! A user sees only the topics, buses and consumers that the policies allow.

use integration_tests::shell::{self, Shell};
use serde_json::{Value, json};

use super::support::{Api, becomes, lines};

#[test]
fn a_user_sees_only_permitted_channels_and_consumers() {
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let (_server, anonymous) =
        shell::start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let boss = Api::new(anonymous.signed_in("boss", "open-sesame"));
    let ada = Api::new(Shell { user: Some(("ada", "her-own-secret")), ..anonymous });
    boss.shell.ok("user create ada", "her-own-secret\n");
    for policy in [
        "Topic:orders --actions Pub,Sub",
        "Topic:hidden-topic --actions Pub",
        "Group:audit --actions Sub",
    ] {
        boss.shell.ok(&format!("user allow ada {policy}"), "");
    }
    boss.shell.publish("orders --tag paid", ["{}"]);
    boss.shell.publish("hidden-topic --tag hidden-tag", [r#"{"hidden-field":1}"#]);
    boss.shell.ok("event bus create hidden-bus", "");
    boss.put_event("hidden-bus", "/hidden-source", "hidden.type", &json!({}));
    boss.receive("audit", "orders", "paid");
    boss.receive("hidden-group", "orders", "paid");
    becomes(200, || ada.call("POST", "/v1/topics/orders/publish?tag=paid", &json!({})).0);
    becomes(3, || boss.summary().len());
    becomes(["topic:orders/paid 2 from user ada, user boss to group audit"], || ada.summary());
    assert_eq!(ada.show("topic:orders", "paid")["consumerCount"], 2);
    assert_eq!(lines(&ada.get("/v1/catalog/channels")["items"], &["channel"]), ["topic:orders"]);
    assert_eq!(ada.get("/v1/catalog/search?q=hidden")["total"], 0);
    for path in [
        "/v1/catalog/type?channel=topic:hidden-topic&type=hidden-tag",
        "/v1/catalog/type?channel=topic:hidden-bus&type=hidden.type",
        "/v1/catalog/type?channel=topic:absent&type=absent",
        "/v1/catalog/types?channel=bus:hidden-bus",
        "/v1/catalog/samples?channel=topic:hidden-topic&type=hidden-tag",
        "/v1/catalog/inferred-schema?channel=bus:hidden-bus&type=hidden.type",
    ] {
        assert_eq!(ada.call("GET", path, &Value::Null).0, 403, "{path}");
    }
    assert_eq!(Api::new(anonymous).call("GET", "/v1/catalog/types", &Value::Null).0, 401);
    declarations_need_their_own_permissions(&boss, &ada);
    lineage_names_nothing_hidden(&boss, &ada);
    a_mirror_needs_its_own_permission(&boss, &ada);
}

fn declarations_need_their_own_permissions(boss: &Api, ada: &Api) {
    boss.shell.apply(
        "services: [{name: audit, groups: [audit], sources: ['/*'], sends: [{channel: 'bus:hidden-bus'}]}]\n\
         types: [{channel: 'topic:hidden-topic', type: hidden-tag}]\n\
         channels: [{channel: 'bus:hidden-bus'}]",
    );
    for path in ["declarations", "services", "search?q=i"] {
        let [all, shown] = [boss, ada].map(|it| it.get(&format!("/v1/catalog/{path}")).to_string());
        assert!(
            all.contains("hidden") && !shown.contains("hidden") && shown.contains("audit"),
            "{path}: {shown}"
        );
    }
    let paid = json!({"channel": "topic:orders", "type": "paid"});
    assert_eq!(ada.call("PUT", "/v1/catalog/types", &paid).0, 403);
    boss.shell.ok("user allow ada Topic:orders --actions Pub,Sub,Update", "");
    becomes(200, || ada.call("PUT", "/v1/catalog/types", &paid).0);
    for (method, path, body) in [
        ("PUT", "services", json!({"name": "audit"})),
        ("PUT", "channels", json!({"channel": "bus:hidden-bus"})),
        ("POST", "sampling", json!({"channel": "topic:hidden-topic"})),
        (
            "POST",
            "validation",
            json!({"channel": "bus:hidden-bus", "type": "hidden.type", "data": "1"}),
        ),
        ("DELETE", "types?channel=topic:hidden-topic&type=hidden-tag", Value::Null),
        ("DELETE", "channels?channel=bus:hidden-bus", Value::Null),
    ] {
        assert_eq!(ada.call(method, &format!("/v1/catalog/{path}"), &body).0, 403, "{path}");
    }
}

fn lineage_names_nothing_hidden(boss: &Api, ada: &Api) {
    let rule = |to: &str| json!({"targets": [{"name": "t", "type": "bus", "config": {"bus": to}}]});
    boss.shell.ok("event bus create own", "");
    assert_eq!(boss.call("PUT", "/v1/buses/hidden-bus/rules/hidden-rule", &rule("own")).0, 200);
    boss.shell.apply("types: [{channel: 'topic:orders', type: paid, state: deprecated}]");
    for policy in [
        "Bus:own --actions Sub",
        "Bus:hidden-bus --actions Pub",
        "Rule:own/* --actions Get,Create,Update",
    ] {
        boss.shell.ok(&format!("user allow ada {policy}"), "");
    }
    let save = || ada.call("PUT", "/v1/buses/own/rules/mine?dryRun=true", &rule("hidden-bus"));
    becomes(200, || save().0);
    let warnings = save().1["warnings"].to_string();
    assert!(warnings.contains("closes a loop") && !warnings.contains("hidden"), "{warnings}");
    assert_eq!(ada.call("PUT", "/v1/buses/own/rules/mine", &rule("hidden-bus")).0, 200);
    let impact = json!({"channel": "topic:orders", "type": "paid", "schema": {}});
    for (method, path, body) in [
        ("GET", "catalog/findings", &Value::Null),
        ("GET", "catalog/loops", &Value::Null),
        ("GET", "graph?focus=topic:orders&depth=8", &Value::Null),
        ("GET", "graph?focus=bus:own", &Value::Null),
        ("POST", "catalog/impact", &impact),
    ] {
        let [all, shown] = [boss, ada].map(|it| it.call(method, &format!("/v1/{path}"), body));
        assert!(all.1.to_string().contains("hidden"), "{path}: {all:?}");
        assert!(shown.0 == 200 && !shown.1.to_string().contains("hidden"), "{path}: {shown:?}");
    }
    assert_eq!(ada.call("GET", "/v1/graph?focus=group:hidden-group", &Value::Null).0, 404);
}

fn a_mirror_needs_its_own_permission(boss: &Api, ada: &Api) {
    let (_other, other) = shell::start(&[]);
    let mirror = json!({"name": "out", "from": {"site": "here"}, "to": {"site": "far", "nameserver": other.nameserver}, "topics": ["orders", "hidden-topic"]});
    boss.shell.apply(&json!({ "mirrors": [mirror] }).to_string());
    let graph = |api: &Api, focus: &str| api.get(&format!("/v1/graph?focus={focus}")).to_string();
    assert!(
        graph(boss, "topic:orders").contains("site:far")
            && graph(boss, "mirror:out").contains("hidden")
    );
    assert!(
        !graph(ada, "topic:orders").contains("mirror") && graph(ada, "site:far").contains("noSuch")
    );
    boss.shell.ok("user allow ada Mirror:out --actions Get", "");
    becomes(true, || graph(ada, "mirror:out").contains("site:far"));
    assert!(!graph(ada, "mirror:out").contains("hidden"));
}
