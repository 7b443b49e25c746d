//! A real S3-compatible server on loopback, behind a relay that counts requests and makes each take a while.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cluster::{self, Process};

/// Names the program `versitygw`; `clients/run build` puts it into `clients/target/object-stores`.
pub const PROGRAM: &str = "FERROMQ_VERSITYGW";
const BUCKET: &str = "logs";
const CREDENTIALS: [&str; 2] = ["test", "testsecret"];

/// The server, which ends with this.
#[derive(Debug)]
pub struct S3 {
    _process: Process,
    endpoint: String,
    relay: Arc<Relay>,
    /// Where the objects lie as files.
    pub bucket: PathBuf,
}

/// Requests for the objects of log files.
#[derive(Clone, Copy, Debug)]
pub struct Requests {
    pub gets: u64,
    /// Also those that begin and complete an upload in parts.
    pub puts: u64,
}

#[derive(Debug, Default)]
struct Relay {
    delay: OnceLock<Duration>,
    gets: AtomicU64,
    puts: AtomicU64,
}

impl S3 {
    /// Starts the server with its files below `home`.
    pub fn start(home: &Path) -> Result<Self> {
        let program = std::env::var_os(PROGRAM).with_context(|| format!("{PROGRAM} is not set"))?;
        let bucket = home.join(BUCKET);
        std::fs::create_dir_all(&bucket)?;
        let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        let listener = listen()?;
        let server = listen()?.local_addr()?;
        let [access, secret] = CREDENTIALS;
        let mut command = Command::new(program);
        command.args(["--port", &server.to_string(), "--access", access, "--secret", secret]);
        command.args(["--quiet", "posix"]).arg(home);
        let process = Process::start(command)?;
        cluster::until("the S3 server", || TcpStream::connect(server).ok())?;
        let endpoint = format!("http://{}", listener.local_addr()?);
        let relay = Arc::default();
        let shared = Arc::clone(&relay);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let relay: Arc<Relay> = Arc::clone(&shared);
                std::thread::spawn(move || relay.serve(&client, server));
            }
        });
        Ok(Self { _process: process, endpoint, relay, bucket })
    }

    /// What a broker is told to use it.
    pub fn settings(&self) -> [(&str, &str); 5] {
        [
            ("tieredBackendServiceProvider", "s3"),
            ("objectStoreEndpoint", &self.endpoint),
            ("objectStoreBucket", BUCKET),
            ("objectStoreAccessKey", CREDENTIALS[0]),
            ("objectStoreSecretKey", CREDENTIALS[1]),
        ]
    }

    /// From now on every request waits so long first, as for a cloud.
    pub fn delay(&self, delay: Duration) {
        self.relay.delay.get_or_init(|| delay);
    }

    /// Those since this was last asked.
    pub fn requests(&self) -> Requests {
        let take = |count: &AtomicU64| count.swap(0, Ordering::Relaxed);
        Requests { gets: take(&self.relay.gets), puts: take(&self.relay.puts) }
    }
}

impl Relay {
    /// The broker sends one request at a time on a connection, so what follows an answer begins a request.
    fn serve(&self, client: &TcpStream, server: SocketAddr) -> std::io::Result<()> {
        let server = TcpStream::connect(server)?;
        [client, &server].iter().try_for_each(|stream| stream.set_nodelay(true))?;
        let is_answered = AtomicBool::new(true);
        std::thread::scope(|scope| {
            scope.spawn(|| pass(&server, client, |_| is_answered.store(true, Ordering::SeqCst)));
            pass(client, &server, |bytes| {
                if is_answered.swap(false, Ordering::SeqCst) {
                    self.note(bytes);
                }
            });
        });
        Ok(())
    }

    fn note(&self, request: &[u8]) {
        let mut words = request.split(|byte| *byte == b' ').map(String::from_utf8_lossy);
        let method = words.next().unwrap_or_default();
        let path = words.next().unwrap_or_default();
        if path.contains("/segments/") {
            let count = if method == "GET" { &self.gets } else { &self.puts };
            count.fetch_add(1, Ordering::Relaxed);
        }
        std::thread::sleep(self.delay.get().copied().unwrap_or_default());
    }
}

/// Copies bytes until one side ends, and then ends the other.
fn pass(mut from: &TcpStream, mut to: &TcpStream, before: impl Fn(&[u8])) {
    let mut buffer = vec![0; 256 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        before(&buffer[..count]);
        if to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    // It may have ended first.
    let _ = to.shutdown(Shutdown::Both);
}
