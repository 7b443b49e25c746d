//! A handle recalls the send that it was given for, also when several sends share an id.

use ferromq_client::{Options, Producer};
use integration_tests::ask;
use integration_tests::cluster::{self, Standalone, wait_until};
use integration_tests::wire::Wire;
use protocol::header::send::RecallMessage;
use protocol::recall::RecallHandle;
use remoting::clock;

use super::server::{SMALL_FILES, Server, send};

const TOPIC: &str = "reminders";
const HOUR_MS: i64 = 3_600_000;

/// Sends a message whose id is always the same and whose key is its body; returns the handle.
fn remind(wire: &mut Wire, key: &str, due_ms: i64) -> String {
    let due_ms = due_ms.to_string();
    let properties = [("UNIQ_KEY", "0A01"), ("KEYS", key), ("TIMER_DELIVER_MS", &due_ms)];
    send(wire, (TOPIC, 0), &properties, key).fields.get("recallHandle").unwrap().to_owned()
}

fn recall(wire: &mut Wire, handle: &str) -> anyhow::Result<()> {
    let topic = TOPIC.to_owned();
    let recall_handle = handle.to_owned();
    wire.ask(&RecallMessage { producer_group: None, topic, recall_handle }).map(drop)
}

/// Waits until exactly these keys are pending.
fn expect_pending(server: &Server, keys: &[&str]) {
    wait_until(&format!("the pending keys {keys:?}"), || {
        let listed = server.run("message timer list -o json", "").out;
        let listed: Vec<serde_json::Value> = serde_json::from_str(&listed).ok()?;
        listed
            .iter()
            .map(|timer| timer["keys"].as_str().unwrap())
            .eq(keys.iter().copied())
            .then_some(())
    });
}

#[test]
fn only_the_recalled_send_is_not_delivered() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    let due_ms = clock::now_ms() + 8000;
    let handles = ["a", "b", "c"].map(|key| remind(&mut wire, key, due_ms));
    remind(&mut wire, "later", due_ms + HOUR_MS);
    recall(&mut wire, &handles[1]).unwrap();
    remind(&mut wire, "sent after the recall", due_ms);
    let arrived =
        wait_until("the deliveries", || Some(wire.bodies(TOPIC, 0)).filter(|it| it.len() >= 3));
    assert_eq!(arrived, ["a", "c", "sent after the recall"]);
    assert!(!server.ok("sub reminders --no-follow -o json").contains("TIMER_SEND_NUMBER"));
    let late = recall(&mut wire, &handles[0]).unwrap_err().to_string();
    assert!(late.contains("delivered already"), "{late}");
    recall(&mut wire, &handles[1]).expect("a recalled message was not delivered");
    expect_pending(&server, &["later"]);
}

#[test]
fn handles_work_after_a_restart_over_grpc_and_in_the_format_of_rocketmq() {
    let mut server = Server::start(&[]);
    let mut wire = server.wire();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    let due_ms = clock::now_ms() + HOUR_MS;
    let early = RecallHandle::decode(&remind(&mut wire, "early", due_ms - 1)).unwrap();
    let handles = ["a", "b", "c", "d", "e"].map(|key| remind(&mut wire, key, due_ms));
    server.standalone.process.kill();
    server.standalone = Standalone::start(server.data.path(), &[SMALL_FILES]).unwrap();
    let Standalone { nameserver, proxy, .. } = server.standalone;
    server.ok(&format!("context create here -n {nameserver}"));
    let mut wire = server.wire();
    recall(&mut wire, &handles[0]).unwrap();
    recall(&mut wire, &RecallHandle { send: None, ..early }.encode()).unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let options = Options::new(&proxy.to_string()).unwrap().plaintext();
        let producer = Producer::builder(options).topic(TOPIC).start().await.unwrap();
        producer.recall(&TOPIC.parse().unwrap(), &handles[2]).await.unwrap();
    });
    expect_pending(&server, &["b", "d", "e"]);
    server.ok("message timer cancel -t reminders d");
    expect_pending(&server, &["b", "e"]);
    remind(&mut wire, "f", due_ms + 1);
    server.ok("message timer cancel -t reminders 0A01");
    expect_pending(&server, &[]);
}

#[test]
fn a_cancelled_message_is_not_counted_again() {
    const NONE: &str = "no pending message";
    let server = Server::start(&[]);
    let mut wire = server.wire();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    let due_ms = clock::now_ms() + HOUR_MS;
    let recalled = remind(&mut wire, "recalled", due_ms - 1);
    // The sends fill more than one page of the key index.
    for key in ["many"; 70].into_iter().chain(["kept"]) {
        remind(&mut wire, key, due_ms);
    }

    for _ in 0..2 {
        recall(&mut wire, &recalled).unwrap();
    }
    server.refuses("message timer cancel -t reminders recalled", "", NONE);
    assert_eq!(server.ok("message timer cancel -t reminders many"), "70 cancelled\n");
    server.refuses("message timer cancel -t reminders many", "", NONE);
    server.refuses("message timer cancel -t reminders many --dry-run", "", NONE);
    let listed = server.ok("message timer list --topic reminders");
    assert!(listed.starts_with("1 delayed message pending\nDUE IN "), "{listed}");

    assert_eq!(server.ok("message timer cancel -t reminders 0A01"), "1 cancelled\n");
    server.refuses("message timer cancel -t reminders 0A01", "", NONE);
}

#[tokio::test]
async fn a_previewed_cancellation_by_key_keeps_other_messages_with_the_same_id() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    for key in ["a", "b"] {
        remind(&mut wire, key, clock::now_ms() + HOUR_MS);
    }
    expect_pending(&server, &["a", "b"]);
    let admin = admin::Admin::new(&[server.standalone.nameserver.to_string()], None, None).unwrap();
    let mut plan = admin.plan_cancel_timers(TOPIC, "a").await.unwrap();
    assert_eq!(plan.preview().await.unwrap().items.len(), 1);
    assert_eq!(plan.apply().await.unwrap(), 1);
    expect_pending(&server, &["b"]);
}

#[test]
fn a_handle_works_on_the_replica_that_replaces_its_master() {
    let server = Server::start(&[]);
    let nameserver = server.standalone.nameserver.to_string();
    let start = |folder: &str, more: &[(&str, &str)]| {
        let settings = [&[SMALL_FILES, ("brokerName", "pair")], more].concat();
        cluster::broker(&server.data.path().join(folder), &nameserver, &settings).unwrap()
    };
    let synchronous =
        [("brokerRole", "SYNC_MASTER"), ("inSyncReplicas", "2"), ("slaveTimeout", "20000")];
    let (mut master, address) = start("first", &synchronous);
    let (mut slave, _) = start("second", &[("brokerRole", "SLAVE"), ("brokerId", "1")]);
    let mut wire = Wire::connect(address).unwrap();
    wait_until("the slave", || wire.ask(&ask::topic(TOPIC, 1)).ok());
    let due_ms = clock::now_ms() + HOUR_MS;
    let handles = ["a", "b", "c"].map(|key| remind(&mut wire, key, due_ms));
    recall(&mut wire, &handles[0]).unwrap();
    master.kill();
    slave.terminate().unwrap();
    slave.ended().unwrap();
    let (_promoted, address) = start("second", &[]);
    recall(&mut Wire::connect(address).unwrap(), &handles[1]).unwrap();
    expect_pending(&server, &["c"]);
}
