//! Thousands of messages wait while the broker is killed again and again: none is lost, none comes early, and twice only
//! what was being delivered.
//!
//! `TIMER_ROUNDS=500` runs the full proof, `TIMER_SEED=n` repeats the choices of a run.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use integration_tests::ask::{self, Consumed};
use integration_tests::cluster::{PATIENCE, Process, Standalone, a_moment};
use integration_tests::faketime;
use integration_tests::wire::Wire;
use protocol::body::TimerList;
use protocol::fields::Sink;
use protocol::header::send::{RecallMessage, SendMessageReply};
use protocol::header::timer::{CancelTimers, ListTimers};
use protocol::json;
use protocol::properties;
use protocol::record::Record;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use remoting::clock;

const TOPIC: &str = "timers";
const QUEUES: i32 = 3;
const PENDING: usize = 10_000;
const ROUNDS: usize = 4;
/// How far ahead messages are due.
const DELAY_MS_MAX: i64 = 4000;

/// So many are delivered together, of which a kill may leave a part.
const GROUP: usize = 512;

/// What was sent, and what became of it.
#[derive(Default)]
struct Sent {
    /// What has not arrived, by number: when it is due.
    waiting: HashMap<u64, i64>,
    /// What has, by number: when it was stored in its queue last. A group has one such time.
    arrived: HashMap<u64, i64>,
    /// All these times, with how many messages of each came again.
    groups: BTreeMap<i64, usize>,
    /// When the broker was gone.
    kills_ms: Vec<i64>,
}

impl Sent {
    fn killed(&mut self) {
        self.kills_ms.push(clock::now_ms());
    }

    /// Only the last group before a kill may come again, however many short lives of the broker later.
    fn arrives(&mut self, number: u64, stored_ms: i64) -> Result<()> {
        self.groups.entry(stored_ms).or_default();
        let Some(before_ms) = self.arrived.insert(number, stored_ms) else {
            let due_ms = self.waiting.remove(&number).context("one came that was not sent")?;
            ensure!(stored_ms >= due_ms, "{number} came early");
            return Ok(());
        };
        let kill_ms =
            self.kills_ms.iter().find(|kill_ms| (before_ms..stored_ms).contains(*kill_ms));
        let kill_ms = kill_ms.with_context(|| format!("{number} came again without a kill"))?;
        let (last_ms, again) = self.groups.range_mut(..=*kill_ms).next_back().unwrap();
        ensure!(
            *last_ms == before_ms,
            "{number} came again, though others were delivered after it"
        );
        *again += 1;
        ensure!(*again <= GROUP, "too many came again");
        Ok(())
    }
}

#[test]
fn kills_lose_nothing_that_waits_and_bring_nothing_early() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let rounds = number("TIMER_ROUNDS").map_or(ROUNDS, |rounds| rounds as usize);
    let seed = number("TIMER_SEED").unwrap_or_else(|| rand::rng().random());
    println!("seed {seed}, {rounds} rounds");
    let mut random = StdRng::seed_from_u64(seed);
    let data = tempfile::tempdir().unwrap();
    let mut all = Sent::default();
    let mut next = 0;
    let mut seen = [0; QUEUES as usize];
    for round in 0..rounds {
        let mut server = start(&data);
        let mut wire = Wire::connect(server.broker).unwrap();
        if round == 0 {
            wire.ask(&ask::topic(TOPIC, QUEUES)).unwrap();
        }
        arrived(&mut wire, &mut all, &mut seen).unwrap();
        while all.waiting.len() < PENDING {
            send(&mut wire, &mut all.waiting, &mut next, &mut random).unwrap();
        }
        std::thread::sleep(Duration::from_millis(random.random_range(0..400)));
        server.process.kill();
        all.killed();
        if round % 10 == 9 {
            println!("{} rounds, {next} messages", round + 1);
        }
    }
    let server = start(&data);
    let mut wire = Wire::connect(server.broker).unwrap();
    let started = clock::instant();
    while !all.waiting.is_empty() {
        arrived(&mut wire, &mut all, &mut seen).unwrap();
        assert!(started.elapsed() < PATIENCE, "{} never came", all.waiting.len());
        a_moment();
    }
    let again: usize = all.groups.values().sum();
    println!("{next} messages, none is missing, {again} came again");
}

fn start(data: &tempfile::TempDir) -> Standalone {
    Standalone::start(data.path(), &[("mappedFileSizeCommitLog", "16777216")]).unwrap()
}

/// Sends some, each due at a time of its own.
fn send(
    wire: &mut Wire,
    waiting: &mut HashMap<u64, i64>,
    next: &mut u64,
    random: &mut StdRng,
) -> Result<()> {
    const MANY: u64 = 500;
    let now_ms = clock::now_ms();
    let mut sent = HashMap::new();
    for _ in 0..MANY {
        let number = *next;
        let due_ms = now_ms + random.random_range(1..DELAY_MS_MAX);
        *next += 1;
        let mut request = ask::plain_send(TOPIC, (number % 3) as i32, &number.to_be_bytes());
        request.fields.put("i", format!("TIMER_DELIVER_MS\u{1}{due_ms}\u{2}").as_bytes());
        sent.insert(wire.push(request), (number, due_ms));
    }
    wire.flush()?;
    while !sent.is_empty() {
        let reply = wire.receive()?;
        let Some((number, due_ms)) = sent.remove(&reply.opaque) else { continue };
        ensure!(reply.code == 0, "{reply:?}");
        waiting.insert(number, due_ms);
    }
    Ok(())
}

/// Takes what has arrived since.
fn arrived(wire: &mut Wire, all: &mut Sent, seen: &mut [i64]) -> Result<()> {
    for (queue_id, next) in (0..).zip(seen) {
        let consumed: Consumed = ("timer-readers".to_owned(), TOPIC.to_owned(), queue_id);
        loop {
            let reply = wire.call(ask::request(&ask::pull(&consumed, *next)))?;
            let mut rest = reply.body.as_ref();
            if rest.is_empty() {
                break;
            }
            while !rest.is_empty() {
                let (record, size) = Record::decode(rest)?;
                let number = u64::from_be_bytes(record.body.try_into()?);
                all.arrives(number, record.store_timestamp)?;
                ensure!(record.queue_id == (number % 3) as i32, "{number} came to another queue");
                (*next, rest) = (record.queue_offset + 1, &rest[size..]);
            }
        }
    }
    Ok(())
}

/// Sends one message with these properties; what the broker says.
fn send_one(wire: &mut Wire, properties: &str) -> SendMessageReply {
    let mut request = ask::plain_send(TOPIC, 0, b"hello");
    request.fields.put("i", properties.as_bytes());
    let reply = wire.call(request).unwrap();
    assert_eq!(reply.code, 0, "{reply:?}");
    reply.fields.read().unwrap()
}

#[test]
fn what_waits_is_listed_and_taken_back_by_handle_key_or_id() {
    let data = tempfile::tempdir().unwrap();
    let server = start(&data);
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, QUEUES)).unwrap();
    let day = 86_400_000;
    let by_handle = send_one(&mut wire, "TIMER_DELAY_SEC\u{1}3600\u{2}KEYS\u{1}a\u{2}");
    let by_id = send_one(&mut wire, &format!("TIMER_DELAY_MS\u{1}{day}\u{2}KEYS\u{1}b\u{2}"));
    send_one(&mut wire, "DELAY\u{1}18\u{2}KEYS\u{1}c\u{2}");
    let year_ms = clock::now_ms() + 365 * day;
    send_one(&mut wire, &format!("TIMER_DELIVER_MS\u{1}{year_ms}\u{2}KEYS\u{1}d\u{2}"));
    let keys = |wire: &mut Wire, count: usize| {
        let request = ListTimers {
            key: None,
            topic: Some(TOPIC.to_owned()),
            from_ms: None,
            until_ms: None,
            max_num: 9,
            after: None,
        };
        let started = clock::instant();
        loop {
            let (_, body) = wire.ask(&request).unwrap();
            let list: TimerList = json::read(&body).unwrap();
            let keys: String = list.timers.iter().map(|timer| timer.keys.as_str()).collect();
            // They are entered some milliseconds after they were stored.
            if keys.len() == count || started.elapsed() > Duration::from_secs(10) {
                break keys;
            }
            a_moment();
        }
    };
    assert_eq!(keys(&mut wire, 4), "acbd", "in the order in which they are due");
    let recall = |topic: &str, handle: &str| RecallMessage {
        producer_group: None,
        topic: topic.to_owned(),
        recall_handle: handle.to_owned(),
    };
    let handle = by_handle.recall_handle.unwrap();
    let id = by_handle.transaction_id.unwrap();
    let reply = wire.ask(&recall(TOPIC, &handle)).unwrap().0;
    assert_eq!(reply.msg_id, id);
    assert_eq!(reply.region.as_deref(), Some("DefaultRegion"), "clients trace only with a region");
    for (topic, handle) in [("other", handle.as_str()), (TOPIC, "djEgdA=="), (TOPIC, "")] {
        assert!(wire.ask(&recall(topic, handle)).is_err(), "{topic} {handle}");
    }
    let cancel = |wire: &mut Wire, key: &str| {
        let request = CancelTimers { topic: TOPIC.to_owned(), key: key.to_owned() };
        wire.ask(&request).unwrap().0.cancelled
    };
    assert_eq!(cancel(&mut wire, &by_id.transaction_id.unwrap()), 1);
    assert_eq!((cancel(&mut wire, "d"), cancel(&mut wire, "nobody")), (1, 0));
    assert_eq!(keys(&mut wire, 1), "c", "what was taken back is listed no more");
}

#[test]
fn a_message_that_was_taken_back_does_not_come_and_the_others_do() {
    let data = tempfile::tempdir().unwrap();
    let server = start(&data);
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    let due_ms = clock::now_ms() + 1500;
    for number in 0..9 {
        let sent = send_one(
            &mut wire,
            &format!("TIMER_DELIVER_MS\u{1}{due_ms}\u{2}KEYS\u{1}{number}\u{2}"),
        );
        if number % 3 == 1 {
            let topic = TOPIC.to_owned();
            let recall_handle = sent.recall_handle.unwrap();
            wire.ask(&RecallMessage { producer_group: None, topic, recall_handle }).unwrap();
        }
    }
    let consumed: Consumed = ("timer-readers".to_owned(), TOPIC.to_owned(), 0);
    let started = clock::instant();
    let mut keys = String::new();
    while keys.len() < 6 {
        assert!(started.elapsed() < PATIENCE, "only {keys} came");
        keys.clear();
        let reply = wire.call(ask::request(&ask::pull(&consumed, 0))).unwrap();
        let mut rest = reply.body.as_ref();
        while !rest.is_empty() {
            let (record, size) = Record::decode(rest).unwrap();
            assert!(record.store_timestamp >= due_ms);
            keys.push_str(properties::get_str(record.properties, "KEYS").unwrap());
            rest = &rest[size..];
        }
        a_moment();
    }
    assert_eq!(keys, "023568");
}

#[test]
#[ignore = "needs libfaketime"]
fn a_clock_that_leaps_brings_nothing_early_and_stops_nothing() {
    let data = tempfile::tempdir().unwrap();
    let shift = data.path().join("shift");
    let set = |seconds: i64| std::fs::write(&shift, format!("{seconds:+}")).unwrap();
    set(0);
    let mut command = Standalone::command(&data.path().join("data"), &[]);
    faketime::preload(&mut command).unwrap().env("FAKETIME_TIMESTAMP_FILE", &shift);
    command.env("FAKETIME_NO_CACHE", "1");
    let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    let mut next = 0;
    let hour = 3600;
    for leap in [hour, -hour, 24 * 365 * 24 * hour] {
        let started = clock::instant();
        let due_ms = clock::now_ms() + 1000;
        send_one(&mut wire, "TIMER_DELAY_MS\u{1}1000\u{2}");
        send_one(&mut wire, &format!("TIMER_DELIVER_MS\u{1}{due_ms}\u{2}"));
        set(leap);
        send_one(&mut wire, "TIMER_DELAY_MS\u{1}1100\u{2}");
        let consumed: Consumed = ("timer-readers".to_owned(), TOPIC.to_owned(), 0);
        for _ in 0..3 {
            while wire.call(ask::request(&ask::pull(&consumed, next))).unwrap().body.is_empty() {
                assert!(started.elapsed() < PATIENCE, "after {leap} s nothing comes");
                a_moment();
            }
            assert!(started.elapsed() >= Duration::from_millis(999), "after {leap} s one is early");
            next += 1;
        }
        set(0);
    }
}
