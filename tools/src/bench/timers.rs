//! Measures how fast a broker delivers delayed messages to their topic when all are due at the same moment.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use remoting::clock;

use super::figures::{self, Figures};
use super::target::{self, Target};
use super::wire::Wire;
use super::{limits, process, send};

const QUEUES: i32 = 8;
/// How often the ends of the queues are asked for.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// A broker that delivers nothing for so long has lost the rest.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Messages a second that every server takes, once it has had so many milliseconds: a cold JVM on slow cores, too.
const ACCEPTED_PER_SECOND: u64 = 5_000;
const WARM_AFTER_MS: u64 = 8_000;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(super) target: Target,
    /// Number of messages that are due at the same time
    #[arg(long = "messages", value_name = "N", default_value_t = 200_000)]
    pub(super) count: u64,
    /// Message size in bytes
    #[arg(long, default_value_t = 1024, value_parser = limits::message_size())]
    pub(super) size: usize,
    /// Topic name
    #[arg(short, long, default_value = "bench-timers", value_parser = cli::names::topic)]
    pub(super) topic: String,
}

pub(super) fn run(args: &Args) -> Result<Figures> {
    let address = args.target.address()?;
    let mut wire = Wire::connect(&address)?;
    target::create_topics(&mut wire, std::slice::from_ref(&args.topic), QUEUES)?;
    let delivered = |wire: &mut Wire| -> Result<u64> {
        let ends = (0..QUEUES).map(|queue_id| target::offsets(wire, &args.topic, queue_id));
        ends.map(|ends| ends.map(|(_, end)| end.unsigned_abs())).sum()
    };
    let before = delivered(&mut wire)?;
    let wait_ms = WARM_AFTER_MS + args.count * 1000 / ACCEPTED_PER_SECOND;
    let due_ms = clock::now_ms() + wait_ms.cast_signed();
    let load = send::Load {
        size: args.size,
        topic: args.topic.clone(),
        queues: QUEUES,
        warmup: 0.0,
        duration: wait_ms as f64 / 1000.0,
        count: Some(args.count),
        deliver_ms: Some(due_ms),
        ..send::Load::default()
    };
    let sent = send::run(&send::Args { target: args.target.clone(), load })?;
    ensure!(
        sent.messages >= args.count,
        "the server accepted only {} of {} messages in time",
        sent.messages,
        args.count
    );
    let left_ms = due_ms - clock::now_ms();
    ensure!(left_ms > 0, "sending the messages took longer than their delay; reduce --count");
    thread::sleep(Duration::from_millis(left_ms.unsigned_abs()));
    let watch = || args.target.server_pid.map(process::of).transpose();
    let client = process::own()?;
    let server = watch()?;
    let start = clock::instant();
    let mut arrived = 0;
    let mut heard = start;
    while arrived < args.count {
        thread::sleep(LOOK_EVERY);
        let now = delivered(&mut wire)? - before;
        if now > arrived {
            (arrived, heard) = (now, clock::instant());
        }
        ensure!(
            heard.elapsed() < SILENCE_MAX,
            "only {arrived} of {} delayed messages were delivered",
            args.count
        );
    }
    let figures = Figures {
        workload: format!(
            "timers: {} messages of {} B, all due at the same time",
            args.count, args.size
        ),
        messages: arrived,
        bytes: arrived * args.size as u64,
        seconds: start.elapsed().as_secs_f64(),
        timed: "delivery",
        ..Figures::default()
    };
    let mut latency = figures::histogram();
    figures::record(&mut latency, start.elapsed().as_nanos() as u64);
    Ok(figures.complete(&latency, (client, process::own()?), server.zip(watch()?)))
}
