//! A fault in which the clocks of brokers, proxies and a nameserver differ. libfaketime shifts them, each in its process.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ferromq_client::{Delivery, Filter, Message, Options, Producer, PushConsumer, SimpleConsumer};
use futures_util::StreamExt as _;
use integration_tests::ask;
use integration_tests::cluster::{Process, ferromq, logged_address, until, until_ok};
use integration_tests::faketime;
use protocol::header::topic::CreateTopic;
use remoting::clock;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::faults::group::Group;

/// The seconds by which the clocks of the two followers, and of the two proxies, are ahead.
const FOLLOWERS: [i64; 2] = [-300, 300];
const PROXIES: [i64; 2] = [-600, 600];
/// The invisible time that the proxies renew.
const RENEWED: Duration = Duration::from_secs(6);
/// Longer than any of the differences.
const INVISIBLE: Duration = Duration::from_secs(3600);
const DELAY: Duration = Duration::from_secs(2);
/// Shorter than any of the differences.
const PATIENCE: Duration = Duration::from_secs(60);

/// Consumers work before and after a failover to a broker with another time, and `doctor` names the clocks.
pub(crate) fn differ(group: &mut Group, master: usize) -> Result<()> {
    let followers = [1, 2].map(|step| (master + step) % 3);
    for (at, seconds) in followers.into_iter().zip(FOLLOWERS) {
        let node = &mut group.brokers[at];
        node.process.kill();
        node.process = start(node.command(), seconds)?;
        in_sync_again(group, at)?;
    }
    let runtime = Runtime::new()?;
    let mut clients = Vec::new();
    for seconds in PROXIES {
        clients.push(Client::start(group, &runtime, seconds)?);
    }
    let mut held = Vec::new();
    for client in &clients {
        held.push(runtime.block_on(client.exchange(None))?);
    }
    let renewals = clients.iter().map(Client::is_renewed);
    runtime.block_on(futures_util::future::try_join_all(renewals))?;

    let master = group.master()?;
    group.brokers[master].process.kill();
    group.without(master)?;
    for (client, held) in clients.iter().zip(&held) {
        let ack = |delivery| Ok(runtime.block_on(client.consumer.ack(delivery))?);
        until_ok("an acknowledgement after the failover", || ack(held))?;
        let delayed = runtime.block_on(client.exchange(Some(DELAY)))?;
        runtime.block_on(client.consumer.ack(&delayed))?;
        client.proxy.line(|line| {
            line.contains("the clocks of this proxy and a broker differ").then_some(())
        })?;
    }
    group.brokers[master].restart()?;
    are_findings(group)?;

    for at in followers {
        group.master()?;
        group.brokers[at].restart()?;
        in_sync_again(group, at)?;
    }
    Ok(())
}

/// Starts a process whose wall clock is ahead by `seconds`.
fn start(mut command: Command, seconds: i64) -> Result<Process> {
    faketime::preload(&mut command)?.env("FAKETIME", format!("{seconds:+}"));
    Process::start(command)
}

fn in_sync_again(group: &Group, at: usize) -> Result<()> {
    group.brokers[at].process.line(|line| logged_address(line, "broker ready"))?;
    until("a success", || ask::send_one(&mut group.connect().ok()?, "probe", 0).ok())?;
    group.master().map(drop)
}

fn are_findings(group: &Group) -> Result<()> {
    let data = tempfile::tempdir()?;
    let mut command = ferromq();
    command
        .args(["server", "nameserver", "--set=listenPort=0", "--set=httpPort=off", "--data"])
        .arg(data.path());
    let late = start(command, -900)?;
    let port = late.line(|line| logged_address(line, "the nameserver is ready"))?.port();
    let nameservers = format!("{};127.0.0.1:{port}", group.nameserver);
    until_ok("the findings of doctor", || {
        let output = ferromq().args(["doctor", "-ojson", "-n", &nameservers]).output()?;
        let shown = String::from_utf8_lossy(&output.stdout);
        let counts = ["clocks with NTP", "clock of proxy", "clock of nameserver"]
            .map(|it| shown.matches(it).count());
        ensure!(counts == [5, 2, 1], "{shown}");
        Ok(())
    })
}

/// A proxy with a shifted clock, and clients that use it for topics of their own.
struct Client {
    proxy: Process,
    options: Options,
    topic: String,
    delayed: String,
    producer: Producer,
    consumer: SimpleConsumer,
}

impl Client {
    fn start(group: &Group, runtime: &Runtime, seconds: i64) -> Result<Self> {
        let topic = format!("clock-{}", rand::random::<u32>());
        let delayed = format!("{topic}-delayed");
        for (name, kind) in [(&topic, "NORMAL"), (&delayed, "DELAY")] {
            let attributes = Some(format!("+message.type={kind}"));
            let create = CreateTopic { attributes, ..ask::topic(name, 1) };
            until_ok("a topic", || group.connect()?.ask(&create))?;
        }
        let mut command = ferromq();
        command.args(["server", "proxy", "--namesrv", &group.nameserver.to_string()]);
        command.args([
            "--set=grpcServerPort=0",
            "--set=remotingListenPort=0",
            "--set=renewSchedulePeriodMillis=500",
        ]);
        command.arg(format!("--set=defaultInvisibleTimeMills={}", RENEWED.as_millis()));
        let proxy = start(command, seconds)?;
        let port = proxy.line(|line| logged_address(line, "proxy ready"))?.port();
        let options =
            Options::new(&SocketAddr::from(([127, 0, 0, 1], port)).to_string())?.plaintext();
        let producer = || Producer::builder(options.clone()).topic(&topic).topic(&delayed).start();
        let producer = until_ok("a producer", || Ok(runtime.block_on(producer())?))?;
        let consumer =
            SimpleConsumer::builder(options.clone(), &topic).subscribe(&topic, Filter::All);
        let consumer = consumer.subscribe(&delayed, Filter::All);
        let consumer = runtime.block_on(consumer.await_duration(Duration::ZERO).start())?;
        Ok(Self { proxy, options, topic, delayed, producer, consumer })
    }

    /// Sends a message, and receives it with calls that do not wait.
    async fn exchange(&self, delay: Option<Duration>) -> Result<Delivery> {
        let topic = if delay.is_some() { &self.delayed } else { &self.topic };
        let message = Message::builder(topic, "x");
        let started = clock::instant();
        let message =
            delay.into_iter().fold(message, |it, delay| it.deliver_after(delay)).build()?;
        let id = self.producer.send(&message).await?.message_id;
        loop {
            let received = self.consumer.receive(1, INVISIBLE).await.unwrap_or_default();
            if let Some(delivery) = received.into_iter().find(|it| it.message_id == id) {
                ensure!(
                    started.elapsed() >= delay.unwrap_or_default(),
                    "a delayed message came early"
                );
                return Ok(delivery);
            }
            ensure!(started.elapsed() < PATIENCE, "a message did not arrive");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// A push consumer holds the topic's message for longer than its invisible time, and does not get it twice.
    async fn is_renewed(&self) -> Result<()> {
        let builder = PushConsumer::builder(self.options.clone(), &format!("push-{}", self.topic));
        let (consumer, mut messages) =
            builder.subscribe(&self.topic, Filter::All).start_stream().await?;
        let message = timeout(PATIENCE, messages.next()).await?.context("the stream ended")?;
        let again = timeout(RENEWED + DELAY, messages.next()).await;
        ensure!(again.is_err(), "the proxy did not renew a receipt handle");
        message.ack();
        consumer.shutdown().await;
        Ok(())
    }
}
