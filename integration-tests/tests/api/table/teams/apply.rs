//! `/v1/apply` gives the member of a team the rights of the single routes, and no others.

use integration_tests::cluster::wait_until;
use integration_tests::shell::printed;
use serde_json::{Value, json};

use super::cluster::{FOREIGN, OWN, READER, SECRET, Teams, secured};
use crate::client::Api;

const PLAN: &str = "/v1/apply?dryRun=true";

/// Each item has the list of a manifest, an entry, and the path that saves the same entry. `@` stands for the team.
fn entries(team: &str) -> Vec<(&'static str, Value, String)> {
    let rule = |target: Value| json!({"bus": "adverts-bus", "name": "new", "targets": [target]});
    let to = |topic| json!({"name": "t", "type": "rocketmq", "config": {"topic": topic}});
    let flow = |name, topic| {
        json!({"name": name, "source": {"type": "rocketmq", "config": {"topic": topic}},
            "targets": [to("adverts-out")]})
    };
    let of_rule = "buses/adverts-bus/rules/new";
    let url = "http://127.0.0.1:1/";
    #[rustfmt::skip]
    let all = [
        ("buses", json!({"name": "@-new"}), "buses/@-new"),
        ("buses", json!({"name": "adverts-new", "topic": "@-out"}), "buses/adverts-new"),
        ("buses", json!({"name": "adverts-new", "topic": "@-a.b"}), "buses/adverts-new"),
        ("connections", json!({"name": "@-new", "auth": {"type": "none"}}), "connections/@-new"),
        ("destinations", json!({"name": "@-new", "url": url}), "destinations/@-new"),
        ("destinations", json!({"name": "adverts-new", "url": url, "connection": "@-connection"}), "destinations/adverts-new"),
        ("subjects", json!({"name": "@-later-value", "format": "avro", "schema": "\"int\""}), "subjects/@-later-value"),
        ("schemas", json!({"bus": "@-bus", "type": "new", "schema": {}}), "buses/@-bus/schemas/new"),
        ("rules", json!({"bus": "@-bus", "name": "new"}), "buses/@-bus/rules/new"),
        ("rules", rule(to("@-out")), of_rule),
        ("rules", rule(json!({"name": "t", "type": "http", "connection": "@-connection", "config": {"url": url}})), of_rule),
        ("webhooks", json!({"bus": "@-bus", "name": "new", "verify": {"type": "github", "secret": "open-sesame"}}), "buses/@-bus/webhooks/new"),
        ("archives", json!({"name": "new", "bus": "@-bus"}), "archives/new"),
        ("flows", flow("@-new", "adverts-orders"), "flows/@-new"),
        ("flows", flow("adverts-new", "@-orders"), "flows/adverts-new"),
        ("channels", json!({"channel": "topic:@-orders"}), "catalog/channels"),
        ("types", json!({"channel": "bus:@-bus", "type": "new"}), "catalog/types"),
    ];
    let named = |(list, entry, path): (&'static str, Value, &str)| {
        let entry = serde_json::from_str(&entry.to_string().replace('@', team)).unwrap();
        (list, entry, format!("/v1/{}?dryRun=true", path.replace('@', team)))
    };
    all.into_iter().map(named).collect()
}

#[test]
fn an_entry_needs_the_permission_of_its_own_route() {
    let teams = Teams::start();
    let api = Api::new(teams.root.proxy);
    for (user, team, status) in [(OWN, OWN, 200), (OWN, FOREIGN, 403), (READER, OWN, 403)] {
        let api = api.as_user(user, SECRET);
        for (list, entry, path) in entries(team) {
            let own = api.send("PUT", &path, &entry);
            let applied = api.send("POST", PLAN, &json!({list: [entry]}));
            let said = format!("{user} {entry}: {} {}", own.text(), applied.text());
            assert_eq!([own.status, applied.status], [status; 2], "{said}");
        }
    }

    let member = api.as_user(OWN, SECRET);
    let stdout = json!([{"name": "t", "type": "stdout"}]);
    for manifest in [
        json!({"rules": [{"bus": "adverts-bus", "name": "new", "targets": stdout}]}),
        json!({"mirrors": [{"name": "adverts-new"}]}),
        json!({"teams": [{"name": "adverts-new"}]}),
        json!({"services": [{"name": "adverts-service", "description": "Changed"}]}),
    ] {
        member.send("POST", PLAN, &manifest).error(403, "superUserRequired");
    }

    // Equal entries are skipped only if the user may read them, and one refusal stops all entries.
    let bus = |name: &str| json!({"name": name});
    let reader = api.as_user(READER, SECRET);
    let same = reader.send("POST", "/v1/apply", &json!({"buses": [bus("adverts-bus")]})).ok();
    assert_eq!(same["changes"][0]["change"], "none");
    let both = json!({"buses": [bus("adverts-new"), bus("payroll-bus")]});
    member.send("POST", "/v1/apply", &both).error(403, "forbidden");
    assert_eq!(member.get("/v1/buses/adverts-new").status, 404);
}

#[test]
fn a_team_applies_and_prunes_only_its_own_definitions() {
    let Teams { root, member, .. } = &Teams::start();
    let file = "
buses: [{name: adverts-new}]
connections: [{name: adverts-crm, auth: {type: bearer, token: open-sesame}}]
rules: [{bus: adverts-new, name: all}]
schemas: []
archives: []
flows: []";
    let before = root.ok("export", "");
    let plan = member.ok("apply -f - --prune --dry-run", file);
    assert!(plan.contains("create 3, update 0 and delete 6"), "{plan}");
    assert_eq!(root.ok("export", ""), before);

    let reader = Api::new(root.proxy).as_user(READER, SECRET);
    reader.send("POST", "/v1/apply?prune=true", &json!({"rules": []})).error(403, "forbidden");

    let applied = member.run("apply -f - --prune --yes", file);
    let said = printed(&applied);
    assert!(applied.status.success() && !said.contains(FOREIGN), "{said}");
    let after = root.json("export");
    for (list, expected) in [
        ("buses", "adverts-new payroll-bus"),
        ("rules", "all payroll-rule"),
        ("archives", "payroll-archive"),
        ("flows", "payroll-flow"),
    ] {
        let names = after[list].as_array().unwrap().iter().filter_map(|it| it["name"].as_str());
        assert_eq!(Vec::from_iter(names).join(" "), expected);
    }
    root.ok("connector connection show payroll-connection", "");
    root.ok("schema show payroll.paid --bus payroll-bus", "");
}

#[test]
fn a_plan_reveals_neither_a_secret_nor_a_definition_that_its_user_may_not_read() {
    let (_server, root) = secured();
    wait_until("the event bridge", || root.run("event bus list", "").status.success());
    root.apply(
        "connections: [{name: crm, auth: {type: bearer, token: open-sesame}}]
destinations: [{name: hook, url: 'http://127.0.0.1:1/stored'}]",
    );
    root.ok("user create ada", SECRET);
    root.ok("user allow ada Destination:hook --actions Update", "");
    root.ok("user allow ada Connection:crm --actions Get,Update", "");

    let ada = Api::new(root.proxy).as_user("ada", SECRET);
    let guess = |token: &str, path: &str| {
        let manifest = json!({"connections": [{"name": "crm", "auth": {"type": "bearer", "token": token}}],
            "destinations": [{"name": "hook", "url": format!("http://127.0.0.1:1/{path}")}]});
        ada.send("POST", PLAN, &manifest)
    };
    wait_until("the permissions", || guess("wrong", "other").status == 200);

    let updated = |kind, name| json!({"kind": kind, "name": name, "change": "update"});
    let concealed = json!([updated("connection", "crm"), updated("destination", "hook")]);
    assert_eq!(guess("wrong", "other").ok()["changes"], concealed);
    assert_eq!(guess("open-sesame", "stored").ok()["changes"], concealed);
    assert_eq!(guess("********", "stored").ok()["changes"][0]["change"], "none");
}
