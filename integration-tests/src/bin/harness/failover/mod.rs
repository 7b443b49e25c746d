//! Measures for how long producers have no success when a master is killed, hangs, is switched or is told to end: ours,
//! and beside it RocketMQ's if wanted. Events that are named are tried alone.
//! `cargo run --release -p integration-tests -- failover [ROUNDS] [stock] [mixed] [killed] [hangs] [switched] [ended]`
//!
//! `mixed` adds RocketMQ's brokers under our controller. `throughput [stock]` measures what replicas cost instead.

mod stock_group;
mod throughput;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use integration_tests::ask;
use integration_tests::cluster::a_moment;
use integration_tests::demo::{
    Demo, Sent, Way, failures, longest_pause, master_address, produce, switch_master,
};
use integration_tests::wire::Wire;
use remoting::clock;
use rustix::process::{Pid, Signal, kill_process};

use crate::failover::stock_group::{Stock, Under};

/// How long a master hangs.
const HANGS: Duration = Duration::from_secs(30);
/// How long sending goes on before something happens, and after all is well again.
const AROUND: Duration = Duration::from_secs(1);
/// How much later that is in each round, so that it does not always come just after routes were asked for.
const PHASE: Duration = Duration::from_millis(370);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Killed,
    Hangs,
    Switched,
    /// With SIGTERM, as in every upgrade.
    Ended,
}

/// What is tried: a group of brokers with controllers.
enum Group {
    Ours(Box<Demo>),
    Stock(Box<Stock>),
}

pub(crate) fn main(arguments: &[String]) -> Result<()> {
    let has = |word: &str| arguments.iter().any(|it| it == word);
    if has("throughput") {
        return throughput::measure(has("stock"), say);
    }
    let rounds: u32 = arguments.iter().find_map(|it| it.parse().ok()).unwrap_or(3);
    say("| event | client | whose | failed sends | without success, each round | lost |");
    say("| --- | --- | --- | --- | --- | --- |");
    let mut groups = vec![Group::Ours(Box::new(Demo::start(&[])?))];
    for (word, under) in [("stock", Under::Stock), ("mixed", Under::Ours)] {
        if has(word) {
            groups.push(Group::Stock(Box::new(Stock::start(2, under)?)));
        }
    }
    let mut events = vec![Event::Killed, Event::Hangs, Event::Switched, Event::Ended];
    let is_named =
        |event: &Event| arguments.iter().any(|it| it.eq_ignore_ascii_case(&format!("{event:?}")));
    if events.iter().any(is_named) {
        events.retain(is_named);
    }
    for event in events {
        for group in &mut groups {
            // Each takes more than half a minute.
            let rounds = if event == Event::Hangs { 1 } else { rounds };
            let all: Vec<Vec<Round>> =
                (0..rounds).map(|round| group.round(event, round)).collect::<Result<_>>()?;
            for client in 0..all[0].len() {
                let of_client = all.iter().map(|round| &round[client]);
                let failed: usize = of_client.clone().map(|it| it.failed).sum();
                let lost: usize = of_client.clone().map(|it| it.lost).sum();
                let gaps: Vec<String> =
                    of_client.map(|it| format!("{:.2} s", it.gap.as_secs_f64())).collect();
                let client = all[0][client].client;
                let whose = group.name();
                let gaps = gaps.join(", ");
                say(&format!("| {event:?} | {client} | {whose} | {failed} | {gaps} | {lost} |"));
            }
        }
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "this is what the command says")]
fn say(line: &str) {
    println!("{line}");
}

/// What one producer saw.
struct Round {
    client: &'static str,
    failed: usize,
    gap: Duration,
    lost: usize,
}

impl Group {
    fn name(&self) -> &'static str {
        match self {
            Self::Ours(_) => "FerroMQ",
            Self::Stock(stock) if stock.under == Under::Ours => "RocketMQ 5.5.0, our controller",
            Self::Stock(_) => "RocketMQ 5.5.0",
        }
    }

    fn nameserver(&self) -> SocketAddr {
        match self {
            Self::Ours(demo) => demo.nameserver,
            Self::Stock(stock) => stock.nameserver.1,
        }
    }

    fn controllers(&self) -> Vec<SocketAddr> {
        match self {
            Self::Ours(demo) => demo.controllers.clone(),
            Self::Stock(stock) => vec![stock.controller],
        }
    }

    /// The master's process, once everybody is in sync.
    fn master(&mut self) -> Result<Pid> {
        match self {
            Self::Ours(demo) => Ok(demo.master()?.pid),
            Self::Stock(stock) => stock.master(),
        }
    }

    fn round(&mut self, event: Event, round: u32) -> Result<Vec<Round>> {
        let master = self.master()?;
        let nameserver = self.nameserver();
        let routes = |every| Way::Route { nameserver, every: Duration::from_secs(every) };
        // Each round counts from 0, and the messages of an earlier one would hide a loss.
        let topic = |client| format!("{client}-{event:?}-{round}");
        let mut clients = vec![
            ("asks for routes each second", topic("often"), routes(1)),
            ("default settings", topic("default"), routes(30)),
        ];
        if let Self::Ours(demo) = self {
            clients.push(("through the proxy", topic("proxy"), Way::Proxy(demo.proxy)));
        }
        for (_, topic, _) in &clients {
            // It has to be there before its route is asked for.
            let mut wire = Wire::connect(master_address(nameserver)?)?;
            wire.ask(&ask::topic(topic, 1))?;
        }
        let end = &AtomicBool::new(false);
        let sent: Vec<Vec<Sent>> = std::thread::scope(|scope| {
            let producing: Vec<_> = clients
                .iter()
                .map(|(_, topic, way)| scope.spawn(move || produce(topic, *way, end)))
                .collect();
            std::thread::sleep(AROUND + PHASE * round);
            let happened = self.happen(event, master);
            // Until those with old routes have asked for new ones.
            let started = clock::instant();
            while happened.is_ok() && started.elapsed() < Duration::from_secs(32) {
                a_moment();
                if event == Event::Switched && started.elapsed() > 5 * AROUND {
                    break;
                }
            }
            end.store(true, Ordering::Relaxed);
            let sent = producing.into_iter().map(|it| it.join().expect("a producer panics"));
            let sent = sent.collect();
            happened.map(|()| sent)
        })?;
        self.master()?;
        let mut wire = Wire::connect(master_address(nameserver)?)?;
        let rounds = clients.iter().zip(sent).map(|((client, topic, _), sent)| {
            let found: BTreeSet<String> = wire.bodies(topic, 0).into_iter().collect();
            let is_lost =
                |one: &&Sent| one.acknowledged && !found.contains(&one.number.to_string());
            let failed = failures(&sent).0;
            let gap = longest_pause(&sent);
            Round { client, failed, gap, lost: sent.iter().filter(is_lost).count() }
        });
        Ok(rounds.collect())
    }

    fn happen(&mut self, event: Event, master: Pid) -> Result<()> {
        match event {
            Event::Killed => {
                kill_process(master, Signal::KILL)?;
                if let Self::Stock(stock) = self {
                    stock.start_again(master)?;
                }
            }
            Event::Hangs => {
                kill_process(master, Signal::STOP)?;
                std::thread::sleep(HANGS);
                kill_process(master, Signal::CONT)?;
            }
            Event::Switched => switch_master(&self.controllers())?,
            Event::Ended => {
                kill_process(master, Signal::TERM)?;
                if let Self::Stock(stock) = self {
                    stock.start_again(master)?;
                }
            }
        }
        Ok(())
    }
}
