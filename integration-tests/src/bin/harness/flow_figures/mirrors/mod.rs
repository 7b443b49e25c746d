//! Measures mirrors: `clients/run mirror-figures`.
//! The method is in docs/internals/measurements.md.

mod site;

use std::net::SocketAddr;
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};
use integration_tests::ask;
use integration_tests::cluster::{a_moment, until_ok};
use integration_tests::link::Link;
use integration_tests::queues::{self, Reader};
use integration_tests::wire::Wire;
use remoting::clock;

use self::site::Site;
use crate::flow_figures::rows::{judge, percentile};
use crate::flow_figures::side::now;
use crate::flow_figures::usage::{cpu_seconds, cpu_since, memory_mib};

const ROUND_TRIP: Duration = Duration::from_millis(100);
const QUEUES: i32 = 8;
const MESSAGE_BYTES: usize = 1024;
const COPY_TIMEOUT: Duration = Duration::from_secs(90);
const GROUP: &str = "billing";

#[derive(Debug, Parser)]
pub(crate) struct Arguments {
    /// The rows to measure; the default is all of them.
    rows: Vec<Row>,
    /// Use a small part of the work. This checks the program, and its figures mean little.
    #[arg(long)]
    quick: bool,
    /// Use RocketMQ 5.5 as the source.
    #[arg(long)]
    stock: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Row {
    Backlog,
    Lag,
    Idle,
}

impl Arguments {
    pub(crate) fn measure(&self) -> Result<()> {
        for row in if self.rows.is_empty() { Row::value_variants() } else { &self.rows } {
            match row {
                Row::Backlog => self.backlog()?,
                Row::Lag => {
                    [Duration::ZERO, ROUND_TRIP].into_iter().try_for_each(|it| self.lag(it))?
                }
                Row::Idle => self.idle()?,
            }
        }
        Ok(())
    }

    fn size(&self, whole: u64, quick: u64) -> u64 {
        if self.quick { quick } else { whole }
    }

    fn source(&self) -> Result<Site> {
        if self.stock { Site::stock() } else { Site::ours() }
    }

    /// The rate of copying beside that of sending, and the rate over a slow link beside that over a fast one.
    fn backlog(&self) -> Result<()> {
        let messages = self.size(500_000, 8_000);
        let source = self.source()?;
        println!("backlog: {messages} messages of 1 KiB in {QUEUES} queues; messages a second");
        source.bench_send(messages)?;
        let mut to_sending = Vec::new();
        let mut to_fast_link = Vec::new();
        for _ in 0..self.size(3, 1) {
            let sent = Site::ours()?.bench_send(messages)?;
            let copied = copy(&source, source.nameserver)?;
            // The relay of a link needs CPU time too, so both rates of this comparison include it.
            let over = |round_trip| {
                let link = Link::new(source.nameserver, round_trip)?;
                copy(&source, link.address)
            };
            let fast = over(Duration::ZERO)?;
            let slow = over(ROUND_TRIP)?;
            println!(
                "  sent {sent:.0}, copied {copied:.0}; over a link {fast:.0} without delay, {slow:.0} with {ROUND_TRIP:?}"
            );
            to_sending.push(copied / sent);
            to_fast_link.push(slow / fast);
        }
        judge_at_least("copying / sending", percentile(&mut to_sending, 50), 0.5);
        judge_at_least("copying with delay / without", percentile(&mut to_fast_link, 50), 0.7);
        Ok(())
    }

    /// The time from a send at the source until a consumer at the target has the copy, at 1,000 messages a second.
    fn lag(&self, round_trip: Duration) -> Result<()> {
        let warm = self.size(3_000, 200);
        let counted = self.size(12_000, 800);
        println!("lag: {counted} messages at 1,000 a second, round trip {round_trip:?}");
        let source = self.source()?;
        let target = Site::ours()?;
        let mut wire = source.wire()?;
        let link = Link::new(source.nameserver, round_trip)?;
        wire.ask(&ask::topic("bench", QUEUES))?;
        ask::make_group(&mut wire, GROUP)?;
        ask::make_group(&mut target.wire()?, queues::GROUP)?;
        (0..QUEUES).try_for_each(|queue| queues::send(&mut wire, "bench", queue, &["0".into()]))?;
        target.mirror(if round_trip.is_zero() { source.nameserver } else { link.address })?;
        target.wait_for_messages("bench", QUEUES, QUEUES.into())?;
        offset_lag(&source, &target, 1)?;

        let per_queue = (warm + counted) / QUEUES as u64;
        let mut lags = Vec::new();
        let mut offset_lags = Vec::new();
        scope(|scope| -> Result<()> {
            let mut consumers = Vec::new();
            for queue in 0..QUEUES {
                let wire = target.wire()?;
                consumers.push(scope.spawn(move || consume(wire, queue, per_queue)));
            }
            let sender = source.wire()?;
            let producer = scope.spawn(move || produce(sender, warm + counted));
            while !producer.is_finished() {
                offset_lags.push(offset_lag(&source, &target, site::end(&mut wire, "bench", 0)?)?);
                sleep(Duration::from_millis(rand::random_range(20..500)));
            }
            let late = producer.join().expect("the producer does not panic")?;
            println!("  the slowest send was acknowledged {:.2} ms after it was due", millis(late));
            for consumer in consumers {
                let all = consumer.join().expect("a consumer does not panic")?;
                lags.extend(all.into_iter().skip(warm as usize / QUEUES as usize));
            }
            Ok(())
        })?;
        let [p50, p99, most] = [50, 99, 100].map(|percent| percentile(&mut lags, percent));
        println!("  messages: p50 {p50:.2} ms, p99 {p99:.2} ms, slowest {most:.2} ms");
        let [p50, most] = [50, 100].map(|percent| percentile(&mut offset_lags, percent));
        println!("  committed offsets: p50 {p50:.0} ms, slowest {most:.0} ms");
        judge("lag", "p99 / (20 ms + round trip)", p99 / (20.0 + millis(round_trip)), 1.0);
        Ok(())
    }

    /// The cost of topics without traffic. Each has one message, which a group has consumed.
    fn idle(&self) -> Result<()> {
        const IDLE_QUEUES: i32 = 4;
        let [settling, period] = [30, self.size(30, 10)].map(Duration::from_secs);
        let topics: Vec<String> =
            (0..self.size(2_000, 20)).map(|it| format!("bench-{it}")).collect();
        println!("idle: {} topics with {IDLE_QUEUES} queues each, for {period:?}", topics.len());
        let source = self.source()?;
        let target = Site::ours()?;
        let mut wire = source.wire()?;
        ask::make_group(&mut wire, GROUP)?;
        for topic in &topics {
            wire.ask(&ask::topic(topic, IDLE_QUEUES))?;
            queues::send(&mut wire, topic, 0, &["0".into()])?;
            wire.ask(&ask::update_offset(&(GROUP.into(), topic.clone(), 0), 1))?;
        }
        target.mirror(source.nameserver)?;
        topics.iter().try_for_each(|topic| target.wait_for_messages(topic, 1, 1))?;
        sleep(settling);

        let log_end = |site: &Site| ask::status(&mut site.wire()?, "commitLogMaxOffset");
        let logs_before = log_end(&source)? + log_end(&target)?;
        let before = [cpu_seconds(target.processes())?, cpu_seconds(source.processes())?];
        sleep(period);
        let percent = |seconds: f64| 100.0 * seconds / period.as_secs_f64();
        let [proxy, broker] = cpu_since(target.processes(), before[0])?.map(percent);
        let [_, remote] = cpu_since(source.processes(), before[1])?.map(percent);
        let written = log_end(&source)? + log_end(&target)? - logs_before;
        let [proxy_mib, _] = memory_mib(target.processes())?;
        println!(
            "  proxy {proxy:.2} % of a core and {proxy_mib:.0} MiB, its broker {broker:.2} %, the source's broker {remote:.2} %"
        );
        judge("idle", "CPU of proxy and broker / 2 % of a core", (proxy + broker) / 2.0, 1.0);
        judge("idle", "bytes written to both logs", written as f64, 0.0);
        Ok(())
    }
}

/// Copies the topic `bench` into a new cluster. Returns the rate from the topic's creation until the last copy.
fn copy(source: &Site, nameserver: SocketAddr) -> Result<f64> {
    let messages = site::messages(&mut source.wire()?, "bench", QUEUES)?;
    let target = Site::ours()?;
    let mut wire = target.wire()?;
    target.mirror(nameserver)?;
    until_ok("the topic at the target", || target.route("bench"))?;
    let started = clock::instant();
    let before = site::messages(&mut wire, "bench", QUEUES)?;
    ensure!(before < messages, "the backlog is too small to measure");
    loop {
        let copied = site::messages(&mut wire, "bench", QUEUES)?;
        ensure!(copied <= messages, "{messages} messages became {copied} copies");
        if copied == messages {
            return Ok((messages - before) as f64 / started.elapsed().as_secs_f64());
        }
        ensure!(
            started.elapsed() < COPY_TIMEOUT,
            "only {copied} of {messages} messages were copied"
        );
        a_moment();
    }
}

/// Sends one message each millisecond. Its body has the time at which it was due, so a late send counts as lag.
/// Returns the longest time from then until the acknowledgement.
fn produce(mut wire: Wire, count: u64) -> Result<Duration> {
    let started = now();
    let mut late = Duration::ZERO;
    for index in 0..count {
        let due = started + Duration::from_millis(index);
        sleep(due.saturating_sub(now()));
        let body = format!("{:<MESSAGE_BYTES$}", due.as_micros());
        queues::send(&mut wire, "bench", (index % QUEUES as u64) as i32, &[body])?;
        late = late.max(now().saturating_sub(due));
    }
    Ok(late)
}

/// Returns the lag in milliseconds of `count` messages that follow the first one of a queue.
fn consume(mut wire: Wire, queue: i32, count: u64) -> Result<Vec<f64>> {
    let mut reader = Reader::new("bench", queue);
    let mut lags = Vec::new();
    while lags.len() as u64 <= count {
        let pulled = reader.pull(&mut wire, Duration::from_secs(20), |record| {
            let due = String::from_utf8_lossy(record.body).trim_end().parse().unwrap_or_default();
            lags.push(millis(now().saturating_sub(Duration::from_micros(due))));
        })?;
        ensure!(pulled > 0, "queue {queue} has only {} copies", lags.len());
    }
    Ok(lags.split_off(1))
}

/// Commits an offset at the source, and returns the milliseconds until the target has it.
fn offset_lag(source: &Site, target: &Site, offset: i64) -> Result<f64> {
    let queue = (GROUP.to_owned(), "bench".to_owned(), 0);
    let mut wire = target.wire()?;
    source.wire()?.ask(&ask::update_offset(&queue, offset))?;
    let started = clock::instant();
    until_ok("the translated offset", || {
        let found = wire.ask(&ask::query_offset(&queue))?.0.offset;
        ensure!(found == offset, "the offset is {found} instead of {offset}");
        Ok(millis(started.elapsed()))
    })
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn judge_at_least(figure: &str, value: f64, limit: f64) {
    let verdict = if value >= limit { "met" } else { "MISSED" };
    println!("backlog: {figure}: {value:.3}; goal at least {limit:.3}: {verdict}");
}
