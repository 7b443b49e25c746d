//! The latency baseline: one thread relays bytes over loopback, and stores nothing.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow};
use remoting::clock;

use super::disk::RECORD_BYTES;
use super::figures::{self, Figures, Output};
use super::{limits, process};

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Make this number of round trips per second, instead of as many as possible
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// Duration of the measurement, in seconds or as in 1m30s
    #[arg(long, default_value_t = 5.0, value_name = "DURATION", value_parser = limits::seconds)]
    duration: f64,
    /// Output format; `json` prints the results as one line of JSON at the end
    #[arg(short, long, value_enum, default_value_t)]
    pub(super) output: Output,
}

pub(super) fn run(args: &Args) -> Result<Figures> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut stream = TcpStream::connect(listener.local_addr()?)?;
    stream.set_nodelay(true)?;
    let relay = thread::spawn(move || send_back(listener.accept()?.0));
    let period = args.rate.map_or(Duration::ZERO, |rate| Duration::from_secs(1) / rate);
    let mut record = [b'r'; RECORD_BYTES];
    let mut latency = figures::histogram();
    let client = process::own()?;
    let start = clock::instant();
    while latency.is_empty() || start.elapsed().as_secs_f64() < args.duration {
        let sent = clock::instant();
        stream.write_all(&record)?;
        stream.read_exact(&mut record)?;
        let took = sent.elapsed();
        figures::record(&mut latency, took.as_nanos() as u64);
        thread::sleep(period.saturating_sub(took));
    }
    let figures = Figures {
        workload: format!("loopback: {RECORD_BYTES} B to another thread and back"),
        messages: latency.len(),
        bytes: latency.len() * RECORD_BYTES as u64,
        seconds: start.elapsed().as_secs_f64(),
        timed: "round trip",
        ..Figures::default()
    };
    drop(stream);
    relay.join().map_err(|_| anyhow!("the relay panicked"))??;
    Ok(figures.complete(&latency, (client, process::own()?), None))
}

fn send_back(mut stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut record = [0; RECORD_BYTES];
    loop {
        match stream.read(&mut record)? {
            0 => return Ok(()),
            bytes => stream.write_all(&record[..bytes])?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_is_sent_than_the_rate_allows() {
        let figures = run(&Args { rate: Some(100), duration: 0.1, output: Output::Table }).unwrap();
        assert!((1..=10).contains(&figures.messages), "{figures}");
    }
}
