//! What two more copies cost: `ferromq tools bench send` against one broker and against three, with `ASYNC_FLUSH`.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration_tests::cluster::{self, Standalone, until};
use integration_tests::demo::{Demo, master_address};
use remoting::clock;
use serde_json::Value;

use crate::failover::stock_group::{Stock, Under};

const SETTINGS: [(&str, &str); 2] =
    [("flushDiskType", "ASYNC_FLUSH"), ("mappedFileSizeCommitLog", "67108864")];
/// Where followers are told to connect when their master is to be far away, and what each direction takes then.
const RELAY_HOST: &str = "127.0.0.2";
const DELAY: Duration = Duration::from_millis(1);
/// Seconds of load before measuring; a JVM compiles meanwhile.
const WARMUP: &str = "1";
const WARMUP_OF_STOCK: &str = "30";
const DURATION: &str = "4";
/// The name of each load, and its flags for `bench send`.
const LOADS: [(&str, &[&str]); 3] = [
    ("8 × 256 in flight", &["--depth", "256"]),
    ("32 producers", &["--connections", "32", "--depth", "1"]),
    ("one producer", &["--connections", "1", "--depth", "1"]),
];

/// Measures one group after the other, and passes each line of the table to `say`.
pub(crate) fn measure(with_stock: bool, say: fn(&str)) -> Result<()> {
    say(
        "| brokers | load | 1 KiB messages a second | of one alone | CPU of all servers a message | CPU of the master | p50 | errors |",
    );
    say("| --- | --- | --- | --- | --- | --- | --- | --- |");
    let mut of_first_group = [None; LOADS.len()];
    let mut row = |name: &str, broker, master: Option<u32>, warmup| {
        let cpu_of_master = || master.map(cluster::cpu_seconds).transpose();
        let cpu_of_all = || cpu_of_descendants(std::process::id());
        bench(broker, warmup, LOADS[0].1)?;
        for ((load, flags), alone) in LOADS.into_iter().zip(&mut of_first_group) {
            let before = cpu_of_all()?;
            let master_before = cpu_of_master()?;
            let figures = bench(broker, DURATION, flags)?;
            let millions = figures["messages"].as_f64().context("no count")? / 1e6;
            let cpu = (cpu_of_all()? - before) / millions;
            let rate = figures["per_second"].as_f64().context("no rate")?;
            let (rate_alone, cpu_alone) = *alone.get_or_insert((rate, cpu));
            let master =
                cpu_of_master()?.zip(master_before).map(|(now, then)| (now - then) / millions);
            let master = master.map(|it| format!("{it:.1} µs = {:.2}× one alone", it / cpu_alone));
            let master = master.unwrap_or_default();
            let p50 = figures["latency"]["p50"].as_f64().context("no latency")?;
            let share = 100.0 * rate / rate_alone;
            let errors = &figures["errors"];
            say(&format!(
                "| {name} | {load} | {rate:.0} | {share:.0} % | {cpu:.1} µs | {master} | {p50:.0} µs | {errors} |"
            ));
        }
        anyhow::Ok(())
    };
    {
        let data = tempfile::tempdir()?;
        let one = Standalone::start(data.path(), &SETTINGS)?;
        row("FerroMQ, one", one.broker, None, WARMUP)?;
    }
    for (name, host) in
        [("FerroMQ, three", "127.0.0.1"), ("FerroMQ, three, 2 ms round trip", RELAY_HOST)]
    {
        let demo = Demo::start(&[SETTINGS[0], SETTINGS[1], ("brokerIP2", host)])?;
        if host == RELAY_HOST {
            (0..3).try_for_each(|at| relay(demo.broker(at).port() + 1))?;
        }
        let master = demo.master()?.pid.as_raw_nonzero().get().cast_unsigned();
        row(
            name,
            until("a route", || master_address(demo.nameserver).ok())?,
            Some(master),
            WARMUP,
        )?;
    }
    if with_stock {
        let stock = Stock::start(3, Under::Stock)?;
        stock.master()?;
        row("RocketMQ 5.5.0, three", master_address(stock.nameserver.1)?, None, WARMUP_OF_STOCK)?;
    }
    Ok(())
}

/// The CPU time of all running processes that a process has started, directly or indirectly.
fn cpu_of_descendants(process: u32) -> Result<f64> {
    let mut seconds = 0.0;
    for thread in std::fs::read_dir(format!("/proc/{process}/task"))? {
        // A thread that has ended since the listing has no children.
        let children = std::fs::read_to_string(thread?.path().join("children")).unwrap_or_default();
        for child in children.split_whitespace() {
            let child = child.parse()?;
            seconds += cluster::cpu_seconds(child)? + cpu_of_descendants(child)?;
        }
    }
    Ok(seconds)
}

fn bench(broker: SocketAddr, seconds: &str, load: &[&str]) -> Result<Value> {
    let mut command = cluster::ferromq();
    command.args(["tools", "bench", "send", "-o", "json", "--warmup", "0", "--duration", seconds]);
    command.args(["--broker", &broker.to_string()]);
    let output = command.args(load).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let said = String::from_utf8(output.stdout)?;
    Ok(serde_json::from_str(said.lines().last().unwrap_or_default())?)
}

/// Passes connections on to a port of 127.0.0.1, delayed, until this program ends.
fn relay(port: u16) -> io::Result<()> {
    let listener = TcpListener::bind((RELAY_HOST, port))?;
    thread::spawn(move || {
        for follower in listener.incoming().flatten() {
            // A follower that is not connected comes again.
            let _ = TcpStream::connect(("127.0.0.1", port)).and_then(|master| {
                delay(follower.try_clone()?, master.try_clone()?)?;
                delay(master, follower)
            });
        }
    });
    Ok(())
}

fn delay(mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
    const PIECES_MAX: usize = 1024;
    to.set_nodelay(true)?;
    let (sender, pieces) = mpsc::sync_channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    thread::spawn(move || {
        let mut piece = vec![0; 256 << 10];
        while let Ok(count @ 1..) = from.read(&mut piece) {
            if sender.send((clock::instant(), piece[..count].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (read, piece) in pieces {
            thread::sleep(DELAY.saturating_sub(read.elapsed()));
            to.write_all(&piece)?;
        }
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
