//! Random moves, restarts and resets of one queue, with groups that pull, pop and pop in order, against a model.

use std::collections::BTreeSet;

use integration_tests::ask::{self, pull_flag};
use integration_tests::cluster::wait_until;
use protocol::frame::Command;
use protocol::header::offset::ResetOffset;
use protocol::header::pop::{AckMessage, ChangeInvisibleTime, PopMessage, PopMessageReply};
use protocol::header::pull::{PullMessage, PullMessageReply};
use protocol::record::Record;
use protocol::request::RequestCode;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::{NAMES, Stage};

const STEPS: usize = 150;
const MOVES_MAX: usize = 7;
const PULLING: usize = 0;
const ORDERED: usize = 2;
const GROUPS: [&str; 3] = ["pulling", "popping", "ordered"];

/// The messages of one pop.
struct Delivery {
    broker: usize,
    header: PopMessageReply,
    offsets: Vec<i64>,
}

#[derive(Default)]
struct Group {
    unacked: BTreeSet<i64>,
    in_flight: Vec<Delivery>,
}

struct Model {
    stage: Stage,
    random: StdRng,
    leader: usize,
    sent: Vec<i64>,
    groups: [Group; 3],
}

fn offsets_of(mut records: &[u8]) -> Vec<i64> {
    let mut offsets = Vec::new();
    while let Ok((record, size)) = Record::decode(records) {
        offsets.push(record.queue_offset);
        records = &records[size..];
    }
    offsets
}

impl Model {
    fn new(seed: u64) -> Self {
        let stage = Stage::with_brokers(3, 1, false);
        for (at, group) in (0..3).flat_map(|at| GROUPS.map(|group| (at, group))) {
            ask::make_group(&mut stage.wire(at), group).unwrap();
        }
        let random = StdRng::seed_from_u64(seed);
        let groups = Default::default();
        Self { stage, random, leader: 0, sent: Vec::new(), groups }
    }

    /// Right after a restart, another broker may have an outdated address, so requests are repeated.
    fn succeed(&self, at: usize, request: &Command<'static>) -> Command<'static> {
        wait_until(&format!("success of request {}", request.code), || {
            Some(self.stage.wire(at).call(request.clone()).unwrap()).filter(|it| it.code == 0)
        })
    }

    fn send(&mut self, count: usize) {
        for _ in 0..count {
            let offset = self.stage.send(self.leader, "m").unwrap();
            println!("sent {offset} to {}", NAMES[self.leader]);
            self.sent.push(offset);
            self.groups.iter_mut().for_each(|group| group.unacked.extend([offset]));
        }
    }

    fn move_to(&mut self, at: usize, with_gap: bool) {
        let command = match with_gap {
            true => format!("tools admin remappingStaticTopic -t t -b {}", NAMES[at]),
            false => format!("topic move t --queue 0 --to-broker {}", NAMES[at]),
        };
        println!("{command}");
        wait_until(&command, || self.stage.try_run(&command).status.success());
        self.leader = at;
    }

    /// The offset from which a member of the group would pull.
    fn offset(&self, group: usize) -> i64 {
        let query = ask::query_offset(&(GROUPS[group].to_owned(), "t".to_owned(), 0));
        let reply = self.succeed(self.leader, &ask::request(&query));
        reply.fields.get("offset").unwrap().parse().unwrap()
    }

    fn pull(&mut self) {
        let Some(expected) = self.groups[PULLING].unacked.first().copied() else { return };
        let consumed = (GROUPS[PULLING].to_owned(), "t".to_owned(), 0);
        let mut offset = self.offset(PULLING);
        let pulled = wait_until("a pulled message", || {
            let request = PullMessage { max_msg_nums: 3, ..ask::pull(&consumed, offset) };
            let reply = self.stage.wire(self.leader).call(ask::request(&request)).unwrap();
            offset = reply.fields.read::<PullMessageReply>().ok()?.next_begin_offset;
            Some(offsets_of(&reply.body)).filter(|it| !it.is_empty())
        });
        println!("pulled {pulled:?}");
        assert_eq!(pulled[0], expected);
        pulled
            .iter()
            .for_each(|it| assert_eq!(self.groups[PULLING].unacked.pop_first(), Some(*it)));
        if self.random.random() {
            self.succeed(self.leader, &ask::request(&ask::update_offset(&consumed, offset)));
        } else {
            let mut request = ask::pull(&consumed, offset);
            (request.sys_flag, request.commit_offset) =
                (request.sys_flag | pull_flag::COMMIT, offset);
            self.stage.wire(self.leader).call(ask::request(&request)).unwrap();
            // The query also writes the commit to the log.
            assert_eq!(self.offset(PULLING), offset);
        }
    }

    fn pop(&mut self, group: usize, broker: usize, count: i32) {
        let request = PopMessage {
            max_msg_nums: count,
            invisible_time: 3_600_000,
            init_mode: 1,
            order: Some(group == ORDERED),
            ..PopMessage::plain(GROUPS[group], "t")
        };
        let reply = self.stage.wire(broker).call(ask::request(&request)).unwrap();
        let offsets = offsets_of(&reply.body);
        let state = &mut self.groups[group];
        if offsets.is_empty() {
            return;
        }
        println!("{} popped {offsets:?} from {}", GROUPS[group], NAMES[broker]);
        assert!(offsets.iter().all(|it| state.unacked.contains(it)), "it was acknowledged");
        let is_next = state.unacked.iter().take(offsets.len()).eq(&offsets);
        assert!(is_next || group != ORDERED, "the next messages are {:?}", state.unacked);
        state.in_flight.push(Delivery { broker, header: reply.fields.read().unwrap(), offsets });
    }

    /// Acknowledges the latest delivery, or returns it for a retry. A restart may have voided its handles.
    fn settle(&mut self, group: usize, succeeds: bool) {
        let Some(Delivery { broker, header, offsets }) = self.groups[group].in_flight.pop() else {
            return;
        };
        let PopMessageReply { pop_time, invisible_time, revive_qid, .. } = header;
        for offset in offsets {
            let consumer_group = GROUPS[group].to_owned();
            let topic = "t".to_owned();
            let name = NAMES[broker];
            let extra_info =
                format!("{offset} {pop_time} {invisible_time} {revive_qid} 0 {name} 0 {offset}");
            let queue_id = 0;
            let lite_topic = None;
            let request = if succeeds {
                let ack =
                    AckMessage { consumer_group, topic, queue_id, extra_info, offset, lite_topic };
                ask::request(&ack)
            } else {
                let invisible_time = 1;
                let suspend = true;
                ask::request(&ChangeInvisibleTime {
                    consumer_group,
                    topic,
                    queue_id,
                    extra_info,
                    offset,
                    invisible_time,
                    lite_topic,
                    suspend,
                })
            };
            let code = self.stage.wire(broker).call(request).unwrap().code;
            println!("{} settled {offset}, success {succeeds}: code {code}", GROUPS[group]);
            if succeeds && code == 0 {
                self.groups[group].unacked.remove(&offset);
            }
        }
    }

    /// Resets a group to an offset on the leader, or to the first message on every broker as `mqadmin` does.
    fn reset(&mut self, group: usize, offset: Option<i64>) {
        println!("{} is reset to {offset:?}", GROUPS[group]);
        let mut brokers = if offset.is_some() { vec![self.leader] } else { vec![0, 1, 2] };
        brokers.shuffle(&mut self.random);
        let header = ResetOffset {
            group: GROUPS[group].to_owned(),
            topic: "t".to_owned(),
            queue_id: if offset.is_some() { 0 } else { -1 },
            offset,
            timestamp: 0,
            is_force: true,
        };
        let request = Command::request(RequestCode::InvokeBrokerToResetOffset.to_wire(), &header);
        for at in brokers {
            self.succeed(at, &request);
        }
        let unacked = self.sent.iter().copied().filter(|it| Some(*it) >= offset).collect();
        self.groups[group] = Group { unacked, in_flight: Vec::new() };
    }

    fn lag(&self, group: usize) -> usize {
        let rows = (0..3).flat_map(|at| self.stage.progress(at, GROUPS[group], true));
        rows.map(|it| usize::try_from(it.broker_offset - it.consumer_offset).unwrap()).sum()
    }

    /// Neither the lag nor the offset hides a message.
    fn check(&self, group: usize) {
        let name = GROUPS[group];
        let unacked = &self.groups[group].unacked;
        let offset = self.offset(group);
        let lag = self.lag(group);
        assert!(unacked.iter().all(|it| *it >= offset), "{name} is at {offset}: {unacked:?}");
        assert!(lag >= unacked.len(), "{name} has the lag {lag}: {unacked:?}");
    }

    fn step(&mut self, moves: &mut usize) {
        let random = &mut self.random;
        let group = random.random_range(0..3);
        let broker = random.random_range(0..3);
        let count = random.random_range(1..4);
        let is_rare = random.random_range(0..4) == 0;
        match random.random_range(0..100) {
            0..8 if broker != self.leader && *moves < MOVES_MAX => {
                *moves += 1;
                self.move_to(broker, is_rare);
            }
            0..25 => self.send(count),
            25..27 => {
                println!("{} restarts", NAMES[broker]);
                self.stage.restart(broker);
            }
            27..31 => {
                let offset = self.sent.choose(random).copied().filter(|_| !is_rare);
                self.reset(group, offset);
            }
            _ if group == PULLING => self.pull(),
            31..75 => self.pop(group, broker, count as i32),
            _ => self.settle(group, !is_rare),
        }
        self.check(group);
    }

    /// Every group receives the rest, and then has no lag and an offset after the last message.
    fn finish(&mut self) {
        wait_until("the remaining messages", || {
            self.pull();
            for (group, broker) in (1..3).flat_map(|group| (0..3).map(move |at| (group, at))) {
                self.pop(group, broker, 32);
                self.settle(group, true);
            }
            self.groups.iter().all(|group| group.unacked.is_empty())
        });
        let last = self.sent.last().copied();
        wait_until("a lag of 0", || {
            (0..3).all(|group| self.lag(group) == 0 && Some(self.offset(group)) > last)
        });
    }
}

#[test]
fn a_queue_that_moves_twice_and_back_skips_no_unread_segment() {
    let mut model = Model::new(0);
    for next in [1, 2, 0, 1] {
        model.send(4);
        for group in 1..3 {
            model.pop(group, model.leader, 2);
            model.settle(group, true);
            model.pop(group, model.leader, 1);
        }
        model.pull();
        model.move_to(next, false);
        (0..3).for_each(|group| model.check(group));
    }
    model.finish();
}

#[test]
fn a_queue_that_moves_back_and_on_at_once_keeps_the_offset_of_an_ordered_group() {
    let mut model = Model::new(0);
    model.send(2);
    model.pop(ORDERED, 0, 2);
    model.settle(ORDERED, true);
    model.move_to(1, false);
    model.send(4);
    model.reset(ORDERED, Some(4));

    for leader in [0, 1] {
        model.move_to(leader, false);
        assert_eq!(model.offset(ORDERED), 4, "on {}", NAMES[leader]);
        model.send(1);
    }
    model.finish();
}

#[test]
fn groups_receive_every_message_during_random_moves_restarts_and_resets() {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |it| it.parse().unwrap());
    println!("SEED={seed}");
    let mut model = Model::new(seed);
    let mut moves = 0;
    (0..STEPS).for_each(|_| model.step(&mut moves));
    model.finish();
}
