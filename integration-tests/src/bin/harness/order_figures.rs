//! Measures slow consumers of an ordered group, with the official Java client, against FerroMQ and RocketMQ.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use integration_tests::cluster::{self, Standalone};
use integration_tests::shell::Shell;
use integration_tests::wire::{Wire, success};
use integration_tests::{ask, stock};
use protocol::header::send::Send;
use protocol::properties::{self, name::SHARDING_KEY};
use protocol::request::RequestCode;

const TOPIC: &str = "steps";
const GROUP: &str = "tracker";
const QUEUES: u32 = 4;
/// No consumer can finish more messages in a second, because each takes 10 ms.
const RATE_MAX: u32 = 100;
/// The time in which all consumers have started.
const START_SECONDS: u32 = 30;

#[derive(Debug, clap::Parser)]
#[command(name = "order-figures")]
struct Arguments {
    #[arg(long, default_value_t = 1000)]
    message_groups: u32,
    #[arg(long, default_value_t = 64)]
    consumers: u32,
    /// The duration of the warm-up, and of the measurement
    #[arg(long, default_value_t = 20)]
    seconds: u32,
}

pub(crate) fn main(words: &[String]) -> Result<()> {
    let arguments: Arguments = crate::parse(words);
    let data = tempfile::tempdir()?;

    let ours = {
        let server = Standalone::start(&data.path().join("ours"), &[("httpPort", "0")])?;
        let shell = Shell { nameserver: server.nameserver, proxy: server.proxy, user: None };
        let rate = measure(&arguments, shell, server.broker)?;
        let seconds = cluster::cpu_seconds(server.process.id())?;
        println!("FerroMQ: {rate} messages/s; {seconds:.1} s of CPU time, including the sends");
        rate
    };

    let (_nameserver, nameserver) = stock::nameserver(&data.path().join("nameserver"))?;
    let home = data.path().join("broker");
    let (_broker, broker) = stock::broker_with(&home, nameserver, "broker-a", &stock::PATIENT)?;
    let (_proxy, proxy) = stock::proxy(&data.path().join("proxy"), nameserver)?;
    let theirs = measure(&arguments, Shell { nameserver, proxy, user: None }, broker)?;
    println!("RocketMQ: {theirs} messages/s\nratio: {:.1}", ours / theirs);
    Ok(())
}

/// Stores a backlog, and returns the messages that the consumers finish in a second.
fn measure(arguments: &Arguments, shell: Shell, broker: SocketAddr) -> Result<f64> {
    let Arguments { message_groups, consumers, seconds } = *arguments;
    shell.ok(&format!("topic create {TOPIC} --kind fifo --queues {QUEUES}"), "");
    shell.ok(&format!("group create {GROUP} --ordered true"), "");

    let mut wire = Wire::connect(broker)?;
    let messages = consumers * RATE_MAX * (START_SECONDS + 2 * seconds);
    for number in 0..messages.div_ceil(message_groups) {
        send_to_each_group(&mut wire, message_groups, number)?;
    }
    for queue_id in 0..QUEUES.cast_signed() {
        wire.ask(&ask::update_offset(&(GROUP.to_owned(), TOPIC.to_owned(), queue_id), 0))?;
    }

    let line = format!(
        "java5-ordered 5.2.0 --endpoints {} --topic {TOPIC} --group {GROUP} --consumers {consumers} --seconds {seconds}",
        shell.proxy
    );
    let printed = stock::suite(&Vec::from_iter(line.split(' ')), &[])?;
    let rate = printed.lines().find_map(|line| line.strip_prefix("rate "));
    Ok(rate.with_context(|| format!("no rate in: {printed}"))?.parse()?)
}

fn send_to_each_group(wire: &mut Wire, message_groups: u32, number: u32) -> Result<()> {
    let code = RequestCode::SendMessageV2;
    for group in 0..message_groups {
        let properties = properties::encode([(SHARDING_KEY, group.to_string().as_str())]);
        let plain = Send::plain("tests", TOPIC, (group % QUEUES).cast_signed());
        let send = Send { properties: Some(str::from_utf8(&properties)?), ..plain };
        wire.push(ask::send(code, &send, number.to_string().into_bytes()));
    }
    wire.flush()?;
    for _ in 0..message_groups {
        success(code.to_wire(), wire.receive()?)?;
    }
    Ok(())
}
