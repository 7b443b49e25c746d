//! The effects of a restore and of a topic's deletion survive a restart and a failover.

use integration_tests::cluster::{Process, wait_until};
use integration_tests::shell::printed;
use integration_tests::wire::Wire;
use integration_tests::{ask, retention};
use protocol::fields::Sink as _;
use protocol::header::topic::DeleteTopic;
use protocol::properties;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::recovery::{Settings, Site, TOPIC, assert_holds, connect, send, stop};

const NO_TIME: (&str, &str) = ("fileReservedTime", "0");
const MASTER: Settings<'static> =
    &[("brokerRole", "SYNC_MASTER"), ("inSyncReplicas", "2"), NO_TIME];
const SLAVE: Settings<'static> = &[("brokerRole", "SLAVE"), ("brokerId", "1"), NO_TIME];
const RESUME: &str = "cluster broker config broker-a expirySuspended false";

impl Site {
    /// Runs a command that needs the cluster, until the broker has registered.
    fn run(&self, line: &str) {
        let line = format!("{line} -n {}", self.nameserver);
        wait_until(&line, || Self::command(&Vec::from_iter(line.split(' '))).status.success());
    }

    /// Stops both brokers, and starts the slave `b` as the master.
    fn fail_over(&self, master: Process, slave: Process) -> Process {
        drop(master);
        stop(slave);
        self.start("b", &[NO_TIME])
    }
}

fn send_later(wire: &mut Wire, delay_sec: &str, body: &str) {
    let mut request = ask::plain_send(TOPIC, 0, body.as_bytes());
    request.fields.put("i", &properties::encode([("TIMER_DELAY_SEC", delay_sec)]));
    assert_eq!(wire.call(request).unwrap().code, 0);
}

#[test]
fn a_new_master_does_not_deliver_the_delayed_messages_of_a_deleted_topic() {
    let site = Site::new(&[]);
    let master = site.start("a", MASTER);
    let slave = site.start("b", SLAVE);
    let mut wire = connect(&master);
    send(&mut wire, &mut Vec::new(), 1);
    for delay_sec in ["3", "3600"] {
        send_later(&mut wire, delay_sec, "old");
    }
    wire.ask(&DeleteTopic { topic: TOPIC.to_owned() }).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    send_later(&mut wire, "4", "new");

    let promoted = site.fail_over(master, slave);
    let mut wire = connect(&promoted);
    let bodies =
        wait_until("a message", || Some(wire.bodies(TOPIC, 0)).filter(|it| !it.is_empty()));
    assert_eq!(bodies, ["new"]);
    wait_until("no timers", || site.output(&["message", "timer", "list"]) == serde_json::json!([]));
}

#[test]
fn a_restored_group_reuses_no_offset_and_expires_nothing_until_the_operator_agrees() {
    let site = Site::new(&[]);
    let original = site.start("original", &[]);
    let mut wire = connect(&original);
    let mut sent = Vec::new();
    retention::set(&mut wire, "purged", 1, "+retention.ms=-1").unwrap();
    for _ in 0..100 {
        retention::send(&mut wire, "purged", &"x".repeat(6000)).unwrap();
    }
    send(&mut wire, &mut sent, 100);
    let backups = site.store("backups").display().to_string();
    site.run(&format!("backup create {backups}"));
    send(&mut wire, &mut sent.clone(), 5);
    stop(original);

    let root = format!("--set=storePathRootDir={}", site.store("a").display());
    let files = "--set=mappedFileSizeCommitLog=262144";
    let restored = printed(&Site::command(&["backup", "restore", &backups, &root, files]));
    assert!(restored.contains(RESUME), "{restored}");
    let first = site.start("a", &[NO_TIME]);
    let mut wire = connect(&first);
    retention::set(&mut wire, "short", 1, "+retention.ms=1000").unwrap();
    retention::send(&mut wire, "short", "expired").unwrap();
    drop(first);

    let master = site.start("a", MASTER);
    let slave = site.start("b", SLAVE);
    let mut wire = connect(&master);
    wait_until("the slave", || retention::send(&mut wire, "short", "replicated").is_ok());
    let promoted = site.fail_over(master, slave);
    let mut wire = connect(&promoted);

    // A consumer has read the five lost messages.
    let pull = ask::pull(&("g".to_owned(), TOPIC.to_owned(), 0), 105);
    assert_eq!(wire.call(ask::request(&pull)).unwrap().code, ReplyCode::PullNotFound.to_wire());
    assert!(retention::send(&mut wire, TOPIC, "new").unwrap() > 105);
    assert_eq!(integration_tests::wire::bodies(&wire.ask(&pull).unwrap().1), ["new"]);
    sent.push("new".to_owned());

    // A purge frees space meanwhile.
    site.run("topic purge purged --yes");
    wait_until("the deletion of a log file", || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        ask::status(&mut wire, "commitLogMinOffset").unwrap() > 0
    });
    let is_advised = || site.output(&["doctor"]).to_string().contains(RESUME);
    wait_until("the finding", is_advised);
    assert_holds(&mut wire, &sent);
    assert_eq!(retention::read(&mut wire, "short").unwrap()[0].body, "expired");

    site.run(RESUME);
    assert!(!is_advised());
    wait_until("the expiry", || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        let short = retention::offsets(&mut wire, "short").unwrap();
        short.is_empty() && retention::offsets(&mut wire, TOPIC).unwrap().start > 0
    });
}
