//! Just enough HTTP to call a proxy and to be the target of its rules.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Context, Result, ensure};
use integration_tests::cluster::PATIENCE;
use serde_json::Value;

/// One side of a connection, with the last message that it has read.
pub(crate) struct Connection {
    stream: BufReader<TcpStream>,
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
}

impl Connection {
    pub(crate) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream), head: String::new(), body: Vec::new() })
    }

    pub(crate) fn write(&mut self, message: &str) -> io::Result<()> {
        self.stream.get_mut().write_all(message.as_bytes())
    }

    pub(crate) fn read(&mut self) -> io::Result<()> {
        self.head.clear();
        while !self.head.ends_with("\r\n\r\n") {
            if self.stream.read_line(&mut self.head)? == 0 {
                return Err(io::Error::other("the connection was closed"));
            }
        }
        self.body.resize(self.number("content-length: ").unwrap_or(0), 0);
        self.stream.read_exact(&mut self.body)
    }

    /// `name` ends with the colon and the space.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name))
    }

    pub(crate) fn number(&self, header: &str) -> Option<usize> {
        self.header(header)?.parse().ok()
    }
}

/// Makes a request such as `GET /v1/buses`, which must succeed, and returns the JSON values of the response.
pub(crate) fn call(proxy: SocketAddr, request: &str, body: &Value) -> Result<Vec<Value>> {
    let mut stream = TcpStream::connect(proxy)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let body = if body.is_null() { String::new() } else { body.to_string() };
    // A response in HTTP/1.0 has no chunks.
    let message = format!(
        "{request} HTTP/1.0\r\nhost: {proxy}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(message.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").context("the response has no body")?;
    ensure!(head.split(' ').nth(1).is_some_and(|it| it.starts_with('2')), "{request}: {body}");
    Ok(serde_json::Deserializer::from_str(body).into_iter().collect::<Result<_, _>>()?)
}
