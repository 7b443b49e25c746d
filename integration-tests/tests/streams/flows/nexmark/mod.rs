//! The 23 queries of Nexmark equal a batch computation, although proxies are killed, the source gets new queues, and a
//! broker group is retired.

mod events;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use integration_tests::ask;
use integration_tests::cluster::{self, PATIENCE, Process, wait_until};
use integration_tests::queues::{self, Reader};
use integration_tests::wire::Wire;
use protocol::body::TopicRouteData;
use protocol::header::route::GetRouteInfo;
use protocol::record::Record;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use remoting::clock;
use rusqlite::{Connection, params};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::shell::{Shell, printed};

const FLOWS: &str = include_str!("flows.yaml");
const QUERIES: usize = 23;
const SOURCE: &str = "nexmark";
/// The retiring group has the first name, so it stores the definitions and the compacted topic.
const GROUPS: [&str; 2] = ["a", "b"];
const RETIRING: usize = 0;
const REMAINING: usize = 1;
/// The queues of the source in each group, after one has been added.
const QUEUES: i32 = 2;
const BATCH_EVENTS: usize = 20;
/// The size of the windows of q12.
const STORE_WINDOW_MS: i64 = 10_000;
const POLL_PAUSE: Duration = Duration::from_millis(500);

#[test]
#[ignore = "needs about a minute of both cores; see docs/internals/testing.md"]
fn all_queries_equal_a_batch_computation_through_kills_new_queues_and_a_retirement() {
    let seed = std::env::var("SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let [first, second, third, fourth, fifth] = events::bursts(&mut random);

    let mut run = Run::start();
    run.phase("kill a proxy", &first, |run, rest| {
        run.restart_proxy(0);
        run.send(rest);
    });
    run.phase("add queues", &second, |run, rest| {
        run.add_queues();
        run.send(rest);
    });
    run.phase("kill the other proxy", &third, |run, rest| {
        run.restart_proxy(1);
        run.send(rest);
    });
    run.phase("retire a group", &fourth, Run::retire);
    run.phase("kill both proxies", &fifth, |run, rest| {
        run.proxies[1].0.kill();
        run.restart_proxy(0);
        run.restart_proxy(1);
        run.send(rest);
    });
    run.close_windows(&events::final_events(&mut random));
    run.check();
}

struct Run {
    proxies: [(Process, SocketAddr); 2],
    brokers: [(Process, SocketAddr); 2],
    nameserver: (Process, SocketAddr),
    _data: TempDir,
    /// The group and the id of each queue that receives events.
    queues: Vec<(usize, i32)>,
    sent: usize,
    /// The bodies and the store times of the messages in the source.
    messages: Vec<(String, i64)>,
    /// The results of each query. Those of the retired group come first, which keeps the order of each key.
    results: [Vec<String>; QUERIES],
    /// The output of the proxies that were killed.
    logs: Vec<String>,
    started: std::time::Instant,
}

impl Run {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let started = clock::instant();
        let nameserver = cluster::nameserver(&data.path().join("names")).unwrap();
        let brokers = GROUPS.map(|name| {
            let settings = [("brokerName", name), ("httpPort", "off")];
            cluster::broker(&data.path().join(name), &nameserver.1.to_string(), &settings).unwrap()
        });
        let run = Self {
            proxies: [proxy(nameserver.1), proxy(nameserver.1)],
            brokers,
            nameserver,
            _data: data,
            queues: vec![(RETIRING, 0), (REMAINING, 0)],
            sent: 0,
            messages: Vec::new(),
            results: Default::default(),
            logs: Vec::new(),
            started,
        };
        for topic in (0..QUERIES).map(name).chain([SOURCE.to_owned()]) {
            for group in [RETIRING, REMAINING] {
                run.wire(group).ask(&ask::topic(&topic, 1)).unwrap();
            }
        }
        run.wait_for_route(SOURCE, 2);
        let shell = run.shell();
        shell.ok("topic create side-input --queues 1 --attribute cleanup.policy=COMPACTION", "");
        run.wait_for_route("side-input", 1);
        let lines = events::side_input().map(|(key, value)| format!("{key}={value}\n"));
        shell.ok("pub side-input --key-separator =", &lines.collect::<String>());
        shell.apply(FLOWS);
        run
    }

    fn shell(&self) -> Shell {
        Shell { nameserver: self.nameserver.1, proxy: self.proxies[0].1, user: None }
    }

    fn wire(&self, group: usize) -> Wire {
        Wire::connect(self.brokers[group].1).unwrap()
    }

    fn wait_for_route(&self, topic: &str, queues: i32) {
        let request = GetRouteInfo { topic: topic.into(), accept_standard_json_only: Some(true) };
        wait_until("a route", || {
            Wire::connect(self.nameserver.1).unwrap().ask(&request).is_ok_and(|(_, body)| {
                let route: TopicRouteData = protocol::json::read(&body).unwrap();
                route.queue_datas.iter().map(|it| it.write_queue_nums).sum::<i32>() == queues
            })
        });
    }

    /// Sends a burst with a fault in its middle. At the fault, all flows have both committed state and new events.
    fn phase(&mut self, what: &str, burst: &[String], fault: fn(&mut Self, &[String])) {
        let (early, rest) = burst.split_at(burst.len() / 3);
        let (recent, rest) = rest.split_at(rest.len() / 2);
        self.send(early);
        self.wait_for(|_, statuses| {
            statuses.iter().filter_map(|(name, it)| Some(format!("{name} {}", lag(it)?))).collect()
        });
        println!("{:5.1} s: {what}", self.started.elapsed().as_secs_f64());
        self.send(recent);
        fault(self, rest);
    }

    fn send(&mut self, events: &[String]) {
        for (batch, &(group, queue)) in events.chunks(BATCH_EVENTS).zip(self.queues.iter().cycle())
        {
            queues::send(&mut self.wire(group), SOURCE, queue, batch).unwrap();
            cluster::a_moment();
        }
        self.sent += events.len();
    }

    fn restart_proxy(&mut self, index: usize) {
        let process = &mut self.proxies[index].0;
        process.kill();
        self.logs.push(process.said());
        self.proxies[index] = proxy(self.nameserver.1);
    }

    /// The new queues get the next events, and the old queues get later ones before the flows have found the new queues.
    fn add_queues(&mut self) {
        self.shell().ok(&format!("topic update {SOURCE} --queues {QUEUES} --yes"), "");
        self.wait_for_route(SOURCE, 2 * QUEUES);
        self.queues = vec![(RETIRING, 1), (REMAINING, 1), (RETIRING, 0), (REMAINING, 0)];
    }

    /// Retires a group while the other one receives `events`. Then reads its messages, and switches it off.
    fn retire(&mut self, events: &[String]) {
        self.queues.retain(|(group, _)| *group == REMAINING);
        // Unconsumed results would be appended behind newer results of the same keys.
        let flags = "--skip-unconsumed --grace 0s --wait --timeout 10m --yes";
        let shell = self.shell();
        let line = format!("cluster broker retire {} {flags}", GROUPS[RETIRING]);
        std::thread::scope(|scope| {
            scope.spawn(|| shell.ok(&line, ""));
            for part in events.chunks(2 * BATCH_EVENTS) {
                self.send(part);
                sleep(POLL_PAUSE);
            }
        });
        self.read_source(RETIRING);
        self.read_results(RETIRING, &mut result_readers());
        self.brokers[RETIRING].0.kill();
    }

    fn close_windows(&mut self, final_events: &[String]) {
        // The final events must also be stored after the last window of q12.
        let end_ms = (clock::now_ms() / STORE_WINDOW_MS + 1) * STORE_WINDOW_MS;
        wait_until("the end of a window", || clock::now_ms() > end_ms);
        for &(group, queue) in &self.queues {
            queues::send(&mut self.wire(group), SOURCE, queue, final_events).unwrap();
            self.sent += final_events.len();
        }
    }

    fn read_source(&mut self, group: usize) {
        let mut wire = self.wire(group);
        let mut add = |record: &Record<'_>| {
            let body = String::from_utf8_lossy(record.body).into_owned();
            self.messages.push((body, record.store_timestamp));
        };
        for queue in 0..QUEUES {
            let mut reader = Reader::new(SOURCE, queue);
            while reader.pull(&mut wire, Duration::ZERO, &mut add).unwrap() > 0 {}
        }
    }

    fn read_results(&mut self, group: usize, readers: &mut [Reader]) {
        let mut wire = self.wire(group);
        for (reader, results) in readers.iter_mut().zip(&mut self.results) {
            reader.read(&mut wire, results).unwrap();
        }
    }

    /// Waits until all flows have finished, and their results equal the batch computation.
    fn check(&mut self) {
        self.read_source(REMAINING);
        assert_eq!(self.messages.len(), self.sent);
        let expected = batch(&self.messages);
        let mut readers = result_readers();
        // For each query, the number of results at its last comparison, and the difference.
        let mut compared = vec![(usize::MAX, None); QUERIES];
        self.wait_for(|run, statuses| {
            run.read_results(REMAINING, &mut readers);
            let mut problems = Vec::new();
            for (query, results) in run.results.iter().enumerate() {
                let status = &statuses[&name(query)];
                let name = name(query);
                if let Some(lag) = lag(status) {
                    problems.push(format!("{name} {lag}"));
                    continue;
                }
                assert_eq!(status["exactlyOnce"], true, "{name}");
                if compared[query].0 != results.len() {
                    compared[query] =
                        (results.len(), difference(&table(results), &expected[query]));
                }
                problems.extend(compared[query].1.iter().map(|text| format!("{name} {text}")));
            }
            problems
        });
        let seconds = self.started.elapsed().as_secs_f64();
        let rows = expected.iter().map(Vec::len);
        println!("{seconds:5.1} s: the queries have {:?} rows", rows.collect::<Vec<_>>());
        self.logs.extend(self.proxies.iter().map(|(process, _)| process.said()));
        for log in &self.logs {
            assert!(!log.contains("panicked"), "{log}");
        }
    }

    /// Waits until `problems` finds none. A dead letter fails the test at once.
    fn wait_for(
        &mut self,
        mut problems: impl FnMut(&mut Self, &BTreeMap<String, Value>) -> Vec<String>,
    ) {
        let started = clock::instant();
        loop {
            let found = match self.statuses() {
                Some(statuses) => problems(self, &statuses),
                None => vec!["the flows cannot be listed".to_owned()],
            };
            if found.is_empty() {
                return;
            }
            let flows = || printed(&self.shell().run("flow list", ""));
            assert!(started.elapsed() < 5 * PATIENCE, "{}\n{}", found.join("\n"), flows());
            sleep(POLL_PAUSE);
        }
    }

    /// Returns the status of each flow, or nothing while the proxy cannot list all flows.
    fn statuses(&self) -> Option<BTreeMap<String, Value>> {
        let shell = self.shell();
        let flows: Vec<Value> =
            serde_json::from_slice(&shell.run("flow list -o json", "").stdout).ok()?;
        let mut statuses = BTreeMap::new();
        for mut flow in flows {
            let status = flow["status"].take();
            let name = flow["name"].as_str().unwrap();
            let dead = status["dead"].as_u64()?;
            assert_eq!(dead, 0, "{name}: {}", shell.ok(&format!("dead list --flow {name}"), ""));
            statuses.insert(name.to_owned(), status);
        }
        (statuses.len() == QUERIES).then_some(statuses)
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (process, _) in self.proxies.iter_mut().chain(&mut self.brokers) {
                println!("{}", process.condition());
            }
        }
    }
}

fn proxy(nameserver: SocketAddr) -> (Process, SocketAddr) {
    cluster::proxy(nameserver, &[("httpPort", "off")]).unwrap()
}

/// The name of a query's flow, target topic and view.
fn name(query: usize) -> String {
    format!("q{query}")
}

/// Describes the progress of a flow that has not processed all messages.
fn lag(status: &Value) -> Option<String> {
    let messages = &status["lagMessages"];
    let seconds = &status["lagSeconds"];
    let is_done = status["state"] != "starting" && *messages == 0 && *seconds == 0.0;
    (!is_done).then(|| format!("is behind by {messages} messages and {seconds} s"))
}

fn result_readers() -> Vec<Reader> {
    (0..QUERIES).map(|query| Reader::new(&name(query), 0)).collect()
}

/// Computes the table of each query with SQLite.
fn batch(messages: &[(String, i64)]) -> Vec<Vec<String>> {
    let database = Connection::open_in_memory().unwrap();
    let tables = "CREATE TABLE messages (body, stored); CREATE TABLE side_input (key, value)";
    database.execute_batch(tables).unwrap();
    for (body, stored) in messages {
        database.execute("INSERT INTO messages VALUES (?, ?)", params![body, stored]).unwrap();
    }
    for (key, value) in events::side_input() {
        database.execute("INSERT INTO side_input VALUES (?, ?)", params![key, value]).unwrap();
    }
    database.execute_batch(include_str!("batch.sql")).unwrap();
    let tables = (0..QUERIES).map(name).map(|name| {
        let mut select = database.prepare(&format!("SELECT * FROM {name}")).unwrap();
        let rows = select.query_map([], |row| row.get(0)).unwrap();
        let rows: Vec<String> = rows.map(Result::unwrap).collect();
        assert!(!rows.is_empty(), "the events give {name} no result");
        table(&rows)
    });
    tables.collect()
}

/// Returns the sorted rows in a uniform notation. A result with a `key` replaces the earlier results of that key.
fn table(results: &[String]) -> Vec<String> {
    let mut rows = Vec::new();
    let mut keyed = BTreeMap::new();
    for result in results {
        let mut row: Value = serde_json::from_str(result).unwrap();
        // SQLite computes the prices in euros as floats.
        if let Some(price) = row["price"].as_f64() {
            row["price"] = json!(format!("{price:.3}"));
        }
        row.sort_all_objects();
        match row.get("key") {
            Some(key) => drop(keyed.insert(key.to_string(), row)),
            None => rows.push(row.to_string()),
        }
    }
    rows.extend(keyed.values().map(Value::to_string));
    rows.sort_unstable();
    rows
}

fn difference(found: &[String], expected: &[String]) -> Option<String> {
    let found_rows = found.len();
    let expected_rows = expected.len();
    let row =
        (0..found_rows.max(expected_rows)).find(|row| found.get(*row) != expected.get(*row))?;
    let found = found.get(row);
    let expected = expected.get(row);
    Some(format!("has {found_rows} of {expected_rows} rows, and {found:?} instead of {expected:?}"))
}
