//! Mirrors copy the registry with its ids.

use integration_tests::cluster::wait_until;
use protocol::record::sys_flag::COMPRESSED;
use serde_json::{Value, json};

use super::{
    Site, assert_readable, compressed, framed, import, ok, register, register_referrer, save,
    subject,
};
use crate::mirrors::harness::Outgoing;

fn orders() -> Value {
    json!({"topics": ["orders"]})
}

#[track_caller]
fn wait_for_copy(from: &Site, to: &Site, name: &str) {
    let expected = subject(from, name);
    wait_until(&format!("{expected} at {}", to.name), || subject(to, name) == expected);
}

fn wait_for_problem(site: &Site, text: &str) {
    site.wait_for_status("m", |it| it["problems"].to_string().contains(text));
}

#[test]
fn every_copied_message_is_readable_after_the_source_is_lost() {
    let mut a = Site::ours("a");
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    b.mirror("m", a.remote(), b.local(), orders());
    import(&a, "orders-value", 7, "old");
    register(&a, "orders-value", "new");
    ok(&a, "DELETE subjects/orders-value?version=1", &Value::Null);
    ok(&a, "PUT schema-registry/config", &json!({"compatibility": "NONE"}));
    register(&a, "payments-value", "secret");
    register(&a, "base", "inner");
    save(&a, "base", &json!({"enforce": "reject"}));
    wait_for_copy(&a, &b, "orders-value");
    let delayed = Outgoing::new(framed(register(&a, "shop.Later", "later"))).with("DELAY", 18);
    a.send_message("orders", 0, &delayed);
    wait_for_copy(&a, &b, "shop.Later");
    a.send("orders", 0, framed(7));
    let body = compressed(&framed(register_referrer(&a, "shop.Paid")));
    a.send_message("orders", 0, &Outgoing { sys_flag: COMPRESSED, ..Outgoing::new(body) });
    b.wait_for("orders", 2);
    save(&a, "orders-value", &json!({"enforce": "reject"}));
    wait_for_copy(&a, &b, "orders-value");
    a.kill();
    b.ok("mirror failover m --yes", "");

    assert_readable(&b, "orders", "old");
    assert_readable(&b, "orders", "order.inner");
    ok(&b, "GET schema-registry/schemas/ids/7?subject=orders-value", &Value::Null);
    ok(&b, "GET schema-registry/subjects/base/versions/1", &Value::Null);
    assert_eq!(subject(&b, "base")["enforce"], "off");
    assert!(["payments-value", "__GLOBAL"].iter().all(|it| subject(&b, it)["error"].is_string()));
}

#[test]
fn a_ring_with_a_way_back_stores_each_change_once() {
    let sites = ["a", "b", "c"].map(Site::ours);
    let [a, b, c] = &sites;
    for (from, to) in [(a, b), (b, c), (c, a), (b, a)] {
        to.mirror(&from.name, from.remote(), to.local(), orders());
    }
    let ends = || sites.each_ref().map(|it| it.end("EVENTBRIDGE_RULES", 0));
    let name = "orders-value";
    let before = ends();
    let spread = |from| sites.iter().for_each(|to| wait_for_copy(from, to, name));
    for site in &sites {
        register(site, name, &site.name);
        spread(site);
    }
    ok(b, "DELETE subjects/orders-value?version=1", &Value::Null);
    spread(b);
    save(a, name, &json!({"enforce": "reject"}));
    spread(a);
    // Three schemas, and five states of the subject.
    assert_eq!(ends(), before.map(|it| it + 8));

    ok(a, "DELETE subjects/orders-value", &Value::Null);
    ok(a, "DELETE subjects/orders-value?permanent=true", &Value::Null);
    wait_until("the deletion", || subject(c, name)["versions"][2]["deleted"] == true);
    assert!(subject(a, name)["error"].is_string());
}

#[test]
fn a_message_waits_while_its_id_or_its_reference_has_another_meaning_at_the_target() {
    let a = Site::ours("a");
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    import(&a, "orders-value", 7, "paid");
    import(&b, "payments-value", 7, "refunded");
    register(&a, "base", "ours");
    register(&b, "base", "theirs");
    for body in
        [b"{}".to_vec(), framed(7), framed(register_referrer(&a, "shop.Paid")), b"{}".to_vec()]
    {
        a.send("orders", 0, body);
    }
    b.mirror("m", a.remote(), b.local(), orders());
    wait_for_problem(&b, "`orders`: the id 7 belongs to a different schema");
    assert_eq!(b.end("orders", 0), 1);
    ok(&b, "DELETE subjects/payments-value", &Value::Null);
    ok(&b, "DELETE subjects/payments-value?permanent=true", &Value::Null);
    wait_for_problem(&b, "`base`, which is a different schema at the target; remove");
    assert_eq!(b.end("orders", 0), 2);
    assert_readable(&b, "orders", "paid");
    b.ok("mirror skip-gap m --yes", "");
    assert_eq!(b.wait_for("orders", 3)[0][2].text(), "{}");
}

#[test]
fn a_mirror_at_the_source_renames_subjects_and_passes_an_enforcing_proxy() {
    let a = Site::ours("a");
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    a.send("orders", 0, framed(register(&a, "orders-value", "total")));
    a.send("orders", 0, "{}");
    save(&a, "orders-value", &json!({"enforce": "reject"}));
    a.mirror("m", a.local(), json!({"site": "b", "proxy": b.proxy(), "namespace": "eu"}), orders());
    b.wait_for("eu%orders", 2);
    assert_eq!(subject(&b, "eu%25orders-value")["enforce"], "reject");
    assert_readable(&b, "eu%orders", "total");
}

#[test]
fn a_mirror_that_may_not_read_the_registry_says_so() {
    let a = Site::ours_with_acl("a", &[]);
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    a.apply(json!({"buses": [{"name": "shop"}]}));
    a.send("orders", 0, framed(7));
    a.ok("user create reader", "open-sesame");
    a.ok("user allow reader Cluster:DefaultCluster --actions List,Get", "");
    a.ok("user allow reader Topic:orders Group:* --actions Sub,Get", "");
    let mut connection = a.connection();
    connection["auth"]["accessKey"] = json!("reader");
    b.apply(json!({"connections": [connection]}));
    b.mirror("m", a.remote(), b.local(), orders());
    wait_for_problem(&b, "schemas are neither copied nor compared");
    b.wait_for("orders", 1);
    a.ok("user allow reader Topic:EVENTBRIDGE* --actions Sub,Get", "");
    b.wait_for_status("m", |it| !it["problems"].to_string().contains("schemas"));
}
