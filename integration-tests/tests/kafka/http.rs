//! The HTTP API with the names, the traffic and the transactions of Kafka's clients.

use std::net::SocketAddr;

use integration_tests::cluster::wait_until;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiVersionsRequest;
use protocol::kafka::stored_group;
use serde_json::{Value, json};

use crate::access::{secured, signed_in};
use crate::client::{Client, plain, record, retry, text};
use crate::commands::commit;
use crate::groups::OUTSIDER;
use crate::setup::Site;
use crate::transactions::producer::Producer;

pub(crate) struct Api {
    client: reqwest::blocking::Client,
    proxy: SocketAddr,
    user: Option<&'static str>,
}

impl Api {
    pub(crate) fn new(site: &Site, user: Option<&'static str>) -> Self {
        // This fails only if a provider is already installed.
        let _ = remoting::tls::crypto_provider().install_default();
        let client = reqwest::blocking::Client::builder().no_proxy().build().unwrap();
        Self { client, proxy: site.shell.proxy, user }
    }

    /// Sends a request such as `GET topics`, and returns the status and the answer.
    pub(crate) fn send(&self, line: &str, body: &Value) -> (u16, Value) {
        let (method, path) = line.split_once(' ').unwrap();
        let url = format!("http://{}/v1/{path}", self.proxy);
        let mut request = self.client.request(method.parse().unwrap(), url);
        if let Some(user) = self.user {
            request = request.basic_auth(user, Some("secret"));
        }
        if !body.is_null() {
            request = request.header("content-type", "application/json").body(body.to_string());
        }

        let response = request.send().unwrap();
        let status = response.status().as_u16();
        (status, serde_json::from_str(&response.text().unwrap()).unwrap_or_default())
    }

    #[track_caller]
    fn ok(&self, line: &str, body: &Value) -> Value {
        let (status, answer) = self.send(line, body);
        assert!((200..300).contains(&status), "{line}: {status} {answer}");
        answer
    }

    #[track_caller]
    fn get(&self, path: &str) -> Value {
        self.ok(&format!("GET {path}"), &Value::Null)
    }

    /// Waits until the answer has a value at a JSON pointer, and returns the answer.
    #[track_caller]
    fn wait_for(&self, path: &str, pointer: &str, expected: impl Into<Value>) -> Value {
        let expected = expected.into();
        wait_until(&format!("{expected} at {pointer} of {path}"), || {
            Some(self.get(path)).filter(|answer| answer.pointer(pointer) == Some(&expected))
        })
    }
}

/// Creates the topic `a.t` with 20 records.
fn fill(client: &mut Client) {
    retry(|| client.create("a.t", 1, &[("retention.ms", "3600000")]));
    retry(|| client.produce("a.t", 0, plain(&Vec::from_iter((0..20).map(record)))));
}

#[test]
fn lists_and_details_have_the_kafka_names_and_keep_the_stored_ones() {
    let site = Site::standalone(&[]);
    let api = Api::new(&site, None);
    let mut client = site.client();
    fill(&mut client);
    commit(&mut client, "a.g", 5);
    commit(&mut client, "my app", 7);

    let hashed = stored_group("my app");
    for (path, pointer, stored, kafka_name) in [
        ("topics?q=A.t", "/items/0", "a%t", "a.t"),
        ("topics?q=a.*", "/items/0", "a%t", "a.t"),
        ("topics?q=a%25t", "/items/0", "a%t", "a.t"),
        ("topics/a.t", "", "a%t", "a.t"),
        ("topics/a%25t", "", "a%t", "a.t"),
        ("topics/a.t/groups?q=a.g", "/items/0", "a%g", "a.g"),
        ("groups?q=my%20a", "/items/0", &hashed, "my app"),
        ("groups/my%20app", "", &hashed, "my app"),
        ("search?q=a.t", "/topics/0", "a%t", "a.t"),
        ("search?q=a.g", "/groups/0", "a%g", "a.g"),
    ] {
        let answer = api.wait_for(path, &format!("{pointer}/kafkaName"), kafka_name);
        assert_eq!(answer.pointer(pointer).unwrap()["name"], stored, "{path}");
    }

    assert_eq!(api.get("topics/a.t")["kafkaSettings"]["retention.ms"], "3600000");
    let group = api.get("groups/a.g");
    assert_eq!((&group["lag"], &group["queueList"][0]["partition"]), (&json!(15), &json!(0)));
    assert_eq!(
        api.get("kafka-names?stored=a%25t&stored=a%25g&stored=other"),
        json!({"topics": {"a%t": "a.t"}, "groups": {"a%g": "a.g"}})
    );
}

#[test]
fn paths_queries_and_bodies_take_kafka_names_and_errors_repeat_them() {
    let site = Site::standalone(&[]);
    let api = Api::new(&site, None);
    assert_eq!(api.ok("PUT topics/a.t", &json!({"queues": 1}))["name"], "a%t");
    assert_eq!(api.ok("PUT groups/a.g", &json!({}))["name"], "a%g");
    api.wait_for("topics/a%25t", "/kafkaName", "a.t");
    api.wait_for("groups/a%25g", "/kafkaName", "a.g");

    api.ok("POST topics/a.t/publish", &json!("first"));
    assert_eq!(site.client().values("a.t", 0), ["\"first\""]);
    api.ok("POST groups/a.g/reset", &json!({"topic": "a.t", "to": "start"}));
    let received = api.ok("POST groups/a.g/receive?topic=a.t&waitMs=20000", &Value::Null);
    assert_eq!(received["messages"].as_array().unwrap().len(), 1, "{received}");
    assert_eq!(api.get("history?topic=a.t,other")["series"][0]["topic"], "a%t");
    for path in ["topics/a.t/messages", "groups/a.g/dead-letters?topic=a.t", "timers?topic=a.t"] {
        api.get(path);
    }

    // As for a Kafka client, the name also stands for the topic of a bus.
    api.ok("PUT topics/only%7Cbus", &json!({}));
    assert_eq!(api.get("topics/only.bus")["name"], "only|bus");
    assert_eq!(api.send("PUT topics/only.bus", &json!({"createOnly": true})).0, 409);

    for line in ["GET topics/no.such", "GET groups/no.such", "POST groups/no.such/pause"] {
        let (status, error) = api.send(line, &Value::Null);
        assert_eq!((status, &error["values"]["name"]), (404, &json!("no.such")), "{error}");
        assert!(!error.to_string().contains('%'), "{error}");
    }
}

#[test]
fn only_a_group_that_receive_creates_gets_the_written_name() {
    let site = Site::standalone(&[]);
    let api = Api::new(&site, None);
    api.ok("PUT topics/a.t", &json!({"queues": 1}));
    api.ok("PUT groups/old%25g", &json!({}));

    for group in ["old.g", "new.g"] {
        api.ok(&format!("POST groups/{group}/receive?topic=a.t"), &Value::Null);
    }
    let names = api.wait_for("kafka-names?stored=old%25g&stored=new%25g", "/groups/new%g", "new.g");
    assert_eq!(names["groups"], json!({"new%g": "new.g"}));
}

#[test]
fn a_spent_quota_is_reported_under_the_written_name() {
    let site = Site::standalone(&[("quotas", "Topic:a.t bytes=1")]);
    let api = Api::new(&site, None);
    api.ok("PUT topics/a.t", &json!({"queues": 1}));

    let error = wait_until("the refusal", || {
        let (status, error) = api.send("POST topics/a.t/publish", &json!("x".repeat(1000)));
        (status == 429).then_some(error)
    });
    assert!(error.to_string().contains("the quota of Topic:a.t is used up"), "{error}");
}

#[test]
fn a_denial_applies_to_each_spelling_in_a_request() {
    let site = secured(&[]);
    fill(&mut signed_in(&site, "root"));
    site.shell.ok("group create g", "");
    site.shell.ok("user create ann", "secret");
    site.shell.ok("user allow ann Topic:* Group:* --actions All", "");
    site.shell.ok("user deny ann Topic:a%t --actions All", "");

    let ann = Api::new(&site, Some("ann"));
    for (written, in_url) in [("a.t", "a.t"), ("a%t", "a%25t")] {
        for (line, body) in [
            ("GET topics/T/messages", Value::Null),
            ("POST topics/T/publish", json!(1)),
            ("POST groups/g/receive?topic=T", Value::Null),
            ("GET history?topic=other,T", Value::Null),
            ("GET catalog/samples?channel=topic:T&type=x", Value::Null),
            ("POST groups/g/reset", json!({"topic": written, "to": "end"})),
        ] {
            let (method, path) = line.split_once(' ').unwrap();
            let (status, error) =
                ann.send(&format!("{method} {}", path.replace('T', in_url)), &body);
            assert_eq!(status, 403, "{line}: {error}");
            assert_eq!(error["values"]["resource"], format!("Topic:{written}"), "{line}");
        }
    }
    assert_eq!(ann.get("kafka-names?stored=a%25t")["topics"], json!({}));

    site.shell.ok("user allow ann Flow:* --actions All", "");
    site.shell.ok("user deny ann Group:a%g --actions All", "");
    let flow = json!({
        "source": {"type": "rocketmq", "config": {"topic": "in", "group": "a.g"}},
        "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "out"}}],
    });
    let schema = json!({"schema": "\"string\""});
    for (line, body, resource) in [
        ("PUT flows/f", flow, "Group:a.g"),
        ("POST schema-registry/subjects/a.t-value/versions", schema, "Topic:a.t"),
    ] {
        let (status, error) = ann.send(line, &body);
        assert!(status == 403 && error.to_string().contains(resource), "{line}: {error}");
    }
}

#[test]
fn a_group_behind_an_open_transaction_has_a_lag_until_an_operator_aborts_it() {
    let site = secured(&[]);
    let mut client = signed_in(&site, "root");
    fill(&mut client);
    let mut producer = Producer::start(signed_in(&site, "root"), "job-1");
    producer.offset("a.t", 3);
    retry(|| client.join(""));
    assert_eq!(client.stable_offset("a.t"), Err(ResponseError::UnstableOffsetCommit));

    let root = Api::new(&site, Some("root"));
    root.wait_for("groups", "/items/0/lag", 20);
    let transaction = &root.wait_for("groups/g", "/lag", 20)["transactions"][0];
    assert_eq!((&transaction["id"], &transaction["topics"]), (&json!("job-1"), &json!(["a%t"])));

    let group = root.wait_for("groups/g", "/cause/code", "openTransaction");
    assert_eq!(group["state"], "stuck");
    wait_until("the finding", || {
        let findings = root.get("findings");
        let mut all = findings["items"].as_array().unwrap().iter();
        all.any(|found| {
            found["code"] == "groupAwaitsTransaction" && found["values"]["id"] == "job-1"
        })
    });

    site.shell.ok("user create ann", "secret");
    site.shell.ok("user allow ann Topic:* --actions All", "");
    let ann = Api::new(&site, Some("ann"));
    let abort = format!("POST transactions/abort?id=job-1&beginMs={}", transaction["beginMs"]);
    assert_eq!(ann.send(&abort, &Value::Null).0, 403);
    assert_eq!(root.send("POST transactions/abort?id=job-1&beginMs=1", &Value::Null).0, 404);
    assert_eq!(root.ok(&format!("{abort}&dryRun=true"), &Value::Null)["groups"], json!(["g"]));
    assert_eq!(producer.state().unwrap(), "Ongoing");

    site.shell.ok("user allow ann Group:g --actions Update", "");
    ann.ok(&abort, &Value::Null);
    assert_eq!(retry(|| client.stable_offset("a.t")), -1);
    assert_eq!(producer.end(true), Err(ResponseError::ProducerFenced));
    assert_eq!(root.get("groups/g")["transactions"], Value::Null);
    let parts = ["user=\"ann\"", "/v1/transactions/abort", "id=job-1", "outcome=\"done\""];
    site.process.line(|line| parts.iter().all(|part| line.contains(part)).then_some(())).unwrap();
}

#[test]
fn the_command_line_aborts_a_transaction_after_a_confirmation() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    fill(&mut client);
    let mut producer = Producer::start(site.client(), "job-1");
    producer.send("a.t", 0, "dropped");

    site.shell.fails("message transaction abort job-1", "", &["--yes"]);
    site.shell.ok("message transaction abort job-1 --yes", "");
    wait_until("the end", || producer.state().unwrap() == "CompleteAbort");
    assert_eq!(client.values("a.t", 0).len(), 20);
    site.shell.fails("message transaction abort job-1 --yes", "", &["is not open"]);
}

#[test]
fn clients_are_listed_while_they_are_connected_and_their_first_commit_is_traffic() {
    let site = Site::standalone(&[]);
    let api = Api::new(&site, None);
    let mut client = site.client();
    let software = ApiVersionsRequest::default()
        .with_client_software_name(text("librdkafka"))
        .with_client_software_version(text("2.6.1"));
    client.call(3, &software);
    fill(&mut client);
    assert_eq!(client.values("a.t", 0).len(), 20);
    retry(|| client.commit(OUTSIDER, "a.t", 0, 20));

    let listed =
        api.wait_for("clients?protocol=kafka&q=a.t", "/items/0/consumerGroups", json!(["g"]));
    let row = ["id", "language", "version", "topics"].map(|field| &listed["items"][0][field]);
    assert_eq!(json!(row), json!(["test@127.0.0.1", "LIBRDKAFKA", "2.6.1", ["a%t"]]));

    let traffic = "history?topic=a.t&period=5m&metrics=messagesOut,bytesOut";
    let history = api.wait_for(traffic, "/series/0/total", 20.0);
    let batch_bytes = plain(&Vec::from_iter((0..20).map(record))).len() as f64;
    assert!(history["series"][1]["total"].as_f64() >= Some(batch_bytes), "{history}");

    drop(client);
    api.wait_for("clients", "/total", 0);
}
