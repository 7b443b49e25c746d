//! Measures the server's CPU time for broadcasting, recorded deliveries and a deduplication window.
//!
//! Each variant has its own server, so that its background work counts only for it. The variants
//! take turns, and the first is the baseline. The method is in docs/internals/measurements.md.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use integration_tests::ask;
use integration_tests::cluster::{Standalone, cpu_seconds, status_bytes, until_ok};
use integration_tests::shell::Shell;
use integration_tests::wire::{Wire, success};
use protocol::body::{BatchAckEntry, BatchAckMessageRequestBody, RecordedDelivery};
use protocol::dedup::FIRST_IDS_FIELD;
use protocol::frame::{Command, Encoding};
use protocol::header::Empty;
use protocol::header::offset::GetMaxOffset;
use protocol::header::pop::{
    AckMessage, GetDeliveries, JoinBroadcast, PopMessage, PopMessageReply, STALE_COUNT_FIELD,
};
use protocol::header::send::Send;
use protocol::json::{self, Dialect};
use protocol::properties::{self, name::UNIQ_KEY};
use protocol::request::RequestCode;
use serde_json::Value;
use tempfile::TempDir;

const TOPIC: &str = "prices";
const GROUP: &str = "caches";
const QUEUES: i32 = 4;
/// The messages in a pop.
const BATCHES: [u64; 2] = [1, 32];
/// Pops of one message are cheaper, so a turn has this many times more of them.
const SINGLE_POPS_FACTOR: u64 = 4;
/// The turns of each server in a round. Short turns give all servers the same conditions.
const TURNS: u64 = 10;
/// The pops or acknowledgements that are in flight together.
const DEPTH: usize = 16;
/// Background work runs at least once a second, and belongs to the round before it.
const SETTLING: Duration = Duration::from_millis(1200);

#[derive(Debug, clap::Parser)]
#[command(name = "delivery-figures")]
struct Arguments {
    /// Measure only this
    #[arg(long)]
    only: Option<Work>,
    /// The number of consumers, which are the instances of the broadcasting group
    #[arg(long, default_value_t = 1000)]
    consumers: u64,
    /// The pops of each consumer in a turn
    #[arg(long, default_value_t = 1)]
    pops: u64,
    /// The ids in the window before the measured sends
    #[arg(long, default_value_t = 10_000_000)]
    ids: u64,
    /// The measured sends in a turn
    #[arg(long, default_value_t = 30_000)]
    sends: u64,
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Work {
    Pops,
    Sends,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Variant {
    Ordinary,
    Broadcasting,
    Recorded,
    Window,
}

struct Server {
    variant: Variant,
    standalone: Standalone,
    shell: Shell,
    wire: Wire,
    _data: TempDir,
}

pub(crate) fn main(words: &[String]) -> Result<()> {
    let arguments: Arguments = crate::parse(words);
    println!("Server CPU time for a message; medians of {} rounds.\n", arguments.rounds);
    println!("| work | setting | without it | with it | ratio | ratios of the rounds |");
    println!("| --- | --- | --- | --- | --- | --- |");
    if arguments.only != Some(Work::Sends) {
        BATCHES.into_iter().try_for_each(|batch| pops(&arguments, batch))?;
    }
    if arguments.only != Some(Work::Pops) {
        sends(&arguments)?;
    }
    Ok(())
}

fn pops(arguments: &Arguments, batch: u64) -> Result<()> {
    let Arguments { consumers, pops, rounds, .. } = *arguments;
    let pops = if batch == 1 { SINGLE_POPS_FACTOR * pops } else { pops };
    let clients = Vec::from_iter((0..consumers).map(|it| format!("host-{it}@4711@0@l9x2k1m3")));

    let mut servers = Vec::new();
    for variant in [Variant::Ordinary, Variant::Broadcasting, Variant::Recorded] {
        let mut server = Server::start(variant)?;
        if variant == Variant::Broadcasting {
            clients.iter().try_for_each(|client| server.join(client))?;
        }
        servers.push(server);
    }

    // Each round has new messages, so that they are in the page cache.
    let fill = |server: &mut Server| {
        let readers = if server.variant == Variant::Broadcasting { 1 } else { consumers };
        server.send(TURNS * pops * batch * readers, "--batch 32 --depth 4").map(drop)
    };
    compare(&format!("pops of {batch}, acknowledged"), &mut servers, rounds, fill, |server| {
        (0..pops).map(|_| server.consume(&clients, batch)).sum()
    })?;
    ensure!(servers[2].has_recorded()?, "the first delivery was not recorded");
    Ok(())
}

fn sends(arguments: &Arguments) -> Result<()> {
    let Arguments { ids, sends, rounds, .. } = *arguments;
    let mut servers = [Server::start(Variant::Ordinary)?, Server::start(Variant::Window)?];
    ensure!(!servers[1].repeats_first_send()?, "the window is not empty");

    let surplus = |[ordinary, window]: &[Server; 2]| -> Result<f64> {
        Ok(window.anonymous_bytes()? - ordinary.anonymous_bytes()?)
    };
    let before = surplus(&servers)?;
    let nothing = |_: &mut Server| Ok(());
    compare("filling: batches of 64 messages of 16 B", &mut servers, rounds, nothing, |server| {
        server.send(ids.div_ceil(rounds * TURNS), "--size 16 --batch 64 --depth 4")
    })?;
    let held = servers[1].stored()?;
    let bytes = (surplus(&servers)? - before) / held as f64;

    compare("single sends of 1 KiB", &mut servers, rounds, nothing, |server| {
        server.send(sends, "--size 1024")
    })?;
    ensure!(servers[1].repeats_first_send()?, "the window has lost its first id");
    println!("\nWith {held} ids, the window takes {bytes:.1} bytes of memory for each.");
    Ok(())
}

/// Prints a row for each server but the first. `prepare` runs before each round, and is not
/// measured. `work` is one turn, and returns its number of messages.
fn compare(
    name: &str,
    servers: &mut [Server],
    rounds: u64,
    prepare: impl Fn(&mut Server) -> Result<()>,
    work: impl Fn(&mut Server) -> Result<u64>,
) -> Result<()> {
    let mut costs = vec![Vec::new(); servers.len()];
    for _ in 0..rounds {
        servers.iter_mut().try_for_each(&prepare)?;
        sleep(SETTLING);

        let before = servers.iter().map(Server::cpu_seconds).collect::<Result<Vec<_>>>()?;
        let mut messages = vec![0; servers.len()];
        for _ in 0..TURNS {
            for (server, messages) in servers.iter_mut().zip(&mut messages) {
                *messages += work(server)?;
            }
        }
        sleep(SETTLING);

        for (at, server) in servers.iter().enumerate() {
            costs[at].push((server.cpu_seconds()? - before[at]) * 1e6 / messages[at] as f64);
        }
    }

    let without = median(&costs[0]);
    for (server, own) in servers.iter().zip(&costs).skip(1) {
        let ratios = Vec::from_iter(own.iter().zip(&costs[0]).map(|(own, first)| own / first));
        let each = Vec::from_iter(ratios.iter().map(|ratio| format!("{ratio:.2}"))).join(", ");
        println!(
            "| {name} | {:?} | {without:.2} µs | {:.2} µs | {:.2}× | {each} |",
            server.variant,
            median(own),
            median(&ratios)
        );
    }
    Ok(())
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

impl Server {
    fn start(variant: Variant) -> Result<Self> {
        let data = tempfile::tempdir()?;
        let settings = [
            ("httpPort", "0"),
            ("flushDiskType", "ASYNC_FLUSH"),
            ("mappedFileSizeCommitLog", "1073741824"),
        ];
        let standalone = Standalone::start(data.path(), &settings)?;
        let Standalone { nameserver, proxy, broker, .. } = standalone;
        let shell = Shell { nameserver, proxy, user: None };

        let (of_topic, of_group) = match variant {
            Variant::Ordinary => ("", ""),
            Variant::Broadcasting => ("", " --model broadcasting --instance-expiry 1d"),
            Variant::Recorded => (" --record-deliveries true", ""),
            Variant::Window => (" --dedup-window 1d", ""),
        };
        shell.ok(&format!("topic create {TOPIC} --queues {QUEUES}{of_topic}"), "");
        shell.ok(&format!("group create {GROUP}{of_group}"), "");

        let wire = Wire::connect(broker)?;
        Ok(Self { variant, standalone, shell, wire, _data: data })
    }

    /// Sends at least `count` messages with new ids, and returns their number.
    fn send(&mut self, count: u64, load: &str) -> Result<u64> {
        let before = self.stored()?;
        let line = format!(
            "tools bench send --broker {} --topic {TOPIC} --queues {QUEUES} {load} \
             --limit {count} --warmup 0 --duration 3600 -o json",
            self.standalone.broker
        );
        let printed = self.shell.ok(&line, "");
        let figures: Value = serde_json::from_str(printed.lines().last().unwrap_or_default())?;

        // A new message becomes visible shortly after its send is answered.
        let stored = until_ok("the sent messages", || {
            let stored = self.stored()? - before;
            ensure!(stored >= count, "{stored} of {count} messages are stored: {figures}");
            Ok(stored)
        })?;
        ensure!(figures["errors"].as_object().is_some_and(|it| it.is_empty()), "{figures}");
        Ok(stored)
    }

    fn stored(&mut self) -> Result<u64> {
        let end = |queue_id| -> Result<u64> {
            let request = GetMaxOffset { topic: TOPIC.to_owned(), queue_id, committed: true };
            Ok(self.wire.ask(&request)?.0.offset.try_into()?)
        };
        (0..QUEUES).map(end).sum()
    }

    /// Sends a message with a constant id, and returns whether the window has recognized it.
    fn repeats_first_send(&mut self) -> Result<bool> {
        let properties = properties::encode([(UNIQ_KEY, "FIRST")]);
        let plain = Send::plain("tests", TOPIC, 0);
        let send = Send { properties: Some(str::from_utf8(&properties)?), ..plain };
        let request = ask::send(RequestCode::SendMessageV2, &send, b"first".to_vec());
        let reply = success(request.code, self.wire.call(request)?)?;
        Ok(reply.fields.get(FIRST_IDS_FIELD).is_some())
    }

    fn cpu_seconds(&self) -> Result<f64> {
        cpu_seconds(self.standalone.process.id())
    }

    fn anonymous_bytes(&self) -> Result<f64> {
        Ok(status_bytes(self.standalone.process.id(), "RssAnon:")? as f64)
    }

    fn join(&mut self, client: &str) -> Result<()> {
        let request = JoinBroadcast {
            consumer_group: GROUP.to_owned(),
            topic: TOPIC.to_owned(),
            client_id: client.to_owned(),
            client_age_ms: 0,
        };
        self.wire.ask(&request).map(drop)
    }

    /// Each client pops `batch` messages and acknowledges them. Returns the number of messages.
    fn consume(&mut self, clients: &[String], batch: u64) -> Result<u64> {
        let mut messages = 0;
        for clients in clients.chunks(DEPTH) {
            let pops = clients.iter().map(|client| {
                ask::request(&PopMessage {
                    max_msg_nums: batch as i32,
                    client_id: Some(client.clone()),
                    ..PopMessage::plain(GROUP, TOPIC)
                })
            });

            let mut acknowledgements = Vec::new();
            for reply in self.call_all(pops.collect())? {
                let (request, count) = acknowledgement(&reply.fields.read()?)?;
                acknowledgements.push(request);
                messages += count;
            }
            for reply in self.call_all(acknowledgements)? {
                ensure!(reply.fields.get(STALE_COUNT_FIELD).is_none(), "a handle is stale");
            }
        }
        Ok(messages)
    }

    fn call_all(&mut self, requests: Vec<Command<'static>>) -> Result<Vec<Command<'static>>> {
        let codes = Vec::from_iter(requests.iter().map(|request| request.code));
        // Only the measured requests have binary headers, because other codes do not fit into them.
        self.wire.encoding = Encoding::Binary;
        for request in requests {
            self.wire.push(request);
        }
        self.wire.encoding = Encoding::Json;
        self.wire.flush()?;
        codes.into_iter().map(|code| Ok(success(code, self.wire.receive()?)?)).collect()
    }

    fn has_recorded(&mut self) -> Result<bool> {
        let request =
            GetDeliveries { topic: TOPIC.to_owned(), queue_id: 0, offset: 0, stored_ms: 0 };
        let found: Vec<RecordedDelivery> = serde_json::from_slice(&self.wire.ask(&request)?.1)?;
        Ok(found.iter().any(|delivery| delivery.outcome_ms.is_some()))
    }
}

/// The request that acknowledges all messages of a pop, and their number.
fn acknowledgement(pop: &PopMessageReply) -> Result<(Command<'static>, u64)> {
    let &PopMessageReply { pop_time, invisible_time, revive_qid, .. } = pop;
    let mut acks = Vec::new();
    let mut messages = 0;
    for of_queue in pop.msg_offset_info.as_deref().context("a pop has no offsets")?.split(';') {
        let [retry, queue_id, offsets] = Vec::from_iter(of_queue.split(' '))[..] else {
            bail!("a pop has the offsets `{of_queue}`");
        };
        // Without retries, the offsets of a queue are consecutive.
        let count = offsets.split(',').count() as u64;
        messages += count;
        acks.push(BatchAckEntry {
            bit_set: ((1u64 << count) - 1).to_le_bytes().to_vec(),
            consumer_group: GROUP.to_owned(),
            invisible_time,
            pop_time,
            queue_id: queue_id.parse()?,
            retry: retry.to_owned(),
            revive_queue_id: revive_qid,
            start_offset: offsets.split(',').next().unwrap_or_default().parse()?,
            topic: TOPIC.to_owned(),
        });
    }

    if messages > 1 {
        let body = BatchAckMessageRequestBody { acks, broker_name: None };
        let request = Command::request(RequestCode::BatchAckMessage.to_wire(), &Empty {});
        return Ok((request.with_body(json::write(&body, Dialect::Standard)), messages));
    }
    let BatchAckEntry { consumer_group, topic, queue_id, start_offset: offset, .. } =
        acks.swap_remove(0);
    let extra_info =
        format!("{offset} {pop_time} {invisible_time} {revive_qid} 0 broker-a {queue_id} {offset}");
    let request =
        AckMessage { consumer_group, topic, queue_id, extra_info, offset, lite_topic: None };
    Ok((ask::request(&request), 1))
}
