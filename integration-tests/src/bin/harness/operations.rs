//! The figures of operations, of quotas and of the HTTP API: `operations [NAME...]`. Without a name, it measures all.
//!
//! `FERROMQ_ROUNDS` says how often each pair of runs is repeated; medians are printed.
//! `FERROMQ_TOPICS` and `FERROMQ_GROUPS` set the sizes for `tables` and `lists`.

use std::cell::RefCell;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use auth::Credentials;
use integration_tests::cluster::{Standalone, ferromq, status_bytes};
use integration_tests::lists::LargeCluster;
use integration_tests::wire::{Wire, success};
use integration_tests::{ask, scrape, stock, tables};
use protocol::body::history::SAMPLE_MS;
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::Value;
use tempfile::TempDir;

const TOPICS: usize = 10_000;
const GROUPS: usize = 1_000;
const QUEUES: i32 = 4;
const RUN: Duration = Duration::from_secs(3);
const SAMPLE: Duration = Duration::from_millis(SAMPLE_MS.cast_unsigned());

type Figure = (&'static str, fn() -> Result<()>);
const FIGURES: [Figure; 9] = [
    ("list", list),
    ("scrape", scrape_of_many),
    ("metrics", cost_of_metrics),
    ("tenant", noisy_tenant),
    ("tables", large_tables),
    ("lists", large_lists),
    ("history", cost_of_history),
    ("history-large", cost_of_large_history),
    ("consoles", cost_of_consoles),
];

pub(crate) fn main(arguments: &[String]) -> Result<()> {
    let known = FIGURES.map(|(name, _)| name);
    let mut names: Vec<String> = arguments.to_vec();
    if names.is_empty() {
        names = known.map(str::to_owned).into();
    }
    names.iter().try_for_each(|name| match FIGURES.iter().find(|it| it.0 == name) {
        Some((_, measure)) => measure(),
        None => bail!("there is no figure `{name}`; the figures are {}", known.join(", ")),
    })
}

fn list() -> Result<()> {
    let server = Server::with_many_topics()?;
    let namesrv = server.running.nameserver.to_string();
    let lists_all = |said: String| {
        ensure!(said.lines().count() >= TOPICS, "topics are missing");
        Ok(())
    };
    let ours =
        || timed_ms(|| lists_all(printed(ferromq().args(["topic", "list", "-n", &namesrv]))?));
    let stock = || timed_ms(|| lists_all(stock::mqadmin(&["topicList", "-n", &namesrv])?));
    // The first call may have to fetch the tool.
    stock()?;
    compare("list of 10,000 topics, ms: mqadmin, ferromq", stock, ours)
}

/// The numbers of topics and groups in a large cluster.
fn large_sizes() -> Result<(usize, usize)> {
    let size = |name, default| std::env::var(name).map_or(Ok(default), |text| text.parse());
    Ok((size("FERROMQ_TOPICS", 100_000)?, size("FERROMQ_GROUPS", 10_000)?))
}

/// Takes more than two minutes, because it waits for the proxy to free the figures.
fn large_lists() -> Result<()> {
    const FREED_AFTER: Duration = Duration::from_secs(80);
    let (topics, groups) = large_sizes()?;
    let cluster = LargeCluster::start(topics, groups)?;
    let memory = |name| status_bytes(cluster.proxy.id(), name).map(|bytes| bytes >> 20);
    let p95 = |times: Vec<Duration>| {
        percentile(times.iter().map(|it| it.as_secs_f64() * 1000.0).collect(), 95)
    };
    println!("{topics} topics and {groups} groups through the HTTP API:");
    let before = memory("VmRSS:")?;
    println!("  first list, s: {:.2}", cluster.first_list()?.as_secs_f64());
    println!(
        "  search and sort, p95, ms: {:.1}",
        p95(cluster.queries(20, Duration::from_secs(1))?)
    );
    println!("  pages of 1,000 topics, p95, ms: {:.1}", p95(cluster.pages()?));
    println!("  overview, s: {:.2}", cluster.overview()?.as_secs_f64());
    println!(
        "  memory of the proxy, MiB: {before} before, {} now, {} at the peak",
        memory("VmRSS:")?,
        memory("VmHWM:")?
    );
    std::thread::sleep(FREED_AFTER);
    println!("  after {} s without a request, MiB: {}", FREED_AFTER.as_secs(), memory("VmRSS:")?);
    Ok(())
}

fn large_tables() -> Result<()> {
    let (topics, groups) = large_sizes()?;
    let server = Server::start(&[])?;
    println!("{topics} topics and {groups} groups, seconds:");
    for (command, time) in tables::exercise(&server.running, topics, groups)? {
        println!("  {command}: {:.2}", time.as_secs_f64());
    }
    let peak = status_bytes(server.running.process.id(), "VmHWM:")?;
    println!("  peak memory of the server: {} MiB", peak >> 20);
    Ok(())
}

fn scrape_of_many() -> Result<()> {
    let server = Server::with_many_topics()?;
    let times: Result<_> = (0..21).map(|_| timed_ms(|| server.scrape())).collect();
    println!("/metrics of 10,000 topics and 1,000 groups, ms: {:.1}", median(times?));
    let p99 = || server.bench("--rate 10000", "/latency/p99");
    compare("p99 of 10,000 sends a second, µs: alone, scraped each second", p99, || {
        server.scraped(p99)
    })
}

fn cost_of_metrics() -> Result<()> {
    let rate = |server: &Server| server.bench("--size 128", "/per_second");
    let off = || rate(&Server::start(&[("httpPort", "off")])?);
    let on = || {
        let server = Server::start(&[("httpPort", "0")])?;
        server.scraped(|| rate(&server))
    };
    compare("pipelined sends a second: httpPort=off, scraped each second", off, on)
}

fn cost_of_history() -> Result<()> {
    compare_history("one topic", || Server::start(&[]), "")
}

fn cost_of_large_history() -> Result<()> {
    let flags = format!("--topic t --topics {TOPICS} --queues {QUEUES}");
    compare_history("10,000 topics and 1,000 groups", Server::with_many_topics, &flags)
}

fn compare_history(what: &str, start: fn() -> Result<Server>, flags: &str) -> Result<()> {
    let next = recording_servers(start)?;
    let rate = |is_enabled: bool| {
        let server = next()?;
        let setting = format!("enableHistory={is_enabled}").into_bytes();
        Wire::connect(server.running.broker)?
            .ask_plain(RequestCode::UpdateBrokerConfig, setting)?;
        server.sampled_rate(flags)
    };
    let what = format!("sends a second, {what}: enableHistory=false, true");
    compare(&what, || rate(false), || rate(true))
}

/// Each console refreshes the overview every five seconds. One search for a missing text runs during the measurement.
fn cost_of_consoles() -> Result<()> {
    const CONSOLES: u32 = 10;
    const REFRESH: Duration = Duration::from_secs(5);
    let next = recording_servers(|| Server::start(&[]))?;
    let watched = || {
        let server = next()?;
        let mut requests = 0;
        let proxy = server.running.proxy;
        let api = |path: &str| {
            let answer = scrape::get(proxy, &format!("/v1/{path}"))?;
            ensure!(answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
            Ok(())
        };
        let refresh = || {
            requests += 1;
            let period = ["1h", "15m", "24h"][requests % 3];
            api(&format!("overview?period={period}"))?;
            std::thread::sleep(REFRESH / CONSOLES);
            Ok(())
        };
        std::thread::scope(|scope| {
            let search = scope.spawn(|| {
                std::thread::sleep(RUN);
                api("topics/bench/messages?q=absent")
            });
            let rate = beside(refresh, || server.sampled_rate(""));
            search.join().map_err(|_| anyhow!("the search panicked"))?.and(rate)
        })
    };
    let what = "sends a second: alone, with ten consoles and a search";
    compare(what, || next()?.sampled_rate(""), watched)
}

/// A broker records no history in its first ten seconds, so each server is started one measurement before its own.
fn recording_servers(start: fn() -> Result<Server>) -> Result<impl Fn() -> Result<Server>> {
    let next = RefCell::new(start()?);
    std::thread::sleep(SAMPLE);
    Ok(move || Ok(next.replace(start()?)))
}

fn noisy_tenant() -> Result<()> {
    let [quiet, noisy] = ["quiet", "noisy"].map(|name| Credentials::new(name, name));
    let first = r#"{"username":"quiet","password":"quiet"}"#;
    let quotas = "User:noisy messages=5000";
    let server = Server::start(&[
        ("auth.enabled", "true"),
        ("initAuthenticationUser", first),
        ("quotas", quotas),
    ])?;
    let broker = server.running.broker;
    let user = format!(
        "tools admin createUser -n {} -b {broker} -u noisy -p noisy -t Super",
        server.running.nameserver
    );
    printed(
        ferromq()
            .args(user.split(' '))
            .envs([("FERROMQ_ACCESS_KEY", "quiet"), ("FERROMQ_SECRET_KEY", "quiet")]),
    )?;
    let connect = |user: &Credentials| -> Result<Wire> {
        let mut wire = Wire::connect(broker)?.signing_as(Some(user.clone()));
        wire.ask(&ask::topic(&user.access_key, 1))?;
        Ok(wire)
    };
    let p99 = || {
        let mut wire = connect(&quiet)?;
        let mut times = Vec::new();
        let started = clock::instant();
        while started.elapsed() < RUN {
            times.push(1000.0 * timed_ms(|| ask::send_one(&mut wire, "quiet", 0).map(drop))?);
            std::thread::sleep(Duration::from_micros(500));
        }
        Ok(percentile(times, 99))
    };
    compare("p99 of a tenant's sends, µs: alone, beside one that is over its quota", p99, || {
        const DEPTH: usize = 64;
        let mut wires =
            (0..8).map(|_| Ok(connect(&noisy)?.signing_as(None))).collect::<Result<Vec<_>>>()?;
        // Signed once, as the cores are the server's, too.
        let mut send = ask::plain_send("noisy", 0, &[0; 1024]);
        noisy.sign(&mut send);
        let flood = || {
            for wire in &mut wires {
                for _ in 0..DEPTH {
                    wire.push(send.clone());
                }
                wire.flush()?;
            }
            for wire in &mut wires {
                for _ in 0..DEPTH {
                    success(send.code, wire.receive()?)?;
                }
            }
            Ok(())
        };
        beside(flood, p99)
    })
}

struct Server {
    running: Standalone,
    _data: TempDir,
}

impl Server {
    fn start(settings: &[(&str, &str)]) -> Result<Self> {
        let data = tempfile::tempdir()?;
        Ok(Self { running: Standalone::start(data.path(), settings)?, _data: data })
    }

    /// Each queue has messages, and each group is behind in ten topics.
    fn with_many_topics() -> Result<Self> {
        let server = Self::start(&[("httpPort", "0")])?;
        server.bench(
            &format!("--topic t --topics {TOPICS} --queues {QUEUES} --size 64 --rate 30000"),
            "/messages",
        )?;
        let mut wire = Wire::connect(server.running.broker)?;
        for number in 0..GROUPS {
            let group = format!("g-{number}");
            ask::make_group(&mut wire, &group)?;
            let topics = (number..TOPICS).step_by(GROUPS).map(|topic| format!("t-{topic}"));
            let queues: Vec<_> =
                topics.flat_map(|topic| (0..QUEUES).map(move |id| (topic.clone(), id))).collect();
            for (topic, id) in &queues {
                wire.push(ask::request(&ask::update_offset(
                    &(group.clone(), topic.clone(), *id),
                    0,
                )));
            }
            wire.flush()?;
            for _ in queues {
                let reply = wire.receive()?;
                ensure!(reply.code == 0, "{:?}", reply.remark);
            }
        }
        Ok(server)
    }

    /// One figure of `ferromq tools bench send`, by its JSON pointer.
    fn bench(&self, flags: &str, figure: &str) -> Result<f64> {
        self.bench_with(&format!("--warmup 0.5 --duration {} {flags}", RUN.as_secs()), figure)
    }

    /// The sends per second over the time of one sample of the history.
    fn sampled_rate(&self, flags: &str) -> Result<f64> {
        let flags = format!("--size 128 --warmup 0.5 --duration {} {flags}", SAMPLE.as_secs());
        self.bench_with(&flags, "/per_second")
    }

    fn bench_with(&self, flags: &str, figure: &str) -> Result<f64> {
        let line = format!("tools bench send -o json --broker {} {flags}", self.running.broker);
        let said = printed(ferromq().args(line.split_whitespace()))?;
        let figures: Value = serde_json::from_str(said.lines().last().unwrap_or_default())?;
        figures.pointer(figure).and_then(Value::as_f64).context(said)
    }

    fn scrape(&self) -> Result<()> {
        let answer = scrape::get(scrape::port(&self.running.process)?, "/metrics")?;
        ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        Ok(())
    }

    fn scraped(&self, measure: impl FnOnce() -> Result<f64>) -> Result<f64> {
        let port = scrape::port(&self.running.process)?;
        beside(
            || scrape::get(port, "/metrics").map(|_| std::thread::sleep(Duration::from_secs(1))),
            measure,
        )
    }
}

/// Measures while another thread does something again and again.
fn beside(
    mut again: impl FnMut() -> Result<()> + Send,
    measure: impl FnOnce() -> Result<f64>,
) -> Result<f64> {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let other = scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                again()?;
            }
            anyhow::Ok(())
        });
        let figure = measure();
        done.store(true, Ordering::Relaxed);
        other.join().map_err(|_| anyhow!("the load panicked"))?.and(figure)
    })
}

/// Measures both in turns, and prints their medians and the ratio.
fn compare(
    what: &str,
    first: impl Fn() -> Result<f64>,
    second: impl Fn() -> Result<f64>,
) -> Result<()> {
    let rounds: usize = std::env::var("FERROMQ_ROUNDS").map_or(Ok(5), |text| text.parse())?;
    let pairs = (0..rounds.max(1)).map(|_| Ok((first()?, second()?)));
    let (first, second): (Vec<_>, Vec<_>) = pairs.collect::<Result<_>>()?;
    let first = median(first);
    let second = median(second);
    println!("{what}: {first:.1}, {second:.1}; ratio {:.3}", second / first);
    Ok(())
}

fn median(values: Vec<f64>) -> f64 {
    percentile(values, 50)
}

pub(crate) fn percentile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() * percent / 100]
}

fn timed_ms(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let started = clock::instant();
    work().map(|()| started.elapsed().as_secs_f64() * 1000.0)
}

fn printed(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
