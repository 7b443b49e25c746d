//! The requests to a proxy, and the target of its rules.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::Result;
use crate::http;

const PATIENCE: Duration = Duration::from_secs(120);

/// A connection to a proxy.
pub(crate) struct Connection(http::Connection);

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Result<Self> {
        Ok(Self(http::Connection::new(TcpStream::connect(address)?)?))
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
        self.0.write(&request)?;
        self.0.read()?;
        match self.0.head.split(' ').nth(1) {
            Some("200" | "202") => Ok(()),
            _ => {
                Err(format!("{path}: {}{}", self.0.head, String::from_utf8_lossy(&self.0.body))
                    .into())
            }
        }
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
    let mut connection = http::Connection::new(stream)?;
    loop {
        connection.read()?;
        let one = (connection.number("ce-id: ").ok_or("no id")?, Instant::now());
        came.lock().unwrap_or_else(PoisonError::into_inner).push(one);
        connection.write("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
    }
}
