//! Just enough HTTP/1.1 to ask a proxy and to be its target.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::Result;

const PATIENCE: Duration = Duration::from_secs(120);

/// One side of a connection, with the last message that came.
pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    head: String,
    body: Vec<u8>,
}

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Result<Self> {
        Self::new(TcpStream::connect(address)?)
    }

    fn new(stream: TcpStream) -> Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream), head: String::new(), body: Vec::new() })
    }

    /// Saves rules, given with commas between them.
    pub(crate) fn apply(&mut self, rules: &str) -> Result<()> {
        self.post("/v1/apply", "", &format!(r#"{{"rules":[{rules}]}}"#))
    }

    /// Puts an event, or an array of them.
    pub(crate) fn put(&mut self, events: &str) -> Result<()> {
        let batch = if events.starts_with('[') { "-batch" } else { "" };
        let header = format!("content-type: application/cloudevents{batch}+json\r\n");
        self.post("/v1/buses/default/events", &header, events)
    }

    pub(crate) fn post(&mut self, path: &str, headers: &str, body: &str) -> Result<()> {
        let length = body.len();
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\n{headers}content-length: {length}\r\n\r\n{body}"
        );
        self.stream.get_mut().write_all(request.as_bytes())?;
        self.read()?;
        match self.head.split(' ').nth(1) {
            Some("200" | "202") => Ok(()),
            _ => {
                Err(format!("{path}: {}{}", self.head, String::from_utf8_lossy(&self.body)).into())
            }
        }
    }

    fn read(&mut self) -> Result<()> {
        self.head.clear();
        while !self.head.ends_with("\r\n\r\n") {
            if self.stream.read_line(&mut self.head)? == 0 {
                return Err("the connection was closed".into());
            }
        }
        self.body.resize(self.number("content-length: ").unwrap_or(0), 0);
        Ok(self.stream.read_exact(&mut self.body)?)
    }

    fn number(&self, header: &str) -> Option<usize> {
        self.head.lines().find_map(|line| line.strip_prefix(header)?.parse().ok())
    }
}

/// Ids of events, and when each came.
type Came = Vec<(usize, Instant)>;

/// A target that only notes when which event came.
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    came: Arc<Mutex<Came>>,
}

impl Target {
    pub(crate) fn start() -> Result<Self> {
        let listener = TcpListener::bind(("127.0.0.1", 0))?;
        let target = Self { address: listener.local_addr()?, came: Arc::default() };
        let came = target.came.clone();
        std::thread::spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                let came = came.clone();
                std::thread::spawn(move || serve(stream, &came));
            }
        });
        Ok(target)
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}/hook", self.address)
    }

    /// Waits for so many events, and forgets them.
    pub(crate) fn take(&self, count: usize) -> Result<Came> {
        let begun = Instant::now();
        while begun.elapsed() < PATIENCE {
            std::thread::sleep(Duration::from_millis(50));
            let mut came = self.came.lock().unwrap_or_else(PoisonError::into_inner);
            if came.len() >= count {
                return Ok(std::mem::take(&mut came));
            }
        }
        Err(format!("{count} events did not come within {PATIENCE:?}").into())
    }
}

fn serve(stream: TcpStream, came: &Mutex<Came>) -> Result<()> {
    let mut connection = Connection::new(stream)?;
    loop {
        connection.read()?;
        let one = (connection.number("ce-id: ").ok_or("no id")?, Instant::now());
        came.lock().unwrap_or_else(PoisonError::into_inner).push(one);
        connection.stream.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
    }
}
