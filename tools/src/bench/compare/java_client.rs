//! An official Java client in its own JVM, which sends messages on request. `stock/clients` has its source.

use std::fs;
use std::io::{BufRead as _, BufReader, PipeReader, PipeWriter, Write as _};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use remoting::clock;

use super::servers::{self, Flush, Ground, Process};
use crate::bench::figures::{self, Figures};
use crate::bench::process;

pub(super) const TOPIC: &str = "bench-java";
const THREADS: u64 = 32;
const MESSAGE_BYTES: u64 = 1024;

#[derive(Debug)]
pub(super) struct Library {
    pub(super) row: &'static str,
    pub(super) uses_proxy: bool,
    pub(super) flush: Flush,
    artifact: &'static str,
    version: &'static str,
    class: &'static str,
    source: &'static str,
}

const REMOTING: Library = Library {
    row: "java",
    uses_proxy: false,
    flush: Flush::Async,
    artifact: "rocketmq-client",
    version: servers::STOCK,
    class: "RemotingLoad",
    source: include_str!("../../../stock/clients/RemotingLoad.java"),
};

pub(super) const LIBRARIES: &[Library] = &[
    REMOTING,
    Library { row: "java-sync", flush: Flush::Sync, ..REMOTING },
    Library { row: "java-default", flush: Flush::Default, ..REMOTING },
    Library {
        row: "java-grpc",
        uses_proxy: true,
        flush: Flush::Async,
        artifact: "rocketmq-client-java",
        version: "5.2.0",
        class: "GrpcLoad",
        source: include_str!("../../../stock/clients/GrpcLoad.java"),
    },
];

impl Library {
    /// Fetches the library from Maven Central, once, and compiles its load.
    pub(super) fn install(&self, ground: &Ground) -> Result<()> {
        let folder = self.folder(ground);
        let main = format!("{}.java", self.class);
        let properties = [("client", self.artifact), ("rocketmq", self.version)];
        servers::fetch_jars(&folder, include_str!("../../../stock/clients/pom.xml"), &properties)?;
        fs::write(folder.join("Load.java"), include_str!("../../../stock/clients/Load.java"))?;
        fs::write(folder.join(&main), self.source)?;
        let mut javac = Command::new("javac");
        javac.current_dir(folder).args(["-proc:none", "-cp", "lib/*", "Load.java", &main]);
        let status = javac.status().context("cannot run javac; install a JDK")?;
        ensure!(status.success(), "javac could not compile {main}: {status}");
        Ok(())
    }

    fn folder(&self, ground: &Ground) -> PathBuf {
        ground.dir.join(format!("{}-{}", self.artifact, self.version))
    }
}

/// The JVM stays alive between runs, so that it compiles the client only once.
pub(super) struct Client {
    pub(super) process: Process,
    workload: String,
    requests: PipeWriter,
    results: BufReader<PipeReader>,
    log: PathBuf,
}

impl Client {
    pub(super) fn start(ground: &Ground, library: &Library, address: &str) -> Result<Self> {
        let Library { artifact, version, class, .. } = library;
        let folder = library.folder(ground);
        let log = folder.join(format!("{address}.log"));
        let (input, requests) = std::io::pipe()?;
        let (results, output) = std::io::pipe()?;
        let mut java = Command::new("java");
        java.current_dir(&folder).arg(format!("-Duser.home={}", folder.display()));
        java.args(["-cp", ".:lib/*", *class, address, TOPIC]);
        java.args([THREADS, MESSAGE_BYTES].map(|it| it.to_string()));
        java.stdin(input).stdout(output).stderr(fs::File::create(&log)?);
        let workload = format!("{artifact} {version}: {THREADS} threads, {MESSAGE_BYTES} B");
        let process = Process::spawn_redirected(&mut java)?;
        Ok(Self { process, workload, requests, results: BufReader::new(results), log })
    }

    /// Sends for this time, and measures the CPU time of the processes in `servers`.
    pub(super) fn run(&mut self, seconds: f64, servers: &[u32]) -> Result<Figures> {
        let figures = self.measure(seconds, servers);
        figures.with_context(|| format!("the Java client failed; see {}", self.log.display()))
    }

    fn measure(&mut self, seconds: f64, servers: &[u32]) -> Result<Figures> {
        let client = process::of(self.process.id())?;
        let server = process::sum(servers)?;
        let start = clock::instant();
        writeln!(self.requests, "{:.0}", seconds * 1000.0)?;
        let failures: u64 = self.line()?.trim().parse()?;
        let seconds = start.elapsed().as_secs_f64();
        let client = (client, process::of(self.process.id())?);
        let server = server.zip(process::sum(servers)?);
        let mut latency = figures::histogram();
        for nanos in self.line()?.split_ascii_whitespace() {
            figures::record(&mut latency, nanos.parse()?);
        }
        ensure!(failures == 0 || !latency.is_empty(), "all {failures} sends failed");
        let figures = Figures {
            workload: self.workload.clone(),
            messages: latency.len(),
            bytes: latency.len() * MESSAGE_BYTES,
            seconds,
            timed: "send",
            errors: (failures > 0).then(|| ("send".to_owned(), failures)).into_iter().collect(),
            ..Figures::default()
        };
        Ok(figures.complete(&latency, client, server))
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.results.read_line(&mut line)? > 0, "its process has ended");
        Ok(line)
    }
}
