//! The workloads that are compared, in the order in which they run.

use std::time::Duration;

use super::servers::{Flush, Kind};
use crate::bench::floor::{self, Exchange};
use crate::bench::pull;
use crate::bench::send::Load;
use crate::bench::target::{Header, Target};

/// A load that is run in pairs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) work: Work,
    pub(super) header: Header,
    pub(super) flush: Flush,
    /// Also part of the short comparison.
    pub(super) quick: bool,
    /// Servers ask who sends, and whether they may; each request is signed.
    pub(super) users: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Work {
    Send {
        connections: usize,
        depth: usize,
        topics: usize,
    },
    /// Pulls of this number of messages.
    Pull {
        batch: usize,
    },
    EndToEnd,
    /// Messages that are to be delivered 1 to 60 s later.
    Delayed,
    /// Messages that are all due at one moment.
    Deliver,
    /// 5,000 messages due a second, and how late they come.
    Late,
}

/// The measurements that are taken once for each server, instead of in alternating runs under load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum State {
    /// Write and sync speed of the disk alone, without a server
    Disk,
    /// Startup time on an empty store
    Start,
    /// Memory and CPU use of an idle server
    Idle,
    /// Memory use after many messages have been sent
    Memory,
    /// One pass over a backlog that is 3 GB behind and in the page cache, and over a fresh one
    Lagging,
    /// One pass over one topic among 100 from the disk, and the latency of sends beside it
    LaggingDisk,
    /// Restart time after kill -9, with a large commit log
    RestartLog,
    /// Restart time after kill -9, with many topics
    RestartTopics,
}

const fn send(connections: usize, depth: usize) -> Work {
    Work::Send { connections, depth, topics: 1 }
}

use Flush::{Async, Sync};
use Header::{Binary, Json};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    Row { name: "pipelined",      work: send(8, 64), header: Binary, flush: Async, quick: true, users: false },
    Row { name: "pipelined-json", work: send(8, 64), header: Json, flush: Async, quick: true, users: false },
    Row { name: "signed",         work: send(8, 64), header: Binary, flush: Async, quick: false, users: true },
    Row { name: "one",            work: send(1, 1), header: Binary, flush: Async, quick: true, users: false },
    Row { name: "one-json",       work: send(1, 1), header: Json, flush: Async, quick: false, users: false },
    Row { name: "topics-1000",    work: Work::Send { connections: 8, depth: 64, topics: 1000 }, header: Binary, flush: Async, quick: false, users: false },
    Row { name: "pull",           work: Work::Pull { batch: 32 }, header: Binary, flush: Async, quick: true, users: false },
    Row { name: "pull-256",       work: Work::Pull { batch: 256 }, header: Binary, flush: Async, quick: false, users: false },
    Row { name: "e2e",            work: Work::EndToEnd, header: Binary, flush: Async, quick: true, users: false },
    Row { name: "sync",           work: send(8, 64), header: Binary, flush: Sync, quick: true, users: false },
    Row { name: "sync-json",      work: send(8, 64), header: Json, flush: Sync, quick: false, users: false },
    Row { name: "sync-1",         work: send(1, 1), header: Binary, flush: Sync, quick: true, users: false },
    Row { name: "sync-16",        work: send(16, 1), header: Binary, flush: Sync, quick: false, users: false },
    Row { name: "sync-128",       work: send(128, 1), header: Binary, flush: Sync, quick: false, users: false },
    Row { name: "timers-send",    work: Work::Delayed, header: Binary, flush: Async, quick: false, users: false },
    Row { name: "timers-deliver", work: Work::Deliver, header: Binary, flush: Async, quick: false, users: false },
    Row { name: "timers-late",    work: Work::Late, header: Binary, flush: Async, quick: false, users: false },
];

impl Row {
    /// Writing without mmap changes stock's synchronous flushes; asynchronous ones it leaves alone.
    pub(super) fn concerns(&self, kind: Kind) -> bool {
        kind != Kind::StockPwrite || self.flush == Sync
    }

    /// The bare loop that corresponds to this row. The delivery of delayed messages has none.
    pub(super) fn floor(&self) -> Option<floor::Load> {
        let send = Exchange::Send { sync: self.flush == Sync };
        let (connections, depth, exchange, pause) = match self.work {
            Work::Send { connections, depth, .. } => (connections, depth, send, Duration::ZERO),
            Work::Delayed => (8, 64, send, Duration::ZERO),
            Work::Pull { batch } => (4, 2, Exchange::Pull { batch }, Duration::ZERO),
            Work::EndToEnd => (1, 1, Exchange::Relay, Duration::from_millis(2)),
            Work::Deliver | Work::Late => return None,
        };
        Some(floor::Load { connections, depth, exchange, pause })
    }
}

/// A load of messages of 1 KiB to one topic.
pub(super) fn load(topic: &str, connections: usize, depth: usize) -> Load {
    Load {
        connections,
        depth,
        topic: topic.to_owned(),
        warmup: 0.0,
        duration: 0.0,
        ..Load::default()
    }
}

/// One pass over the eight queues of a topic, with pulls of 32 messages.
pub(super) fn pulls(target: Target, topic: &str) -> pull::Args {
    pull::Args {
        target,
        connections: 4,
        depth: 2,
        batch: 32,
        topic: topic.to_owned(),
        queues: 8,
        passes: Some(1),
        warmup: 0.0,
        duration: 300.0,
    }
}
