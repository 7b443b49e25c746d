//! Users and policies, and the permissions that handlers check themselves.

use integration_tests::cluster::wait_until;
use serde_json::{Value, json};

use super::site::{Http, Site, column};

/// Creates a user whose password is its name, and returns a client once the proxy knows the user.
fn create(site: &Site, name: &str, policies: Value) -> Http {
    site.http
        .put(&format!("users/{name}?create=true"), json!({"password": name, "policies": policies}));
    let http = site.http.as_user(name, name);
    wait_until("the proxy to know the user", || http.try_get("timers"));
    http
}

#[test]
fn a_wrong_user_and_a_dry_run_create_nothing() {
    let site = Site::start_with_users(&["a"]);
    let http = &site.http;
    for (body, part) in [
        (json!({}), "needs a `password`"),
        (json!({"password": "x"}), "3 to 1024"),
        (
            json!({"password": "secret", "policies": [{"resource": "orders", "actions": ["Pub"]}]}),
            "policies[0]",
        ),
        (
            json!({"password": "secret", "policies": [{"resource": "Topic:*-eu", "actions": ["Pub"]}]}),
            "matches nothing",
        ),
        (json!({"password": "secret", "admin": true}), "admin"),
    ] {
        http.refused("PUT", "users/ann", body, 400, part);
    }
    assert_eq!(
        http.put("users/ann?dryRun=true", json!({"password": "secret"}))["after"]["enabled"],
        true
    );
    http.refused("GET", "users/ann", Value::Null, 404, "does not exist");
}

#[test]
fn a_user_is_saved_with_its_policies_and_each_decision_names_its_entry() {
    let site = Site::start_with_users(&["a", "b"]);
    let http = &site.http;
    let wide = json!({"resource": "Topic:shop*", "actions": ["Pub", "Sub"]});
    let denial = json!({"resource": "Topic:shop-secret", "actions": ["Sub"], "allow": false});
    let office = json!({"resource": "Group:*", "actions": ["Sub"], "sourceIps": ["10.0.0.0/8"], "default": true});
    create(&site, "ann", json!([wide, denial, office]));
    http.refused(
        "PUT",
        "users/ann?create=true",
        json!({"password": "other"}),
        409,
        "already exists",
    );

    let decide = |resource: &str, action: &str, ip: &str| {
        let it = http.post(
            "users/ann/check",
            json!({"resource": resource, "action": action, "sourceIp": ip}),
        );
        json!([it["allowed"], it["reason"], it["entry"]["resource"]])
    };
    assert_eq!(
        decide("Topic:shop-secret", "Pub", "10.0.0.1"),
        json!([true, "entry", "Topic:shop*"])
    );
    assert_eq!(
        decide("Topic:shop-secret", "Sub", "10.0.0.1"),
        json!([false, "entry", "Topic:shop-secret"])
    );
    assert_eq!(decide("Group:g", "Sub", "10.0.0.1"), json!([true, "entry", "Group:*"]));
    assert_eq!(decide("Group:g", "Sub", "192.0.2.1"), json!([false, "noEntry", null]));
    http.refused(
        "POST",
        "users/ann/check",
        json!({"resource": "Topic:*", "action": "Pub"}),
        400,
        "one resource",
    );

    assert_eq!(
        site.cli_column("user check ann Group:g Sub --source-ip 10.0.0.1", "resource"),
        json!(["Group:*"])
    );
    site.cli(&["user", "revoke", "ann", "Topic:shop-secret"]);
    assert_eq!(
        decide("Topic:shop-secret", "Sub", "10.0.0.1"),
        json!([true, "entry", "Topic:shop*"])
    );
    for (admin, reason) in [("true", "superUser"), ("false", "noEntry")] {
        site.cli(&["user", "update", "ann", "--admin", admin]);
        assert_eq!(site.cli_column("user check ann Topic:other Pub", "reason"), json!([reason]));
    }

    http.put("users/ann/policies", json!({"policies": [denial]}));
    http.put("users/ann", json!({"enabled": false}));
    let user = http.get("users/ann");
    assert_eq!(
        (user["policies"].as_array().unwrap().len(), &user["differing"]),
        (1, &json!([])),
        "{user}"
    );
    assert!(!user.to_string().contains("password"));
    assert_eq!(decide("Topic:shop", "Pub", "10.0.0.1"), json!([false, "disabled", null]));
    assert_eq!(column(&http.get("users"), "enabled"), json!([true, false]));
    for query in ["?dryRun=true", ""] {
        assert_eq!(
            http.ok("DELETE", &format!("users/ann{query}"), Value::Null)["before"]["name"],
            "ann"
        );
    }
    assert_eq!(column(&http.get("users"), "name"), json!(["admin"]));
}

#[test]
fn a_permission_that_mqadmin_removes_at_one_broker_is_gone_in_the_cluster() {
    let site = Site::start_with_users(&["a", "b"]);
    create(&site, "ann", json!([{"resource": "Topic:shop", "actions": ["Pub"]}]));
    site.cli(&[
        "tools",
        "admin",
        "deleteAcl",
        "-b",
        &site.brokers[1].1.to_string(),
        "-s",
        "User:ann",
    ]);
    site.http.put("users/ann", json!({"password": "changed"}));
    let user = site.http.get("users/ann");
    assert_eq!((&user["policies"], &user["differing"]), (&json!([]), &json!([])), "{user}");
}

#[test]
fn the_credentials_of_the_proxy_give_a_caller_no_further_rights() {
    let site = Site::start_with_users(&["a"]);
    let operator =
        create(&site, "operator", json!([{"resource": "Cluster:*", "actions": ["All"]}]));
    operator.put("users/bob", json!({"password": "bob"}));
    for (method, path, body) in [
        ("PUT", "users/bob", json!({"superUser": true})),
        ("PUT", "users/admin", json!({"password": "taken over"})),
        ("PUT", "users/admin", json!({"superUser": false})),
        ("DELETE", "users/admin", Value::Null),
        ("PUT", "brokers/a/settings/auth.mode", json!({"value": "permissive"})),
    ] {
        operator.refused(method, path, body, 403, "Super");
    }
    let settings = operator.get("brokers/a/settings?limit=1000").to_string();
    assert!(!settings.contains("secretKey") && !settings.contains("password"));

    for (topic, kind) in [("mine", "delay"), ("theirs", "delay")] {
        site.create_topic(topic, kind);
        site.http.publish(topic, "delay=1h", b"later");
        site.http.publish(topic, "delay=0s", b"now");
    }
    let policies = json!([{"resource": "Topic:mine", "actions": ["All"]}, {"resource": "Group:g", "actions": ["Sub"]}]);
    let user = create(&site, "limited", policies);
    wait_until("only the user's timer", || column(&user.get("timers"), "topic") == json!(["mine"]));
    for (method, path) in [
        ("GET", "timers?topic=theirs"),
        ("POST", "timers/cancel?topic=theirs&key=k"),
        ("POST", "topics/theirs/publish"),
        ("POST", "groups/g/receive?topic=theirs"),
        ("POST", "groups/other/receive?topic=mine"),
    ] {
        user.refused(method, path, Value::Null, 403, "no permission");
    }
    let receipts = [(&user, "mine"), (&site.http, "theirs")].map(|(http, topic)| {
        wait_until("a message", || {
            let answer =
                http.post(&format!("groups/g/receive?topic={topic}&waitMs=500"), Value::Null);
            answer["messages"][0]["receipt"].as_str().map(str::to_owned)
        })
    });
    let results = user.post("groups/g/ack", json!({"receipts": receipts}))["results"].clone();
    assert_eq!((&results[0]["ok"], &results[1]["code"]), (&json!(true), &json!("forbidden")));
}
