//! Measurements of a server other than workloads: startup, restart, idle state, memory.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use remoting::clock;

use super::rows::{self, State};
use super::servers::{Flush, Kind, Setting};
use super::{Comparison, fill, target};
use crate::bench::target::Header;
use crate::bench::{disk, process, send};

const MIB: f64 = 1024.0 * 1024.0;
/// How often the memory of a server under load is read.
const SAMPLE_EVERY: Duration = Duration::from_millis(10);

type Measured = Vec<(String, f64)>;

impl Comparison {
    pub(super) fn measure(&self, state: State, kind: Kind) -> Result<Measured> {
        let setting = Setting { flush: Flush::Async, pretouch: false, users: false };
        match state {
            State::Disk => bail!("the disk measurement does not apply to a server"),
            State::Start => {
                let server = self.ground.start(kind, setting)?;
                let millis = server.started_in.as_secs_f64() * 1000.0;
                Ok(vec![("start on an empty store, ms".to_owned(), millis)])
            }
            State::Idle => self.idle(kind, setting),
            State::Memory => self.memory(kind, setting),
            State::Lagging => self.lagging(kind, setting),
            State::LaggingDisk => self.lagging_on_disk(kind, setting),
            State::RestartLog => {
                let server = self.ground.start(kind, setting)?;
                let gigabytes = self.args.restart_gb;
                let count = gigabytes * 1e9 / disk::RECORD_BYTES as f64;
                fill(&server, rows::load("bench", 8, 64), count as u64)?;
                drop(server);
                let what = format!("start after kill -9, {gigabytes} GB of log, ms");
                self.restart(kind, setting, what)
            }
            State::RestartTopics => self.restart_topics(kind, setting),
        }
    }

    fn idle(&self, kind: Kind, setting: Setting) -> Result<Measured> {
        let server = self.ground.start(kind, setting)?;
        // A start has its aftermath; a JVM compiles on for seconds.
        let seconds = Duration::from_secs_f64(self.effort.idle_seconds);
        thread::sleep(seconds);
        let before = process::of(server.process.id())?;
        let start = clock::instant();
        thread::sleep(seconds);
        let after = process::of(server.process.id())?;
        let seconds = (clock::instant() - start).as_secs_f64();
        let cpu = (after.cpu_seconds - before.cpu_seconds) / seconds * 100.0;
        Ok(vec![
            ("idle CPU, % of a core".to_owned(), cpu),
            ("idle RSS, MiB".to_owned(), after.rss_bytes as f64 / MIB),
            ("idle anonymous RSS, MiB".to_owned(), after.rss_anon_bytes as f64 / MIB),
            ("threads".to_owned(), after.threads as f64),
        ])
    }

    fn memory(&self, kind: Kind, setting: Setting) -> Result<Measured> {
        let server = self.ground.start(kind, setting)?;
        let pid = server.process.id();
        let count = self.effort.memory_messages;
        let (sending, has_ended) = mpsc::channel::<()>();
        let sampler = thread::spawn(move || {
            let mut peak = 0;
            while has_ended.recv_timeout(SAMPLE_EVERY) == Err(RecvTimeoutError::Timeout) {
                peak = peak.max(process::of(pid)?.rss_anon_bytes);
            }
            anyhow::Ok(peak)
        });
        fill(&server, rows::load("bench", 8, 64), count)?;
        drop(sending);
        let peak = sampler
            .join()
            .map_err(|_| anyhow!("the thread that measures memory use panicked"))??;
        let used = process::of(pid)?;
        let messages = format!("{:.1}M messages, MiB", count as f64 / 1e6);
        let peak = peak.max(used.rss_anon_bytes);
        Ok(vec![
            (format!("peak anonymous RSS during {messages}"), peak as f64 / MIB),
            (format!("anonymous RSS after {messages}"), used.rss_anon_bytes as f64 / MIB),
            (format!("RSS after {messages}"), used.rss_bytes as f64 / MIB),
        ])
    }

    fn restart_topics(&self, kind: Kind, setting: Setting) -> Result<Measured> {
        let topics = self.args.restart_topics;
        let server = self.ground.start(kind, setting)?;
        // Stock fails at some 20,000 queue files, so that only one queue of each is written to.
        let mut load = rows::load("many", 1, 16);
        (load.topics, load.queues, load.duration) = (topics, 4, 300.0);
        load.count = Some(topics as u64);
        let target = target(&server, Header::Binary);
        let sent = send::run_first_queues(&send::Args { target, load })?;
        drop(server);
        let what = format!("start after kill -9, {topics} topics × 4 queues, ms");
        let mut measured = self.restart(kind, setting, what)?;
        let failed = sent.errors.values().sum::<u64>() as f64;
        measured.push((format!("sends refused while filling {topics} topics"), failed));
        Ok(measured)
    }

    fn restart(&self, kind: Kind, setting: Setting, what: String) -> Result<Measured> {
        let server = self.ground.start(kind, setting)?;
        Ok(vec![(what, server.started_in.as_secs_f64() * 1000.0)])
    }
}
