//! Benchmarks `/metrics`: `cargo run --release -p broker --example metrics_bench -- [TOPICS] [GROUPS] [TOPICS OF A GROUP]`

#![expect(clippy::print_stdout, reason = "this is what it says")]

use std::sync::Arc;

use anyhow::{Context, Result};
use broker::config::Config;
use broker::monitoring::metrics::Metrics;
use broker::process::current::CurrentBroker;
use broker::process::load;
use broker_state::events::Event;
use broker_state::topics::plain;
use protocol::body::SubscriptionGroupConfig;
use protocol::perm;
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use store::{Batch, NewMessage, Store};
use telemetry::{Registry, SERIES_MAX};

const ROUNDS: usize = 20;

fn main() -> Result<()> {
    let mut given = std::env::args().skip(1).map(|text| text.parse::<usize>());
    let mut next = |default| given.next().unwrap_or(Ok(default)).context("numbers are expected");
    let topics = next(10_000)?;
    let groups = next(1_000)?;
    let of_group = next(10)?;
    let folder = tempfile::tempdir()?;
    let root = folder.path().display().to_string();
    let config = Config::new([("storePathRootDir".to_owned(), root)])?;
    let store = Store::open(store::Config { maintenance: false, ..config.store_settings() })?;
    let shutdown = Shutdown::new();
    let host = ([127, 0, 0, 1], 10911).into();
    let labels = Metrics::labels(&config);
    let broker = load::load(config, store, Pool::new(shutdown.clone()), host, shutdown, None)?;
    let message = NewMessage::plain(host, clock::now_ms(), &[b'x'; 100]);
    let name = |topic: usize| format!("topic-{topic:06}");
    for topic in 0..topics {
        broker.record(&[Event::Topic(plain(&name(topic), 4, perm::READ_WRITE))])?;
        let mut batch = Batch::new();
        for queue_id in 0..4 {
            let queue = broker.queue(&name(topic), queue_id)?;
            broker.store.push(&mut batch, queue, &message)?;
        }
        broker.append(&mut batch)?;
    }
    for group in 0..groups {
        let group_name = format!("group-{group:06}");
        let config =
            SubscriptionGroupConfig { group_name: group_name.clone(), ..Default::default() };
        let mut events = vec![Event::Group(config)];
        for topic in (0..of_group).map(|at| name((group * of_group + at) % topics)) {
            events.extend((0..4).map(|queue_id| Event::Offset {
                group: group_name.clone(),
                topic: topic.clone(),
                queue_id,
                offset: i64::from(queue_id % 2),
            }));
        }
        broker.record(&events)?;
    }
    let current = Arc::new(CurrentBroker::default());
    let registry = Registry::new(SERIES_MAX);
    current.set(&broker);
    let metrics = Metrics::new(current, None);
    registry.add(labels, move |page| metrics.write(page));
    let mut times = Vec::new();
    let before = cpu_ns()?;
    let mut bytes = 0;
    for _ in 0..ROUNDS {
        let begun = clock::instant();
        bytes = registry.text(|| begun.elapsed()).len();
        times.push(begun.elapsed());
    }
    let cpu = std::time::Duration::from_nanos((cpu_ns()? - before) / ROUNDS as u64);
    times.sort_unstable();
    println!("{topics} topics, {groups} groups with {of_group} topics each: {bytes} bytes");
    println!("median {:?}, slowest of {ROUNDS} {:?}", times[ROUNDS / 2], times[ROUNDS - 1]);
    println!("CPU of one {cpu:?}");
    Ok(())
}

/// Time that this thread has had a processor.
fn cpu_ns() -> Result<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    Ok(text.split(' ').next().unwrap_or_default().parse()?)
}
