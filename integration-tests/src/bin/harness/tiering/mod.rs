//! Measures tiered storage over a directory on real brokers: ours, and beside it RocketMQ's if wanted.
//! `cargo run --release -p integration-tests -- tiering [MIB] [stock] [no-latency]`;
//! with many small log files, `… -- [MIB] month`; with an S3 server, `… -- [MIB] s3` or `… -- [MINUTES] soak`.

mod cloud;
mod month;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration_tests::ask::status;
use integration_tests::cluster::{self, PATIENCE, Standalone};
use integration_tests::wire::Wire;
use integration_tests::{ask, scrape, stock};
use protocol::frame::Command;
use protocol::header::pull::PullMessage;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use tempfile::TempDir;

pub(crate) const BODY: [u8; 1024] = [b'x'; 1024];
pub(crate) const MIB: f64 = (1 << 20) as f64;
pub(crate) const QUEUES: i32 = 8;
const TOPICS: usize = 10_000;
/// Sends that are timed in a round, one each millisecond: for as long as a log file takes to be uploaded.
const SENDS: u32 = 5000;
/// The host of a virtual machine delays more than one request in a hundred at times, so the median of rounds counts.
const ROUNDS: usize = 5;
/// A reader with a consumer behind it pulls this often: 32 messages each time, about 3 MiB/s.
const PULL_PAUSE: Duration = Duration::from_millis(10);
/// What the broker allows limited readers in five seconds: 20 MiB/s together, stock's `globalColdReadThreshold`.
const COLD_THRESHOLD: usize = 100 << 20;
/// Their name, how long they pause, and whether the broker limits them.
const READERS: [(&str, Option<Duration>, bool); 4] = [
    ("no", None, false),
    ("8 paced", Some(PULL_PAUSE), false),
    ("8 unpaced", Some(Duration::ZERO), false),
    ("8 limited", Some(Duration::ZERO), true),
];

/// One of our brokers.
pub(crate) struct Ours {
    pub(crate) server: Standalone,
    data: TempDir,
}

pub(crate) fn main(arguments: &[String]) -> Result<()> {
    let number: Option<usize> = arguments.iter().find_map(|it| it.parse().ok());
    let has = |word: &str| arguments.iter().any(|it| it == word);
    row("workload", "goal", "measured");
    row("---", "---", "---");
    if has("soak") {
        return cloud::soak(Duration::from_secs(60 * number.unwrap_or(6) as u64));
    }
    let mib = number.unwrap_or(1024);
    ensure!(mib >= 16, "at least 16 MiB are needed");
    let messages = mib << 10;
    if has("s3") {
        return cloud::measure(messages);
    }
    if has("month") {
        return month::measure(messages);
    }
    let local = Ours::start(messages, false)?;
    fill(local.server.broker, "old", messages)?;
    row("switched off: threads", "0", &local.uploaders_cpu()?.len().to_string());

    let tiered = Ours::start(messages, true)?;
    fill(tiered.server.broker, "old", messages)?;
    tiered.move_away()?;
    let gib = tiered.bytes("upload")? / MIB / 1024.0;
    let cpu = tiered.uploaders_cpu()?.iter().sum::<f64>() / gib;
    row("CPU of moving 1 GiB, read back included", "≤ 2.5 s", &format!("{cpu:.2} s"));
    let [from_disk, from_archive] = speeds([local.server.broker, tiered.server.broker], messages)?;
    let of = |other: f64| {
        format!("{:.2}× ({from_archive:.0} and {other:.0} MiB/s)", from_archive / other)
    };
    row("reading one topic, against the local disk", "≥ 0.7×", &of(from_disk));
    if !has("no-latency") {
        compare_latencies([&local, &tiered], messages / 8)?;
    }
    drop((local, tiered));
    row(
        "bytes moved for one topic of 10,000",
        "≤ 1.1×",
        &format!("{:.2}×", one_of_many(messages)?),
    );
    if has("stock") {
        row("reading one topic, against RocketMQ 5.5.0", "≥ 2×", &of(stock_speed(messages)?));
    }
    Ok(())
}

/// Times both brokers in turn, each after it has closed a log file of so many messages.
fn compare_latencies(brokers: [&Ours; 2], messages: usize) -> Result<()> {
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let mut round = Vec::new();
        for (_, pause, is_limited) in READERS {
            for ours in brokers {
                ours.limit_readers(is_limited)?;
                fill(ours.server.broker, "next", messages)?;
                round.push(latencies(ours.server.broker, pause)?);
            }
            brokers[1].wait_for_uploads()?;
        }
        rounds.push(round);
    }
    for (at, what) in ["sends", "tail pulls"].into_iter().enumerate() {
        let sorted = |case: usize| {
            let mut times: Vec<_> = rounds.iter().map(|round| round[case].0[at]).collect();
            times.sort_unstable();
            times
        };
        let spread = |times: &[Duration]| {
            format!("{:.0?} ({:.0?} to {:.0?})", times[ROUNDS / 2], times[0], times[ROUNDS - 1])
        };
        let idle = sorted(0);
        row(&format!("p99 of {what}, alone"), "", &spread(&idle));
        for (number, (readers, ..)) in READERS.into_iter().enumerate() {
            let local = sorted(2 * number);
            let busy = sorted(2 * number + 1);
            let [of_idle, of_local] =
                [&idle, &local].map(|it| busy[ROUNDS / 2].div_duration_f64(it[ROUNDS / 2]));
            let measured = format!(
                "{}: {of_idle:.2}× alone, {of_local:.2}× with local readers",
                spread(&busy)
            );
            row(&format!("p99 of {what}, with uploads and {readers} readers"), "≤ 1.2×", &measured);
        }
    }
    for (number, (readers, ..)) in READERS.into_iter().enumerate().skip(1) {
        let mut speeds: Vec<_> = rounds.iter().map(|round| round[2 * number + 1].1).collect();
        speeds.sort_unstable_by(f64::total_cmp);
        let measured = format!("{:.0} MiB/s", speeds[ROUNDS / 2]);
        row(&format!("{readers} readers together, meanwhile"), "", &measured);
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "this is what the command says")]
pub(crate) fn row(workload: &str, goal: &str, measured: &str) {
    println!("| {workload} | {goal} | {measured} |");
}

impl Ours {
    /// With log files of an eighth of what is sent.
    pub(crate) fn start(messages: usize, is_tiered: bool) -> Result<Self> {
        let data = tempfile::tempdir()?;
        let archive = data.path().join("archive").display().to_string();
        let file_bytes = (messages * BODY.len() / 8).min(1 << 30);
        // A log file takes four seconds.
        let speed = (messages * BODY.len() / 30).to_string();
        let tiered = [
            ("tieredStoreFilePath", &*archive),
            ("fileReservedTime", "0"),
            ("tieredStoreMaxBytesPerSecond", &speed),
        ];
        Self::start_with(data, file_bytes, if is_tiered { &tiered } else { &[] })
    }

    pub(crate) fn start_with(
        data: TempDir,
        file_bytes: usize,
        more: &[(&str, &str)],
    ) -> Result<Self> {
        let file_bytes = file_bytes.to_string();
        let settings = [
            ("httpPort", "0"),
            ("flushDiskType", "ASYNC_FLUSH"),
            ("mappedFileSizeCommitLog", &file_bytes),
        ];
        Ok(Self { server: Standalone::start(data.path(), &[&settings, more].concat())?, data })
    }

    /// Waits until every message has left the log.
    pub(crate) fn move_away(&self) -> Result<()> {
        let mut wire = Wire::connect(self.server.broker)?;
        let end = status(&mut wire, "commitLogMaxOffset")?;
        let log = self.data.path().join("store/commitlog");
        let file_bytes = std::fs::read_dir(log)?
            .flatten()
            .filter_map(|it| Some(it.metadata().ok()?.len()))
            .max();
        let rest = end.next_multiple_of(file_bytes.context("there is no log")?) - end;
        fill(self.server.broker, "filler", rest as usize / BODY.len() + 1)?;
        until("log files stay on the local disk", || {
            wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new())?;
            Ok(status(&mut wire, "commitLogMinOffset")? >= end)
        })
    }

    /// Switches cold data flow control. Of the local log, little is left that is not cold.
    fn limit_readers(&self, is_limited: bool) -> Result<()> {
        let keys = format!(
            "coldDataFlowControlEnable={is_limited}\ncgColdReadThreshold={COLD_THRESHOLD}\naccessMessageInMemoryHotRatio=1"
        );
        let mut wire = Wire::connect(self.server.broker)?;
        wire.ask_plain(RequestCode::UpdateBrokerConfig, keys.into_bytes()).map(drop)
    }

    fn wait_for_uploads(&self) -> Result<()> {
        let mut wire = Wire::connect(self.server.broker)?;
        until("uploads do not end", || Ok(status(&mut wire, "tieredStoreWaitingFiles")? == 0))
    }

    /// Bytes of all requests to the object store in one direction.
    fn bytes(&self, direction: &str) -> Result<f64> {
        let metrics = scrape::get(scrape::port(&self.server.process)?, "/metrics")?;
        let name = format!("rocketmq_tiered_store_provider_{direction}_bytes_sum");
        Ok(metrics.lines().filter_map(|line| scrape::value(line, &[&name])).sum())
    }

    /// Seconds of CPU of each thread that works for an object store.
    fn uploaders_cpu(&self) -> Result<Vec<f64>> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.server.process.id()))?;
        let seconds = threads.flatten().filter_map(|thread| {
            let stat = std::fs::read_to_string(thread.path().join("stat")).ok()?;
            let (_, rest) =
                stat.split_once("(store-tier) ").or_else(|| stat.split_once("(object-store) "))?;
            let ticks = rest.split(' ').skip(11).take(2).filter_map(|it| it.parse::<f64>().ok());
            Some(ticks.sum::<f64>() / 100.0)
        });
        Ok(seconds.collect())
    }
}

fn until(otherwise: &str, mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
    let started = clock::instant();
    while !is_so()? {
        ensure!(started.elapsed() < 20 * PATIENCE, "{otherwise}");
        std::thread::sleep(Duration::from_millis(500));
    }
    Ok(())
}

/// Makes many requests, some at a time.
fn call_all(
    broker: SocketAddr,
    count: usize,
    request: impl Fn(usize) -> Command<'static>,
) -> Result<()> {
    let mut wire = Wire::connect(broker)?;
    for first in (0..count).step_by(64) {
        let numbers = first..count.min(first + 64);
        for number in numbers.clone() {
            wire.push(request(number));
        }
        wire.flush()?;
        for _ in numbers {
            let reply = wire.receive()?;
            ensure!(reply.code == 0, "a request was refused: {reply:?}");
        }
    }
    Ok(())
}

pub(crate) fn fill(broker: SocketAddr, topic: &str, messages: usize) -> Result<()> {
    Wire::connect(broker)?.ask(&ask::topic(topic, QUEUES))?;
    call_all(broker, messages, |number| ask::plain_send(topic, number as i32 % QUEUES, &BODY))
}

/// Reads a queue from an offset to its end, or as long as `goes_on`, and checks each message; messages and bytes.
fn read(
    broker: SocketAddr,
    topic: &str,
    start: (i32, i64),
    goes_on: impl Fn() -> bool,
) -> Result<(usize, usize)> {
    read_checked(broker, topic, start, goes_on, |record| record.body == BODY)
}

fn read_checked(
    broker: SocketAddr,
    topic: &str,
    (queue_id, from): (i32, i64),
    goes_on: impl Fn() -> bool,
    is_right: impl Fn(&Record<'_>) -> bool,
) -> Result<(usize, usize)> {
    let mut wire = Wire::connect(broker)?;
    let mut next = from;
    let mut bytes = 0;
    let begun = clock::instant();
    while goes_on() {
        let pull = PullMessage::everything("readers", topic, queue_id, next, 32);
        let reply = wire.call(ask::request(&pull))?;
        if reply.code == ReplyCode::PullNotFound.to_wire() {
            break;
        }
        // Stock's tiered store answers so now and then, and its clients ask again.
        if reply.code == ReplyCode::PullRetryImmediately.to_wire() && begun.elapsed() < PATIENCE {
            continue;
        }
        ensure!(reply.code == 0, "a pull at {next} was refused: {reply:?}");
        let mut rest = reply.body.as_ref();
        bytes += rest.len();
        while !rest.is_empty() {
            let (record, size) = Record::decode(rest)?;
            ensure!(record.queue_offset == next && is_right(&record), "{next} is wrong");
            (rest, next) = (&rest[size..], next + 1);
        }
    }
    Ok(((next - from) as usize, bytes))
}

/// MiB a second of one reader of each broker, in the best of three passes in turn.
pub(crate) fn speeds<const N: usize>(
    brokers: [SocketAddr; N],
    messages: usize,
) -> Result<[f64; N]> {
    let pass = |broker| -> Result<f64> {
        let started = clock::instant();
        let mut bytes = 0;
        for queue_id in 0..QUEUES {
            let (found, more) = read(broker, "old", (queue_id, 0), || true)?;
            ensure!(found == messages / QUEUES as usize, "only {found} messages were read");
            bytes += more;
        }
        Ok(bytes as f64 / MIB / started.elapsed().as_secs_f64())
    };
    let mut best = [0.0; N];
    for _ in 0..3 {
        for (best, broker) in best.iter_mut().zip(brokers) {
            *best = pass(broker)?.max(*best);
        }
    }
    Ok(best)
}

/// The 99th percentile of sends and of pulls of the message just sent, beside readers that pause so long; and the
/// MiB a second of those.
fn latencies(broker: SocketAddr, readers: Option<Duration>) -> Result<([Duration; 2], f64)> {
    let runs = AtomicBool::new(true);
    let started = clock::instant();
    let goes_on = || {
        std::thread::sleep(readers.unwrap_or_default());
        runs.load(Ordering::Relaxed)
    };
    let reader = |queue_id| -> Result<usize> {
        if readers.is_some() {
            give_way()?;
        }
        let mut bytes = 0;
        while readers.is_some() && goes_on() {
            bytes += read(broker, "old", (queue_id, 0), goes_on)?.1;
        }
        Ok(bytes)
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..QUEUES).map(|id| scope.spawn(move || reader(id))).collect();
        let timed = time_sends(broker);
        runs.store(false, Ordering::Relaxed);
        let bytes: Result<usize> =
            threads.into_iter().map(|it| it.join().expect("a reader panics")).sum();
        Ok((timed?, bytes? as f64 / MIB / started.elapsed().as_secs_f64()))
    })
}

/// Consumers have machines of their own. Here their threads get a core only when nobody else wants it.
fn give_way() -> Result<()> {
    let thread = std::fs::read_link("/proc/thread-self")?;
    let mut chrt = std::process::Command::new("chrt");
    chrt.args(["--idle", "--pid", "0"]).arg(thread.file_name().context("a thread has no id")?);
    ensure!(chrt.status().context("cannot run chrt")?.success(), "chrt has failed");
    Ok(())
}

fn time_sends(broker: SocketAddr) -> Result<[Duration; 2]> {
    let mut wire = Wire::connect(broker)?;
    let mut sends = Vec::new();
    let mut pulls = Vec::new();
    wire.ask(&ask::topic("new", 1))?;
    for _ in 0..SENDS {
        let started = clock::instant();
        let offset = ask::send_one(&mut wire, "new", 0)?.queue_offset;
        let sent = started.elapsed();
        wire.ask(&PullMessage::everything("readers", "new", 0, offset, 1))?;
        pulls.push(started.elapsed() - sent);
        sends.push(sent);
        std::thread::sleep(Duration::from_millis(1).saturating_sub(started.elapsed()));
    }
    Ok([sends, pulls].map(|mut times| *times.select_nth_unstable(SENDS as usize * 99 / 100).1))
}

/// Bytes that come from the object store for each byte of a topic.
fn one_of_many(messages: usize) -> Result<f64> {
    let ours = Ours::start(messages, true)?;
    let broker = ours.server.broker;
    let topic = |number| format!("topic-{}", number % TOPICS);
    call_all(broker, TOPICS, |number| ask::request(&ask::topic(&topic(number), 1)))?;
    call_all(broker, messages, |number| ask::plain_send(&topic(number), 0, &BODY))?;
    ours.move_away()?;
    // Reading back what is uploaded would count as well.
    ours.wait_for_uploads()?;
    let before = ours.bytes("download")?;
    let (_, bytes) = read(broker, &topic(77), (0, 0), || true)?;
    Ok((ours.bytes("download")? - before) / bytes as f64)
}

fn stock_speed(messages: usize) -> Result<f64> {
    let home = tempfile::tempdir()?;
    let archive = home.path().join("archive");
    let (_nameserver, address) = cluster::nameserver(&home.path().join("names"))?;
    let provider = "org.apache.rocketmq.tieredstore.provider.PosixFileSegment";
    let settings = [
        ("messageStorePlugIn", "org.apache.rocketmq.tieredstore.TieredMessageStore"),
        ("tieredBackendServiceProvider", provider),
        ("tieredStoreFilePath", &archive.display().to_string()),
        ("tieredStorageLevel", "FORCE"),
        ("brokerFastFailureEnable", "false"),
        ("osPageCacheBusyTimeOutMills", "60000"),
    ];
    let (_broker, broker) = stock::broker_with(home.path(), address, "stock", &settings)?;
    fill(broker, "old", messages)?;
    let sent = status(&mut Wire::connect(broker)?, "commitLogMaxOffset")?;
    until("the stock broker does not upload", || Ok(bytes_below(&archive) >= sent))?;
    Ok(speeds([broker], messages)?[0])
}

fn bytes_below(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_below(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}
