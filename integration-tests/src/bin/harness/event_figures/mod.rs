//! How fast a server delivers events: `event-figures FERROMQ FOLDER RULES [ROW…]`. `clients/run event-figures` runs it.
#![expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]

mod http;
mod server;

use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use http::{Connection, Target};
use server::{Server, Setup};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const ROWS: [&str; 5] = ["adding", "latency", "throughput", "isolation", "cost"];
/// Events of one run at 1,000 a second, and those at its start that are not counted.
const PACED: usize = 6000;
const WARMUP: usize = 500;
/// Requests at a time: what a target has by default.
const CONCURRENCY: usize = 32;
const SAVING_MAX: Duration = Duration::from_secs(120);

pub(crate) fn main(arguments: &[String]) -> Result<()> {
    let [binary, folder, rules, rows @ ..] = arguments else {
        return Err("usage: event-figures FERROMQ FOLDER RULES [ROW…]".into());
    };
    let setup = Setup { binary: binary.into(), folder: folder.into() };
    let rows =
        if rows.is_empty() { ROWS.to_vec() } else { rows.iter().map(|row| &**row).collect() };
    for row in rows {
        match row {
            "adding" => adding(&setup, rules.parse()?)?,
            "latency" => latency(&setup)?,
            "throughput" => throughput(&setup)?,
            "isolation" => isolation(&setup)?,
            "cost" => cost(&setup)?,
            _ => return Err(format!("`{row}` is none of {}", ROWS.join(", ")).into()),
        }
    }
    Ok(())
}

/// The rule `rN`, for events of the type `tN`.
fn rule(number: usize, url: &str) -> String {
    format!(
        r#"{{"name":"r{number}","pattern":{{"type":["t{number}"],"source":["/t"]}},
        "targets":[{{"name":"t","type":"http","timeoutMs":2000,"config":{{"url":"{url}"}}}}]}}"#
    )
}

fn event(id: usize, kind: usize) -> String {
    format!(
        r#"{{"specversion":"1.0","id":"{id}","source":"/t","type":"t{kind}","data":{}}}"#,
        data()
    )
}

/// 1 KiB of JSON.
fn data() -> String {
    format!(r#"{{"text":"{}"}}"#, "x".repeat(1013))
}

/// A server with so many rules for one target.
fn with_rules(setup: &Setup, rules: usize) -> Result<(Server, Target)> {
    let server = setup.start(true)?;
    let target = Target::start()?;
    let mut api = Connection::open(server.proxy)?;
    let rules: Vec<String> = (0..rules).map(|number| rule(number, &target.url())).collect();
    let begun = Instant::now();
    for some in rules.chunks(1000) {
        if begun.elapsed() > SAVING_MAX {
            return Err(format!("the rules were not saved within {SAVING_MAX:?}").into());
        }
        api.apply(&some.join(","))?;
    }
    Ok((server, target))
}

/// Puts 1,000 events a second, of so many types in turn. Gives the times of those that are `expected` at the target,
/// counted from when each was due: a put that is held up does not hide the wait of the next.
fn paced(server: &Server, target: &Target, kinds: usize, expected: usize) -> Result<Vec<Duration>> {
    let mut api = Connection::open(server.proxy)?;
    let mut sent = Vec::new();
    let begun = Instant::now();
    for id in 0..PACED {
        let event = event(id, id % kinds);
        let due = begun + Duration::from_millis(id as u64);
        sent.push(due.checked_duration_since(Instant::now()).map_or(due, |early| {
            sleep(early);
            Instant::now()
        }));
        api.put(&event)?;
    }
    let counted = target.take(expected)?.into_iter().filter(|(id, _)| *id >= WARMUP);
    Ok(counted.map(|(id, at)| at - sent[id]).collect())
}

fn percentile<T: Copy + PartialOrd>(values: &mut [T], percent: usize) -> T {
    values.sort_by(|a, b| a.partial_cmp(b).expect("figures are numbers"));
    values[(values.len() - 1) * percent / 100]
}

fn spread(times: &mut [Duration]) -> String {
    let [p50, p99, most] = [50, 99, 100].map(|percent| percentile(times, percent));
    format!("p50 {p50:.2?}, p99 {p99:.2?}, slowest {most:.2?}")
}

fn median(ratios: &mut [f64]) -> String {
    let [least, median, most] = [0, 50, 100].map(|percent| percentile(ratios, percent));
    format!("{median:.3} (median of {}, from {least:.3} to {most:.3})", ratios.len())
}

fn latency(setup: &Setup) -> Result<()> {
    let (server, target) = with_rules(setup, 1)?;
    let times = spread(&mut paced(&server, &target, 1, PACED)?);
    println!("put to target, 1,000/s: {times}; goal p50 1 ms, p99 5 ms");
    Ok(())
}

/// Rules are added over the API while events flow.
fn adding(setup: &Setup, rules: usize) -> Result<()> {
    let (server, target) = with_rules(setup, rules)?;
    let mut api = Connection::open(server.proxy)?;
    let done = AtomicBool::new(false);
    scope(|scope| {
        let adding = scope.spawn(|| -> Result<Vec<Duration>> {
            let mut times = Vec::new();
            while !done.load(Ordering::Relaxed) {
                let begun = Instant::now();
                api.apply(&rule(rules + times.len(), &target.url()))?;
                times.push(begun.elapsed());
                sleep(Duration::from_millis(20));
            }
            Ok(times)
        });
        let events = paced(&server, &target, rules, PACED);
        done.store(true, Ordering::Relaxed);
        let events = spread(&mut events?);
        let added = spread(&mut adding.join().expect("it does not panic")?);
        println!("adding one rule to {rules}, whole request: {added}; goal 1 ms");
        println!("  put to target meanwhile: {events}");
        Ok(())
    })
}

/// A backlog goes to one target, and then the same requests from a loop that does nothing else.
fn throughput(setup: &Setup) -> Result<()> {
    const EVENTS: usize = 160_000;
    let rate = |target: &Target| -> Result<f64> {
        let came = target.take(EVENTS)?;
        let first = EVENTS / 10;
        let last = EVENTS * 9 / 10;
        Ok((last - first) as f64 / (came[last].1 - came[first].1).as_secs_f64())
    };
    let mut ratios = Vec::new();
    for _ in 0..3 {
        let (server, target) = with_rules(setup, 1)?;
        let mut api = Connection::open(server.proxy)?;
        api.post("/v1/buses/default/rules/r0/pause", "", "")?;
        for first in (0..EVENTS).step_by(500) {
            let batch: Vec<String> = (first..first + 500).map(|id| event(id, 0)).collect();
            api.put(&format!("[{}]", batch.join(",")))?;
        }
        api.post("/v1/buses/default/rules/r0/resume", "", "")?;
        let delivered = rate(&target)?;
        drop(server);
        let bare = scope(|scope| {
            for _ in 0..CONCURRENCY {
                scope.spawn(|| {
                    bare_loop(&target, EVENTS / CONCURRENCY).expect("the target answers")
                });
            }
            rate(&target)
        })?;
        println!("  {delivered:.0}/s delivered, {bare:.0}/s by a bare loop");
        ratios.push(delivered / bare);
    }
    println!("1 KiB events to one target, of a bare loop: {}; goal 0.5", median(&mut ratios));
    Ok(())
}

fn bare_loop(target: &Target, requests: usize) -> Result<()> {
    let mut connection = Connection::open(target.address)?;
    let data = data();
    (0..requests).try_for_each(|id| {
        let headers = format!(
            "user-agent: bare-loop\r\nce-specversion: 1.0\r\nce-id: {id}\r\nce-source: /t\r\nce-type: t0\r\n\
             content-type: application/json\r\neb-delivery-id: {id:032x}\r\neb-attempt: 1\r\n"
        );
        connection.post("/hook", &headers, &data)
    })
}

/// 100 targets, of which one never answers, in turns with 100 that all do.
fn isolation(setup: &Setup) -> Result<()> {
    const TARGETS: usize = 100;
    let p99 = |dead: usize| -> Result<f64> {
        let (server, target) = with_rules(setup, TARGETS)?;
        let silent = TcpListener::bind(("127.0.0.1", 0))?;
        for number in 0..dead {
            let url = format!("http://{}/", silent.local_addr()?);
            Connection::open(server.proxy)?.apply(&rule(number, &url))?;
        }
        let mut times = paced(&server, &target, TARGETS, PACED - PACED / TARGETS * dead)?;
        Ok(percentile(&mut times, 99).as_secs_f64())
    };
    let mut ratios = (0..5).map(|_| Ok(p99(1)? / p99(0)?)).collect::<Result<Vec<_>>>()?;
    println!(
        "p99 of healthy targets while 1 in 100 is dead, of that with none: {}; goal 1.2",
        median(&mut ratios)
    );
    Ok(())
}

/// What ordinary sends lose to a bridge without rules. Each side goes first in turn.
fn cost(setup: &Setup) -> Result<()> {
    let mut ratios = Vec::new();
    for round in 0..7 {
        let is_first = round % 2 == 0;
        let first = setup.sends_per_second(is_first)?;
        let second = setup.sends_per_second(!is_first)?;
        ratios.push(if is_first { first / second } else { second / first });
    }
    println!(
        "ordinary sends with the bridge and no rules, of those without it: {}; goal 0.99",
        median(&mut ratios)
    );
    Ok(())
}
