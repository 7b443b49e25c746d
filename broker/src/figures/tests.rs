//! Tests of the figures on a broker without a network. They pass a later time instead of waiting.

use broker_core::pop::take::Pop;
use broker_state::events::Event;
use broker_state::topics::plain;
use protocol::body::{Progress, QueueFigures, STUCK_MS, SubscriptionGroupConfig, TopicFigures};
use protocol::header::pop::PopMessage;
use store::Access;
use tempfile::TempDir;

use super::*;
use crate::testing::{blank, delete_expired, put, put_body};

/// A broker with the topic `t`, which has one queue, and the group `g`.
fn start() -> (TempDir, Arc<Broker>) {
    let dir = tempfile::tempdir().unwrap();
    let broker = blank(dir.path());
    let group = SubscriptionGroupConfig { group_name: "g".into(), ..Default::default() };
    broker.record(&[Event::Topic(plain("t", 1, 6)), Event::Group(group)]).unwrap();
    (dir, broker)
}

fn commit(broker: &Broker, offset: i64) {
    let group = "g".to_owned();
    let topic = "t".to_owned();
    broker.record(&[Event::Offset { group, topic, queue_id: 0, offset }]).unwrap();
}

fn request() -> PopMessage {
    PopMessage {
        max_msg_nums: 2,
        invisible_time: 600_000,
        init_mode: 0,
        ..PopMessage::plain("g", "t")
    }
}

/// The figures of the queue at a later time. The group's last pop request is moved to `idle_ms` before that time.
fn queue_after(broker: &Broker, later_ms: i64, idle_ms: i64) -> QueueFigures {
    let now_ms = clock::now_ms() + later_ms;
    let budget = Budget::start();
    if let Some(subscription) = broker.state.pops.find("g", "t") {
        subscription.last_request.lock().at_ms = now_ms - idle_ms;
    }
    let selection = Selection { topic: None, with_queues: true, now_ms, budget: &budget };
    groups::figures(broker, "g", &selection).unwrap().subscriptions.remove(0).queues.remove(0)
}

#[test]
fn the_lag_counts_only_the_messages_that_match_the_tags() {
    let (_dir, broker) = start();
    for number in 1..=200 {
        put(&broker, "t", if number % 20 == 0 { "TAGS\x01paid\x02" } else { "TAGS\x01seen\x02" });
    }
    let pop = Pop::check(&broker, &PopMessage { exp: Some("paid".into()), ..request() }).unwrap();
    let check = |lag, in_flight| {
        let queue = queue_after(&broker, 0, 0);
        let progress = queue.progress;
        assert_eq!((progress.lag, progress.in_flight, progress.estimated), (lag, in_flight, false));
        assert_eq!(queue.head.unwrap().offset, 19, "the wait is that of the first match");
        progress.offset_lag
    };
    assert_eq!(check(10, 0), 200);
    pop.try_take(Access::Blocking).unwrap();
    assert_eq!(check(10, 2), 181);
}

#[test]
fn a_long_filtered_lag_is_extrapolated_and_marked() {
    let (_dir, broker) = start();
    for number in 0..24_000 {
        put(&broker, "t", if number % 4 == 0 { "TAGS\x01paid\x02" } else { "" });
    }
    Pop::check(&broker, &PopMessage { exp: Some("paid".into()), ..request() }).unwrap();
    let Progress { lag, estimated, .. } = queue_after(&broker, 0, 0).progress;
    assert_eq!((lag, estimated), (6000, true));
}

#[test]
fn a_queue_without_a_commit_is_not_stuck_after_the_members_have_left() {
    let (_dir, broker) = start();
    broker.record(&[Event::Topic(plain("t", 2, 6))]).unwrap();
    put(&broker, "t", "");

    // A recent commit in the other queue makes the group active.
    broker.state.offsets.set_time(clock::now_ms() + 2 * STUCK_MS);
    let other = Event::Offset { group: "g".into(), topic: "t".into(), queue_id: 1, offset: 1 };
    broker.record(&[other]).unwrap();
    assert_eq!(queue_after(&broker, 2 * STUCK_MS, 0).stuck_since_ms, None);

    commit(&broker, 0);
    assert!(queue_after(&broker, 2 * STUCK_MS, 0).stuck_since_ms.is_some());
}

#[test]
fn an_unacknowledged_message_blocks_only_an_ordered_queue() {
    for ordered in [true, false] {
        let (_dir, broker) = start();
        (0..5).for_each(|_| put(&broker, "t", ""));
        let pop = Pop::check(&broker, &PopMessage { order: Some(ordered), ..request() }).unwrap();
        pop.try_take(Access::Blocking).unwrap();
        let late = queue_after(&broker, 2 * STUCK_MS, 0);
        assert_eq!(late.stuck_since_ms.is_some(), ordered);
        let head = late.head.unwrap();
        assert_eq!((late.progress.lag, head.offset, head.attempts), (5, 0, Some(1)));
        let absent = queue_after(&broker, 2 * STUCK_MS, STUCK_MS);
        assert_eq!(absent.stuck_since_ms, None, "a group without consumers is not stuck");
    }
}

#[test]
fn deleted_messages_are_not_lag_and_a_commit_is_dated_by_its_own_time() {
    let (_dir, broker) = start();
    (0..30).for_each(|_| put_body(&broker, "t", "", &vec![b'x'; 100_000]));
    broker.state.offsets.set_time(42);
    commit(&broker, 3);
    delete_expired(&broker);
    let QueueFigures { start, progress, .. } = queue_after(&broker, 0, 0);
    assert!(start > 3);
    assert_eq!((progress.lag, progress.deleted_unread), (30 - start, start - 3));
    assert_eq!((progress.offset_lag, progress.advanced_ms), (27, Some(42)));
}

#[test]
fn a_page_omits_the_rows_that_the_client_has() {
    let (_dir, broker) = start();
    broker.record(&[Event::Topic(plain("u", 1, 6))]).unwrap();
    let ask = |since| {
        let mut page = empty_page::<TopicFigures>(&broker);
        let row = |name| topics::figures(&broker, name, 0, &Budget::start());
        page.rows = ["t", "u"].into_iter().filter_map(row).collect();
        let request = FiguresRequest { since, ..FiguresRequest::default() };
        omit_unchanged(&broker.figures.topics, &request, &mut page, |row| &row.name);
        (page.rows.into_iter().map(|it| it.name).collect::<String>(), Some(page.version))
    };
    let (all, first) = ask(None);
    assert_eq!((&*all, &*ask(first).0), ("tu", ""));
    put(&broker, "u", "");
    let (changed, second) = ask(first);
    assert_eq!((&*changed, &*ask(first).0, &*ask(second).0), ("u", "u", ""));
    let of_another_start = second.map(|it| FiguresVersion { started_ms: 1, ..it });
    assert_eq!(ask(of_another_start).0, "tu");
}
