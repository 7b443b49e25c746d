//! Publishing, receiving and acknowledging over HTTP.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ferromq_client::{Filter, Message, Producer, SimpleConsumer};
use integration_tests::cluster::wait_until;
use remoting::clock;
use serde_json::{Value, json};

use super::site::{Http, Site};

/// Receives until there are `count` messages.
fn receive(http: &Http, group: &str, query: &str, count: usize) -> Vec<Value> {
    let mut all = Vec::new();
    wait_until("the messages to arrive", || {
        let answer = http.post(&format!("groups/{group}/receive?waitMs=1000&{query}"), Value::Null);
        all.extend(answer["messages"].as_array().unwrap().iter().cloned());
        all.len() >= count
    });
    all
}

fn ack(http: &Http, group: &str, messages: &[Value]) {
    let receipts: Vec<_> = messages.iter().map(|it| &it["receipt"]).collect();
    let answer = http.post(&format!("groups/{group}/ack"), json!({"receipts": receipts}));
    assert_eq!(answer["failed"], 0, "{answer}");
}

#[test]
fn a_message_arrives_byte_for_byte_from_any_broker_and_any_proxy_takes_its_receipt() {
    let site = Site::start(&["a", "b"], &[]);
    site.create_topic("jobs", "normal");
    let (_process, other) = site.second_proxy();
    let query = "tag=resize&key=k1&key=k%2F2&property=colour%3Dred%3Dgreen";
    let bodies = [
        b"{\"price\": 19.90, \"n\": 9007199254740993}\r\n".to_vec(),
        vec![0xff, 0, 0xfe],
        vec![b'x'; 4 << 20],
    ];
    for body in bodies.iter().chain(&bodies[..1]) {
        let id = site.http.publish("jobs", query, body)["id"].clone();
        // Consecutive messages go to different brokers, and a request without a wait must still find each.
        let messages =
            site.http.post("groups/workers/receive?topic=jobs&max=32", Value::Null)["messages"]
                .clone();
        let [message] = &messages.as_array().unwrap()[..] else { panic!("expected one message") };
        let text = message["body"].as_str().map(|it| it.as_bytes().to_vec());
        let received = text
            .unwrap_or_else(|| STANDARD.decode(message["bodyBase64"].as_str().unwrap()).unwrap());
        assert!(received == *body, "the body has changed");
        let fields =
            ["id", "tag", "keys", "properties", "attempt"].map(|name| message[name].clone());
        assert_eq!(
            fields,
            [id, json!("resize"), json!(["k1", "k/2"]), json!({"colour": "red=green"}), json!(1)]
        );
        ack(&other, "workers", std::slice::from_ref(message));
    }
    let started = clock::instant();
    let nothing = site.http.post("groups/workers/receive?topic=jobs&waitMs=700", Value::Null);
    assert_eq!(nothing, json!({"messages": []}));
    assert!(started.elapsed() >= Duration::from_millis(700));
}

#[test]
fn ordered_delayed_and_filtered_messages_work_and_a_failing_one_becomes_a_dead_letter() {
    let site = Site::start(&["a"], &[]);
    let http = &site.http;
    for (topic, kind) in [("steps", "fifo"), ("later", "delay"), ("jobs", "normal")] {
        site.create_topic(topic, kind);
    }
    site.cli(&["group", "create", "ordered", "--ordered", "true"]);
    site.cli(&["group", "create", "impatient", "--retries", "1"]);
    for step in ["1", "2", "3"] {
        http.publish("steps", "orderBy=order-7", step.as_bytes());
    }
    for step in ["1", "2", "3"] {
        let messages = receive(http, "ordered", "topic=steps", 1);
        assert_eq!(
            (&messages[0]["body"], &messages[0]["orderBy"]),
            (&json!(step), &json!("order-7"))
        );
        assert_eq!(
            http.post("groups/ordered/receive?topic=steps", Value::Null)["messages"],
            json!([])
        );
        ack(http, "ordered", &messages);
    }

    let due_ms = http.publish("later", "delay=1s", b"wake up")["dueMs"].as_i64().unwrap();
    assert_eq!(receive(http, "sleeper", "topic=later", 1)[0]["body"], "wake up");
    assert!(clock::now_ms() >= due_ms);

    http.publish("jobs", "tag=small", b"skipped");
    http.publish("jobs", "tag=large", b"poison");
    for attempt in [1, 2] {
        let message = receive(http, "impatient", "topic=jobs&filter=large", 1).remove(0);
        assert_eq!((&message["body"], &message["attempt"]), (&json!("poison"), &json!(attempt)));
        let change = |receipt: &Value, ms: u32| {
            let body = json!({"receipts": [receipt], "invisibleMs": ms});
            http.post("groups/impatient/change-invisible", body)["results"][0]["receipt"].clone()
        };
        assert!(change(&change(&message["receipt"], 60_000), 0).is_string());
    }
    wait_until("the dead letter", || {
        let more =
            http.post("groups/impatient/receive?topic=jobs&filter=large&waitMs=200", Value::Null);
        assert_eq!(more["messages"], json!([]));
        site.cli(&["topic", "list", "--all"]).contains("%DLQ%impatient")
    });
}

#[test]
fn http_and_grpc_clients_exchange_messages() {
    let site = Site::start(&["a"], &[]);
    site.create_topic("jobs", "normal");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let text = "compressible ".repeat(1000);
    runtime.block_on(async {
        let producer = Producer::builder(site.options()).compress_from(100).start().await.unwrap();
        producer.send(&Message::builder("jobs", text.clone()).build().unwrap()).await.unwrap();
    });
    let messages = receive(&site.http, "workers", "topic=jobs", 1);
    assert_eq!((&messages[0]["body"], &messages[0]["compressed"]), (&json!(text), &json!(false)));
    ack(&site.http, "workers", &messages);

    let id = site.http.publish("jobs", "key=k", b"from curl")["id"].clone();
    let consumer =
        SimpleConsumer::builder(site.options(), "workers").subscribe("jobs", Filter::All);
    let consumer = runtime.block_on(consumer.start()).unwrap();
    let delivery = wait_until("the message", || {
        runtime.block_on(consumer.receive(1, Duration::from_secs(30))).unwrap().pop()
    });
    assert_eq!((json!(delivery.message_id), &delivery.body[..]), (id, &b"from curl"[..]));
}

#[test]
fn bad_requests_are_refused_with_the_reason() {
    let site = Site::start(&["a"], &[]);
    site.create_topic("jobs", "normal");
    site.cli(&["group", "create", "paused", "--enabled", "false"]);
    for (path, status, part) in [
        ("topics/unknown/publish", 404, "does not exist"),
        ("topics/rmq_sys_wheel_timer/publish", 400, "reserved"),
        ("topics/jobs/publish?orderBy=a", 409, "accepts NORMAL"),
        ("topics/jobs/publish?orderBy=a&delay=1s", 400, "cannot be combined"),
        ("topics/jobs/publish?orderBy=", 400, "is empty"),
        ("topics/jobs/publish?delay=soon", 400, "such as 500ms"),
        ("topics/jobs/publish?delay=4000000000d", 400, "exceeds the limit"),
        ("topics/jobs/publish?deliverAtMs=1798345950", 400, "milliseconds"),
        ("topics/jobs/publish?key=a%20b", 400, "space"),
        ("topics/jobs/publish?tag=a%7Cb", 400, "the tag contains"),
        ("topics/jobs/publish?property=colour", 400, "NAME=VALUE"),
        ("topics/jobs/publish?property=KEYS%3Da", 400, "reserved"),
        ("groups/g/receive", 400, "`topic` is required"),
        ("groups/g/receive?topic=unknown", 404, "does not exist"),
        ("groups/g/receive?topic=jobs&max=33", 400, "1 to 32"),
        ("groups/g/receive?topic=jobs&waitMs=20001", 400, "0 to 20000"),
        ("groups/g/receive?topic=jobs&invisibleMs=1", 400, "from 10000"),
        ("groups/g/receive?topic=jobs&filter=paid,refunded", 400, "not with commas"),
        ("groups/g/receive?topic=jobs&filterType=sql", 400, "is empty"),
        ("groups/paused/receive?topic=jobs", 409, "is paused"),
        ("groups/g/ack", 400, "receipts"),
    ] {
        site.http.refused("POST", path, json!({}), status, part);
    }
    site.http.refused("POST", "topics/jobs/publish", Value::Null, 400, "is empty");
    site.http.refused(
        "POST",
        "groups/g/receive?topic=jobs",
        json!({"max": 5}),
        400,
        "in the query",
    );
    let many = json!({"receipts": vec![""; 1025]});
    site.http.refused("POST", "groups/g/ack", many, 400, "the limit is 1024");

    site.http.publish("jobs", "", b"good");
    let good = receive(&site.http, "g", "topic=jobs", 1).remove(0);
    let answer =
        site.http.post("groups/g/ack", json!({"receipts": ["?", good["receipt"], "am9icyB4"]}));
    let codes = [0, 1, 2].map(|at| answer["results"][at]["code"].as_str());
    assert_eq!(
        (codes, &answer["failed"]),
        ([Some("invalidReceipt"), None, Some("invalidReceipt")], &json!(2))
    );
}

#[test]
fn no_message_is_lost_when_a_proxy_is_killed() {
    kill_a_proxy(600);
}

#[test]
#[ignore = "needs several minutes"]
fn none_of_100_000_messages_is_lost_when_a_proxy_is_killed() {
    kill_a_proxy(100_000);
}

/// Publishes and consumes through one proxy, kills it halfway, and continues through another.
fn kill_a_proxy(count: usize) {
    let site = Site::start(&["a", "b"], &[]);
    site.create_topic("jobs", "normal");
    let (mut process, doomed) = site.second_proxy_with(&[("minInvisibleTimeMillsForRecv", "1000")]);
    let next = AtomicUsize::new(0);
    let seen = Mutex::new(BTreeSet::new());
    let connect = || Failover { connection: None, proxies: [doomed.address, site.http.address] };
    let publish = |mut client: Failover| {
        for number in std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed))
            .take_while(|it| *it < count)
        {
            client.post(|_| "topics/jobs/publish".to_owned(), &number.to_string());
        }
    };
    let consume = |mut client: Failover| {
        let mut progress = (0, clock::instant());
        while progress.0 < count {
            let invisible_ms = |proxy| if proxy == doomed.address { 2000 } else { 60_000 };
            let path = |proxy| {
                format!(
                    "groups/g/receive?topic=jobs&max=32&waitMs=200&invisibleMs={}",
                    invisible_ms(proxy)
                )
            };
            let messages = client.post(path, "")["messages"].as_array().unwrap().clone();
            let receipts: Vec<_> = messages.iter().map(|it| &it["receipt"]).collect();
            client.post(|_| "groups/g/ack".to_owned(), &json!({"receipts": receipts}).to_string());
            let mut seen = seen.lock().unwrap();
            seen.extend(
                messages.iter().map(|it| it["body"].as_str().unwrap().parse::<usize>().unwrap()),
            );
            if seen.len() > progress.0 {
                progress = (seen.len(), clock::instant());
            }
            assert!(progress.1.elapsed() < Duration::from_secs(90), "only {} arrived", seen.len());
        }
    };
    // A new group must exist before the messages, or it may start after the first of them.
    site.http.post("groups/g/receive?topic=jobs", Value::Null);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| publish(connect()));
            scope.spawn(|| consume(connect()));
        }
        for tenth in 1..=5 {
            wait_until("more messages to be sent", || {
                next.load(Ordering::Relaxed) >= count * tenth / 10
            });
        }
        process.kill();
    });
    assert!(seen.into_inner().unwrap().into_iter().eq(0..count));
}

/// A client that keeps its connection open, and repeats a request at the second proxy when the first one fails.
struct Failover {
    connection: Option<BufReader<TcpStream>>,
    proxies: [SocketAddr; 2],
}

impl Failover {
    fn post(&mut self, path: impl Fn(SocketAddr) -> String, body: &str) -> Value {
        self.try_post(&path(self.proxies[0]), body).unwrap_or_else(|| {
            (self.connection, self.proxies[0]) = (None, self.proxies[1]);
            self.try_post(&path(self.proxies[0]), body).expect("the second proxy is running")
        })
    }

    fn try_post(&mut self, path: &str, body: &str) -> Option<Value> {
        if self.connection.is_none() {
            self.connection = Some(BufReader::new(TcpStream::connect(self.proxies[0]).ok()?));
        }
        let connection = self.connection.as_mut()?;
        let mut head = String::new();
        let request = format!(
            "POST /v1/{path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        connection.get_mut().write_all(request.as_bytes()).ok()?;
        while !head.ends_with("\r\n\r\n") {
            connection.read_line(&mut head).ok().filter(|bytes| *bytes > 0)?;
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "))?;
        let mut answer = vec![0; length.parse().ok()?];
        connection.read_exact(&mut answer).ok()?;
        assert!(head.starts_with("HTTP/1.1 200"), "{head}{}", String::from_utf8_lossy(&answer));
        serde_json::from_slice(&answer).ok()
    }
}
