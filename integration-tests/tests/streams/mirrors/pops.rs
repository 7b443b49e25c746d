//! The pop state of a FerroMQ source: acknowledgements, invisible times and attempts in a switch.

use protocol::body::PopState;
use protocol::header::pop::{AckMessage, ChangeInvisibleTime, GetPopState, PopMessage};
use protocol::json;
use protocol::record::Record;
use serde_json::json;

use crate::mirrors::harness::Site;
use crate::mirrors::retirements::{retire, switch_off};

const TOPIC: &str = "orders";
const HOUR_MS: i64 = 3_600_000;

/// A group that pops one queue of a site.
#[derive(Clone, Copy)]
pub(super) struct Consumer<'a> {
    pub(super) site: &'a Site,
    pub(super) group: &'a str,
    pub(super) queue: usize,
    pub(super) order: bool,
}

/// A popped message.
pub(super) struct Delivery {
    pub(super) text: String,
    retries: i32,
    ack: AckMessage,
}

impl<'a> Consumer<'a> {
    pub(super) fn new(site: &'a Site, group: &'a str) -> Self {
        Self { site, group, queue: 0, order: false }
    }

    fn at(self, site: &'a Site) -> Self {
        Self { site, ..self }
    }

    /// Pops up to `count` messages for an hour.
    pub(super) fn pop(self, count: i32) -> Vec<Delivery> {
        self.site.at_queue(TOPIC, self.queue, |wire, queue_id| {
            let request = PopMessage {
                queue_id,
                max_msg_nums: count,
                invisible_time: HOUR_MS,
                order: Some(self.order),
                ..PopMessage::plain(self.group, TOPIC)
            };
            let Ok((reply, body)) = wire.ask(&request) else { return Ok(Vec::new()) };
            let mut rest = &body[..];
            let mut all = Vec::new();
            while let Ok((record, size)) = Record::decode(rest) {
                let offset = record.queue_offset;
                let id = record.queue_id;
                let retry = u8::from(record.topic != TOPIC);
                let at_ms = reply.pop_time;
                let revive = reply.revive_qid;
                let ack = AckMessage {
                    consumer_group: self.group.to_owned(),
                    topic: TOPIC.to_owned(),
                    queue_id: id,
                    extra_info: format!(
                        "{offset} {at_ms} {HOUR_MS} {revive} {retry} b {id} {offset}"
                    ),
                    offset,
                    lite_topic: None,
                };
                let text = String::from_utf8_lossy(record.body).into_owned();
                all.push(Delivery { text, retries: record.reconsume_times, ack });
                rest = &rest[size..];
            }
            Ok(all)
        })
    }

    fn ack(self, delivery: &Delivery) {
        self.site.at_queue(TOPIC, self.queue, |wire, _| wire.ask(&delivery.ack));
    }

    /// Rejects a message, which returns after this time.
    fn reject(self, delivery: &Delivery, invisible_time: i64) {
        let AckMessage { consumer_group, topic, queue_id, extra_info, offset, lite_topic } =
            delivery.ack.clone();
        let request = ChangeInvisibleTime {
            consumer_group,
            topic,
            queue_id,
            extra_info,
            offset,
            invisible_time,
            lite_topic,
            suspend: false,
        };
        self.site.at_queue(TOPIC, self.queue, |wire, _| wire.ask(&request));
    }

    fn next(self) -> Delivery {
        self.site.wait("a delivery", || self.pop(1).pop())
    }

    /// Pops all available messages, and acknowledges those that `keeps` does not select. Returns the others.
    pub(super) fn drain(self, keeps: impl Fn(&str) -> bool) -> Vec<Delivery> {
        let batches = std::iter::from_fn(|| Some(self.pop(32)).filter(|it| !it.is_empty()));
        let (kept, done): (Vec<_>, Vec<_>) = batches.flatten().partition(|it| keeps(&it.text));
        done.iter().for_each(|it| self.ack(it));
        kept
    }

    /// The next offset of the ledger, and the offsets and attempts of its messages that wait for about an hour.
    pub(super) fn ledger(self, is_retry: bool) -> Option<(i64, Vec<(i64, i32)>)> {
        self.site.at_queue(TOPIC, self.queue, |wire, id| {
            let consumer_group = self.group.to_owned();
            let topic = TOPIC.to_owned();
            let request = GetPopState { consumer_group, topic, skip: 0, known_version: None };
            let state: PopState = json::read(&wire.ask(&request)?.1)?;
            let mut ledgers = state.ledgers.into_iter();
            Ok(ledgers.find(|it| (it.is_retry, it.queue_id) == (is_retry, id)).map(|ledger| {
                let open = ledger.unacknowledged.iter();
                let waiting = open.filter(|it| (HOUR_MS / 2..=HOUR_MS).contains(&it.wait_ms));
                (ledger.next, waiting.map(|it| (it.offset, it.attempts)).collect())
            }))
        })
    }
}

fn texts(deliveries: &[Delivery]) -> Vec<(&str, i32)> {
    deliveries.iter().map(|it| (it.text.as_str(), it.retries)).collect()
}

#[test]
fn a_switch_and_the_way_back_repeat_no_acknowledged_message() {
    let a = Site::separate("a", 2, 1, &[]);
    let b = Site::ours("b");
    a.create_topic(TOPIC, 1);
    a.create_group("billing");
    b.mirror("m", a.remote(), b.local(), json!({"topics": [TOPIC]}));
    let consumers = [0, 1].map(|queue| Consumer { queue, ..Consumer::new(&a, "billing") });
    for consumer in consumers {
        a.send_all(TOPIC, consumer.queue, 0..100);
        consumer.reject(&consumer.next(), 1);
        let kept = consumer.drain(|text| ["0", "50", "70"].contains(&text));
        a.wait("the second attempt", || {
            consumer.drain(|_| true);
            consumer.ledger(false).filter(|it| it.1.first() == Some(&(0, 2)))
        });
        consumer.reject(kept.iter().find(|it| it.text == "70").unwrap(), 1);
        a.send(TOPIC, consumer.queue, "new");
    }
    let report = b.ok("mirror promote m --yes", "");
    assert!(report.contains("synchronized") && !report.contains("repeats"), "{report}");
    for consumer in consumers.map(|it| it.at(&b)) {
        assert_eq!(consumer.ledger(false), Some((100, vec![(0, 2), (50, 1)])));
        let again = consumer.drain(|_| true);
        assert_eq!(texts(&again), [("70", 1), ("new", 0)]);
        consumer.ack(&again[1]);
    }

    // The first site has its own deliveries of the waiting messages, and lacks the messages that were born since.
    b.send_all(TOPIC, 0, ["done", "open", "also done"]);
    consumers[0].at(&b).drain(|text| text == "open");
    a.mirror("back", b.remote(), a.local(), json!({"topics": [TOPIC]}));
    a.ok("mirror promote back --yes", "");
    assert_eq!(consumers[0].ledger(false), Some((104, vec![(0, 2), (50, 1), (70, 2), (102, 1)])));
    assert_eq!(consumers[1].ledger(false), Some((101, vec![(0, 2), (50, 1), (70, 2)])));
    assert!(consumers.iter().all(|it| it.pop(32).is_empty()));
}

#[test]
fn a_retry_in_the_copy_of_a_retired_queue_stays_acknowledged_through_three_switches() {
    let mut a = Site::separate("a", 2, 1, &[]);
    let b = Site::ours("b");
    a.create_topic(TOPIC, 1);
    a.create_group("billing");
    b.mirror("m", a.remote(), b.local(), json!({"topics": [TOPIC]}));
    let consume_all = |site: &Site| {
        let queues = 0..site.texts(TOPIC).len();
        let consumers = queues.map(|queue| Consumer { queue, ..Consumer::new(site, "billing") });
        let mut texts = Vec::new();
        for consumer in consumers {
            for delivery in consumer.pop(32) {
                consumer.ack(&delivery);
                texts.push(delivery.text);
            }
        }
        texts
    };

    a.send(TOPIC, 0, "retired");
    assert_eq!(consume_all(&a), ["retired"]);
    b.wait_for(TOPIC, 1);
    retire(&a);
    switch_off(&mut a);
    b.ok("mirror promote m --yes", "");

    b.send(TOPIC, 0, "retry");
    let consumer = Consumer::new(&b, "billing");
    consumer.reject(&consumer.next(), 1);
    let queues = b.texts(TOPIC).len();
    // The old proxy would remember the stopped broker for a minute.
    a.replace_proxy(0);
    a.mirror("back", b.remote(), a.local(), json!({"topics": [TOPIC]}));
    a.ok("mirror promote back --yes", "");
    assert_eq!(consume_all(&a), ["retry"]);

    b.ok("mirror restart m --yes", "");
    b.ok("mirror promote m --yes", "");
    assert_eq!(consume_all(&b), [""; 0]);
    assert_eq!(b.texts(TOPIC).len(), queues, "the switches add no queues");
}

#[test]
fn a_failover_keeps_the_order_and_the_popped_retries() {
    let mut a = Site::ours("a");
    let mut b = Site::restartable("b");
    a.create_topic(TOPIC, 1);
    a.send_all(TOPIC, 0, 0..3);
    ["ordered", "mixed"].into_iter().for_each(|group| a.create_group(group));
    b.mirror("m", a.remote(), b.local(), json!({"topics": [TOPIC]}));
    let ordered = Consumer { order: true, ..Consumer::new(&a, "ordered") };
    ordered.ack(&ordered.next());
    assert_eq!(ordered.next().text, "1");

    a.read(TOPIC)[0].iter().for_each(|it| a.send_back("mixed", TOPIC, it, 1));
    a.commit("mixed", TOPIC, 0, 3);
    a.wait_for("%RETRY%mixed", 3);
    assert_eq!(texts(&Consumer::new(&a, "mixed").drain(|text| text == "0")), [("0", 1)]);
    let expected = [Some((2, vec![(1, 1)])), Some((3, vec![(0, 1)]))];
    let ledgers = |site: &Site| {
        [Consumer::new(site, "ordered").ledger(false), Consumer::new(site, "mixed").ledger(true)]
    };
    b.wait_for(TOPIC, 3);
    b.wait("the ledgers", || (ledgers(&b) == expected).then_some(()));
    a.kill();
    b.ok("mirror failover m --yes", "");
    b.restart();
    assert_eq!(ledgers(&b), expected);
    assert!(Consumer { order: true, ..Consumer::new(&b, "ordered") }.pop(32).is_empty());
    assert!(Consumer::new(&b, "mixed").pop(32).is_empty());
}
