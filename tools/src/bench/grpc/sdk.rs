//! The load of an application that uses our SDK: tasks that share a producer, each sending one message after the other.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use ferromq_client::{Message, Options, Producer};
use hdrhistogram::Histogram;
use remoting::clock;
use tokio::task::JoinSet;

use super::super::figures::{self, Errors, Figures};
use super::super::process;
use super::{Target, Window};
use crate::bench::limits;

/// Send messages with the Rust SDK, from tasks that each wait for one response at a time.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(in super::super) target: Target,
    /// Number of concurrent sending tasks
    #[arg(long, default_value_t = 64)]
    tasks: usize,
    /// Message size in bytes
    #[arg(long, default_value_t = 1024, value_parser = limits::message_size())]
    size: usize,
    /// Number of runtime threads of the client
    #[arg(long, default_value_t = 1)]
    threads: usize,
}

/// What one task did.
struct Sent {
    latency: Histogram<u64>,
    errors: Errors,
}

pub(in super::super) fn run(args: &Args) -> Result<Figures> {
    ensure!(args.tasks > 0 && args.threads > 0, "--tasks and --threads must be at least 1");
    args.target.prepare()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(args.threads)
        .enable_all()
        .build()?;
    runtime.block_on(load(args))
}

async fn load(args: &Args) -> Result<Figures> {
    let Args { target, tasks, size, .. } = args;
    let options = Options::new(&target.proxy)?.plaintext();
    let producer = Arc::new(Producer::builder(options).topic(&target.topic).start().await?);
    let message = Message::builder(&target.topic, vec![b'x'; *size]).build()?;
    send(&producer, &message, *tasks, target.warmup).await?;
    let client = process::own()?;
    let server = target.used()?;
    let start = clock::instant();
    let Sent { latency, errors } = send(&producer, &message, *tasks, target.duration).await?;
    let window = Window {
        seconds: clock::instant().duration_since(start).as_secs_f64(),
        client: (client, process::own()?),
        server: server.zip(target.used()?),
    };
    let workload = format!("SDK send: {tasks} tasks share a producer, {size} B");
    Ok(window.figures(workload, (latency.len(), *size), ("send", &latency), errors))
}

/// Sends from so many tasks for so many seconds.
async fn send(
    producer: &Arc<Producer>,
    message: &Message,
    tasks: usize,
    seconds: f64,
) -> Result<Sent> {
    let end = clock::instant() + Duration::from_secs_f64(seconds);
    let mut senders = JoinSet::new();
    for _ in 0..tasks {
        let producer = producer.clone();
        let message = message.clone();
        senders.spawn(async move {
            let mut sent = Sent { latency: figures::histogram(), errors: Errors::new() };
            loop {
                let begun = clock::instant();
                if begun >= end {
                    return sent;
                }
                match producer.send(&message).await {
                    Ok(_) => {
                        let took = clock::instant().duration_since(begun);
                        figures::record(&mut sent.latency, took.as_nanos() as u64);
                    }
                    Err(error) => *sent.errors.entry(error.to_string()).or_default() += 1,
                }
            }
        });
    }
    let mut all = Sent { latency: figures::histogram(), errors: Errors::new() };
    while let Some(sent) = senders.join_next().await {
        let Sent { latency, errors } = sent?;
        all.latency.add(latency)?;
        for (error, count) in errors {
            *all.errors.entry(error).or_default() += count;
        }
    }
    Ok(all)
}
