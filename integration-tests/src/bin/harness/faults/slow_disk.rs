//! The disks of all brokers and controllers stall. Sends may wait, but consumers and heartbeats must not.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration_tests::ask;
use integration_tests::cluster::until;
use integration_tests::wire::{Wire, bodies};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::pop::PopMessage;
use protocol::header::send::Send;
use protocol::message::BatchEntry;
use protocol::request::RequestCode;

use crate::faults::group::{Group, Node};
use crate::faults::kinds::{last, tamper_with, without_a_switch};
use crate::faults::round::OLD_TOPIC;

const CALLS: &str = "/^(fsync|fdatasync|fallocate|unlink.*|rename.*)$";
/// Ten minutes, so a request that is answered at all has not waited for the disk. The end of the fault ends the calls.
const STALL: &str = "delay_enter=600000000";
/// Longer than a replication connection may be silent, and longer than a master's lease.
const STALL_SECONDS: u64 = 4;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The workers of a broker take connections in turn, so some of these share a thread with the producer.
const CONSUMERS: usize = 8;
/// The batches fill three log files.
const BATCHES: usize = 32;
const BODY_BYTES: usize = 50_000;
const TOPIC: &str = "batches";

pub(crate) fn slow_disk(group: &mut Group, master: usize) -> Result<()> {
    without_a_switch(group, |group| {
        let master = &group.brokers[master];
        let group = &*group;
        let mut producer = Wire::connect(master.address)?;
        ask::send_one(&mut producer, TOPIC, 0)?;
        // A connection that only sends may flush on its own thread, and would then read no further batches.
        producer.ask(&ask::pull(&("readers".to_owned(), OLD_TOPIC.to_owned(), 0), 0))?;
        let broken = || master.process.said().matches("lost the connection to a follower").count();
        let broken_before = broken();
        let nodes = group.brokers.iter().chain(&group.controllers);
        let tracers = nodes.map(|node| tamper_with(node, CALLS, STALL));
        let mut tracers = tracers.collect::<Result<Vec<_>>>()?;
        let outcome = load(group, master, &mut producer);
        let has_broken = broken() > broken_before;
        for tracer in &mut tracers {
            tracer.terminate()?;
            tracer.ended()?;
        }
        outcome?;
        ensure!(!has_broken, "a replication connection broke");
        Ok(())
    })
}

fn load(group: &Group, master: &Node, producer: &mut Wire) -> Result<()> {
    // The broker saves changed settings, and the consumers below create their groups meanwhile.
    let mut operator = Wire::connect(master.address)?;
    let change = Command::request(RequestCode::UpdateBrokerConfig.to_wire(), &Empty {});
    operator.push(change.with_body(b"fileReservedTime=71".to_vec()));
    operator.flush()?;
    let end = |node: &Node| ask::status(&mut connect(node)?, "commitLogMaxOffset");
    let wanted = end(master)? + (BATCHES * 2 * BODY_BYTES) as u64;
    let mut batch = Vec::new();
    for _ in 0..2 {
        BatchEntry { flag: 0, body: &[b'x'; BODY_BYTES], properties: b"" }
            .encode_into(&mut batch)?;
    }
    let header = Send { batch: true, ..Send::plain("tests", TOPIC, 0) };
    for _ in 0..BATCHES {
        producer.push(ask::send(RequestCode::SendBatchMessage, &header, batch.clone()));
    }
    producer.flush().context("the master reads no batches")?;
    for node in &group.brokers {
        until("the batches at every replica", || end(node).ok().filter(|end| *end >= wanted))?;
    }
    consume(master)?;
    last(STALL_SECONDS);
    consume(master)
}

fn consume(master: &Node) -> Result<()> {
    let wires = (0..CONSUMERS).map(|_| connect(master)).collect::<Result<Vec<_>>>()?;
    for mut wire in wires {
        let name = format!("slow-disk-{:x}", rand::random::<u64>());
        let pull = ask::pull(&(format!("{name}-pull"), OLD_TOPIC.to_owned(), 0), 0);
        let (_, pulled) = wire.ask(&pull).context("a pull waits for the disk")?;
        let pop = PopMessage::plain(name, OLD_TOPIC);
        let (_, popped) = wire.ask(&pop).context("a pop waits for the disk")?;
        ensure!(!bodies(&pulled).is_empty() && !popped.is_empty(), "a consumer got no message");
    }
    Ok(())
}

fn connect(node: &Node) -> Result<Wire> {
    let wire = Wire::connect(node.address)?;
    wire.stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    Ok(wire)
}
