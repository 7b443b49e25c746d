//! Topics with their own retention, in both clusters: a journal that is kept for a week, and ticks that expire in seconds.
//!
//! The main cluster keeps the journal in tiered storage, and the standalone server in kept files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::{JoinHandle, sleep, spawn};

use anyhow::{Result, ensure};
use integration_tests::wire::Wire;
use integration_tests::{ask, retention};
use remoting::clock;

use crate::soak::direct::Master;
use crate::soak::paths::Run;
use crate::soak::site::{ADMIN, MIRROR_NAMESERVER, NAMESERVERS};

/// The journal has at most this many messages, so that it fits on the disks in a run of any length.
const JOURNAL_MAX: i64 = 5000;
const CHECK_INTERVAL_MS: i64 = 10_000;
const MAIN_TICK_BYTES: usize = 4000;
/// The ticks are most of the standalone server's log, so it deletes its log files early.
const STANDALONE_TICK_BYTES: usize = 32_000;

/// Starts one client for each cluster. After the load, each ends when the journal is complete and all ticks have expired.
pub(crate) fn start(run: &Arc<Run>, has_bulk: bool) -> [JoinHandle<()>; 2] {
    // Expired ticks would make the broker rewrite objects that have holes.
    let main_tick_bytes = (!has_bulk).then_some(MAIN_TICK_BYTES);
    let clusters: [(&str, &'static [u16], _); 2] = [
        ("main", &NAMESERVERS, main_tick_bytes),
        ("standalone", &[MIRROR_NAMESERVER], Some(STANDALONE_TICK_BYTES)),
    ];

    clusters.map(|(cluster, nameservers, tick_bytes)| {
        let run = run.clone();
        spawn(move || {
            let master = Master::new(&run, format!("retention, {cluster}"), nameservers, ADMIN);
            let journal = Journal { run: &run, cluster, acknowledged: BTreeMap::new() };
            work(master, journal, tick_bytes);
        })
    })
}

fn work(mut master: Master<'_>, mut journal: Journal<'_>, tick_bytes: Option<usize>) {
    let run = journal.run;
    let tick = tick_bytes.map(|bytes| " ".repeat(bytes));
    let entry_interval_ms = (run.end_ms - clock::now_ms()) / JOURNAL_MAX;
    let mut next_entry_ms = 0;
    let mut next_check_ms = 0;
    while run.is_sending() {
        let now_ms = clock::now_ms();
        if now_ms >= next_entry_ms {
            next_entry_ms = now_ms + entry_interval_ms;
            master.attempt(|wire| journal.append(wire, now_ms));
        }
        if now_ms >= next_check_ms {
            next_check_ms = now_ms + CHECK_INTERVAL_MS;
            master.attempt(|wire| journal.check(wire));
        }
        if let Some(tick) = &tick {
            master.attempt(|wire| retention::send(wire, "ticks", tick));
        }
        sleep(run.pause);
    }

    let must_have_deleted = tick_bytes == Some(STANDALONE_TICK_BYTES);
    let last_check = |wire: &mut Wire| {
        let ticks = retention::offsets(wire, "ticks")?;
        ensure!(ticks.is_empty(), "the ticks {ticks:?} have not expired");

        let log_start = ask::status(wire, "commitLogMinOffset")?;
        ensure!(log_start > 0 || !must_have_deleted, "no log file was deleted");
        journal.check(wire)
    };
    while master.attempt(last_check).is_none() {}
}

struct Journal<'a> {
    run: &'a Run,
    cluster: &'static str,
    /// The body of each acknowledged message, by its offset.
    acknowledged: BTreeMap<i64, String>,
}

impl Journal<'_> {
    fn append(&mut self, wire: &mut Wire, now_ms: i64) -> Result<()> {
        let offset = retention::send(wire, "journal", &now_ms.to_string())?;
        if self.acknowledged.insert(offset, now_ms.to_string()).is_some() {
            self.fail(offset, "was acknowledged twice");
        }
        Ok(())
    }

    /// Reads the whole journal. A missing end is only an error of this attempt, because a new master shows it later.
    fn check(&self, wire: &mut Wire) -> Result<()> {
        let messages = retention::read(wire, "journal")?.into_iter();
        let found: BTreeMap<_, _> =
            messages.map(|message| (message.offset, message.body)).collect();
        let end = found.last_key_value().map_or(0, |(offset, _)| offset + 1);

        for (offset, body) in &self.acknowledged {
            ensure!(*offset < end, "the journal ends at {end}, before the offset {offset}");
            if found.get(offset) != Some(body) {
                self.fail(*offset, "is lost or has another message");
            }
        }
        Ok(())
    }

    fn fail(&self, offset: i64, problem: &str) {
        self.run.fail(format!("the journal, {}: the offset {offset} {problem}", self.cluster));
    }
}
