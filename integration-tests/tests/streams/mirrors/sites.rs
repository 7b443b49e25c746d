//! Access to the clusters of a mirror, and the topics and queues that it creates at the target.

use std::time::Duration;

use integration_tests::{ask, cluster};
use protocol::body::TopicConfig;
use protocol::header::topic::{CreateTopic, GetTopicConfig, IS_COPY};
use protocol::json;
use serde_json::{Value, json};

use crate::mirrors::harness::{Authority, Outgoing, Site, texts};

#[test]
fn target_topics_get_the_queues_and_attributes_of_the_source_and_grow_with_it() {
    let source = Site::separate("a", 2, 0, &[]);
    let target = Site::separate("b", 3, 1, &[]);
    source.create_topic_with("orders", 2, "+message.type=FIFO,+reserve.time=5");
    source.create_topic("secret", 1);
    source.ok("topic create prices --queues 2 --attribute cleanup.policy=COMPACTION", "");
    source.ok("topic create stock --static --queues 2", "");
    source.create_topic("%DLQ%shop", 1);
    (0..4).for_each(|queue| source.send("orders", queue, queue.to_string()));
    source.send_message("prices", 0, &Outgoing::new("3").with("KEYS", "tea"));
    source.ok("pub stock before", "");
    target.mirror(
        "m",
        source.remote(),
        target.local(),
        json!({"topics": ["*"], "excludeTopics": ["secret"]}),
    );

    assert_eq!(texts(&target.wait_for("orders", 4)), [["0"], ["1"], ["2"], ["3"]]);
    assert_eq!(config(&target, "orders").attributes, config(&source, "orders").attributes);
    assert_eq!(texts(&target.wait_for("prices", 1)), source.texts("prices"));
    assert_eq!(config(&target, "prices").write_queue_nums, 2);
    target.wait_for("stock", 1);
    target.wait_for_status("m", |status| {
        topics(status) == ["%DLQ%shop", "orders", "prices", "stock"]
    });

    let before = target.queues("orders");
    source.create_topic("orders", 3);
    (0..6).for_each(|queue| source.send("orders", queue, format!("later {queue}")));
    source.ok("topic move stock --from-broker broker-a --to-broker broker-b", "");
    (0..4).for_each(|number| drop(source.ok(&format!("pub stock after{number}"), "")));
    target.ok("topic delete prices --yes", "");
    discover_now(&target);
    let copies = texts(&target.wait_for("orders", 10));
    let queues = target.queues("orders");
    // The second broker's queues have new numbers at the source, and keep their target queues.
    for (old, now) in [(0, 0), (1, 1), (2, 3), (3, 4)] {
        let index = queues.iter().position(|queue| *queue == before[old]).unwrap();
        assert_eq!(copies[index], [old.to_string(), format!("later {now}")]);
    }
    let stock = target.wait_for("stock", 5);
    assert_eq!((queues.len(), stock.len(), stock.concat().len()), (6, 2, 5));
    target.wait("the deleted topic", || (target.queues("prices").len() == 2).then_some(()));
}

#[test]
fn a_target_topic_has_the_retention_of_the_source() {
    let source = Site::ours("a");
    let target = Site::ours("b");
    let limits = "+retention.ms=604800000,+retention.bytes=1000000000";
    source.create_topic_with("limited", 1, &format!("{limits},+max.message.bytes=1000"));
    source.create_topic("stored", 1);
    // RocketMQ stores this attribute without a limit.
    let attributes = Some("+reserve.time=1".to_owned());
    let mut request = ask::request(&CreateTopic { attributes, ..ask::topic("stored", 1) });
    request.fields = request.fields.with(IS_COPY, "true");
    assert_eq!(source.masters()[0].call(request).unwrap().code, 0);

    let topics = ["limited", "stored"];
    topics.iter().for_each(|topic| source.send(topic, 0, "one"));
    target.mirror("m", source.remote(), target.local(), json!({"topics": topics}));

    let copied = topics.map(|topic| {
        target.wait_for(topic, 1);
        json!(config(&target, topic).attributes)
    });
    let limited = json!({"retention.ms": "604800000", "retention.bytes": "1000000000"});
    assert_eq!(copied, [limited, json!({"reserve.time": "1"})]);
}

#[test]
fn our_proxy_gives_access_with_mutual_tls_a_namespace_and_few_permissions() {
    let authority = Authority::new();
    let tls = tls_settings(&authority);
    let mutual = [("tls.server.need.client.auth", "require"), ("tls.server.authClient", "true")];
    let source = Site::ours_with_acl("a", &[&pairs(&tls)[..], &mutual].concat());
    let target = Site::ours("b");
    fill(&source);
    let certificate = authority.pem("client.crt");
    let private_key = authority.pem("client.key");
    target.apply(json!({"connections": [
        reader(&source, "Sub"),
        {"name": "me", "auth": {"type": "certificate", "certificate": certificate, "privateKey": private_key}},
    ]}));
    let mut from = secured(source.remote_at("proxy", source.proxy()), &authority);
    from["certificate"] = json!("me");
    target.mirror("m", from.clone(), in_namespace(target.local(), "west"), literal_names());
    assert_filled(&target, "west%");

    // This user cannot list topics, so a pattern would silently find nothing.
    target.mirror("n", from, target.local(), json!({"topics": ["order*"]}));
    target.wait_for_status("n", |it| {
        it["problems"].to_string().contains("write their names in `topics`")
    });
}

#[test]
fn a_mirror_does_not_connect_to_an_untrusted_forbidden_or_identical_cluster() {
    let authority = Authority::new();
    let other = Authority::new();
    let source = Site::ours_with("a", &pairs(&tls_settings(&authority)));
    let target = Site::ours("b");
    // A proxy that does not listen only on loopback must not connect to loopback.
    let mut closed = Site::separate("c", 1, 0, &[]);
    closed.proxies.push(
        cluster::proxy(
            closed.nameserver,
            &[("httpPort", "0"), ("bindAddress", "0.0.0.0"), ("auth.enabled", "false")],
        )
        .unwrap(),
    );
    let itself = json!({"site": "x", "proxy": target.proxy()});
    let mut without_trust = source.remote();
    without_trust["tls"] = json!(true);
    let by_name =
        json!({"site": "a", "nameserver": format!("localhost:{}", source.nameserver.port())});
    for (site, from, expected) in [
        (&target, secured(source.remote(), &other), "certificate"),
        (&target, without_trust, "not from a trusted authority"),
        (&target, secured(by_name, &authority), "it names 127.0.0.1;"),
        (&closed, source.remote(), "eventTargetNetworks"),
        (&target, itself, "same cluster"),
    ] {
        let mirror = json!({"name": "m", "from": from, "to": site.local(), "topics": ["orders"]});
        site.fails("mirror test -f -", &json!({"mirrors": [mirror]}).to_string(), &[expected]);
    }
}

#[test]
#[ignore = "needs half a minute"]
fn an_idle_mirror_notices_a_silent_link_and_abandons_its_connections() {
    let source = Site::ours("a");
    let target = Site::ours("b");
    let link = source.link(Duration::ZERO);
    source.create_topic("orders", 1);
    source.send("orders", 0, "before");
    let from = source.remote_at("nameserver", link.address);
    target.mirror("m", from, target.local(), json!({"topics": ["orders"]}));
    target.wait_for("orders", 1);
    link.cut();
    source.send("orders", 0, "after");
    // The status merges the problems of a source, so only the stored ones show that the queue's poll has ended.
    let id = target.json("mirror show m")["id"].clone();
    let state = format!("MIRROR_STATE_{}_broker-a", id.as_str().unwrap());
    let is_of_queue = |it: &String| it.contains("cannot read from the source broker");
    target.wait("the poll to fail", || {
        target.texts(&state).concat().iter().any(is_of_queue).then_some(())
    });
    target.wait_for_status("m", |status| status["problems"][0]["kind"] == "source");
    link.heal_for_new_connections();
    assert_eq!(texts(&target.wait_for("orders", 2)), [["before", "after"]]);
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn rocketmq_4_9_is_read_and_written_with_acl_tls_and_a_namespace() {
    let authority = Authority::new();
    // Only the broker gets the settings, so the nameserver has a certificate that it has generated itself.
    let stock = Site::stock_4_9("a", &pairs(&tls_settings(&authority)));
    let mut side = in_namespace(stock.remote(), "east");
    side["tls"] = json!(true);
    side["insecure"] = json!(true);
    both_ways(&stock, side, json!({"topics": ["*"]}));
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn rocketmq_5_5_is_read_and_written_with_acl_tls_and_a_namespace() {
    let authority = Authority::new();
    let tls = tls_settings(&authority);
    let settings = [&pairs(&tls)[..], &[("autoCreateSubscriptionGroup", "false")]].concat();
    let stock = Site::stock_5_5_with_acl("a", &settings);
    both_ways(&stock, secured(stock.remote(), &authority), json!({"topics": ["*"]}));

    // As in a cloud instance, this user may only read, and must read as an existing group.
    let ours = Site::ours("c");
    stock.create_group("east%GID_mirror");
    let mut from = secured(stock.remote(), &authority);
    from["group"] = json!("GID_mirror");
    let mut connection = reader(&stock, "Sub,Get");
    let secret = std::mem::replace(&mut connection["auth"]["secretKey"], json!("mistyped"));
    ours.apply(json!({"connections": [connection]}));
    ours.mirror("m", from, ours.local(), json!({"topics": ["order*"]}));
    ours.wait_for_status("m", |status| status["problems"].to_string().contains("signature"));
    assert_eq!(ours.queues("orders"), []);
    connection["auth"]["secretKey"] = secret;
    ours.apply(json!({"connections": [connection]}));
    assert_filled(&ours, "");
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn rocketmq_is_read_and_written_through_its_proxy() {
    let mut stock = Site::stock_5_5("a", &[]);
    let proxy = stock.add_stock_proxy();
    let mut side = in_namespace(stock.remote_at("proxy", proxy), "east");
    side["tls"] = json!(true);
    side["insecure"] = json!(true);
    // The proxy has no request that creates a topic.
    stock.create_topic_with("east%replies", 2, "+message.type=NORMAL");
    both_ways(&stock, side, literal_names());
}

/// Copies the topics of [`fill`] from a stock cluster, and the topic `replies` into it.
fn both_ways(stock: &Site, side: Value, fields: Value) {
    let ours = Site::ours("b");
    if stock.user.is_some() {
        ours.connect_to(stock);
    }
    fill(stock);
    ours.mirror("in", side.clone(), ours.local(), fields);
    assert_filled(&ours, "");
    assert_eq!(ours.queues("other"), []);
    ours.create_topic_with("replies", 2, "+message.type=NORMAL");
    ours.send_all("replies", 1, ["one", "two"]);
    ours.mirror("out", ours.local(), side, json!({"topics": ["replies"], "groups": []}));
    assert_eq!(texts(&stock.wait_for("east%replies", 2)), [vec![], vec!["one", "two"]]);
    for mirror in ["in", "out"] {
        let is_warning = |problem: &Value| problem["kind"] == "warning";
        ours.wait_for_status(mirror, |status| {
            let is_current = status["isLagCurrent"] == true && status["lagMessages"] == 0;
            is_current && status["problems"].as_array().unwrap().iter().all(is_warning)
        });
        ours.ok(&format!("mirror check {mirror}"), "");
    }
}

/// Stores a message, a retry and a dead letter in the namespace `east`, and creates a topic outside it.
fn fill(site: &Site) {
    site.create_group("east%shop");
    site.create_topic("other", 1);
    site.create_topic("east%orders", 2);
    site.send("east%orders", 1, "order");
    for topic in ["%RETRY%east%shop", "%DLQ%east%shop"] {
        site.create_topic(topic, 1);
        site.send_message(topic, 0, &Outgoing::new("failed").with("RETRY_TOPIC", "east%orders"));
    }
}

fn assert_filled(site: &Site, prefix: &str) {
    let orders = format!("{prefix}orders");
    assert_eq!(texts(&site.wait_for(&orders, 1)), [vec![], vec!["order"]]);
    for topic in [format!("%RETRY%{prefix}shop"), format!("%DLQ%{prefix}shop")] {
        assert_eq!(site.wait_for(&topic, 1)[0][0].property("RETRY_TOPIC"), Some(&*orders));
    }
}

/// Creates a user who has only these actions in the namespace `east`, and returns a connection for that user.
fn reader(site: &Site, actions: &str) -> Value {
    let resources = "Topic:east%*,Topic:%DLQ%east%*,Group:east%*";
    site.ok("tools admin createUser -c DefaultCluster -u reader -p read-only-secret", "");
    site.ok(
        &format!(
            "tools admin createAcl -c DefaultCluster -s User:reader -r {resources} -a {actions} -d Allow"
        ),
        "",
    );
    let auth = json!({"type": "rocketmq", "accessKey": "reader", "secretKey": "read-only-secret"});
    json!({"name": site.name, "auth": auth})
}

fn literal_names() -> Value {
    json!({"topics": ["orders"], "groups": ["shop"]})
}

fn in_namespace(mut side: Value, namespace: &str) -> Value {
    side["namespace"] = json!(namespace);
    side
}

/// The side in the namespace `east`, with verified TLS.
fn secured(mut side: Value, authority: &Authority) -> Value {
    (side["tls"], side["trust"]) = (json!(true), json!(authority.pem("ca.crt")));
    in_namespace(side, "east")
}

/// The servers also accept plain connections, which the test itself uses.
fn tls_settings(authority: &Authority) -> [(&'static str, String); 4] {
    [
        ("tls.test.mode.enable", "false".to_owned()),
        ("tls.server.certPath", authority.path("server.crt")),
        ("tls.server.keyPath", authority.path("server.key")),
        ("tls.server.trustCertPath", authority.path("ca.crt")),
    ]
}

fn pairs<'a>(settings: &'a [(&'static str, String)]) -> Vec<(&'a str, &'a str)> {
    settings.iter().map(|(key, value)| (*key, value.as_str())).collect()
}

/// A mirror that resumes looks for topics at once, instead of within ten seconds.
fn discover_now(site: &Site) {
    site.ok("mirror pause m", "");
    site.ok("mirror resume m", "");
}

fn config(site: &Site, topic: &str) -> TopicConfig {
    let request = ask::request(&GetTopicConfig { topic: topic.to_owned() });
    site.at_queue(topic, 0, |wire, _| Ok(json::read(&wire.call(request.clone())?.body)?))
}

fn topics(status: &Value) -> Vec<&str> {
    status["topics"].as_array().unwrap().iter().map(|it| it["topic"].as_str().unwrap()).collect()
}
