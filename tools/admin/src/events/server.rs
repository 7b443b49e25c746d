//! The HTTP interface of a proxy.

use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use serde_json::Value;

use crate::context::Context;
use crate::failure::Failure;
use crate::target::{Encryption, set};

/// Where the proxy is.
#[derive(Debug, Args)]
pub(super) struct Server {
    /// A proxy, `host:port`.
    #[arg(long, global = true, default_value = "127.0.0.1:8081")]
    proxy: String,
    #[command(flatten)]
    encryption: Encryption,
}

pub(super) fn encoded(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    text.bytes().fold(String::new(), |mut out, byte| {
        if plain(byte) {
            out.push(char::from(byte));
        } else {
            let _ = write!(out, "%{byte:02X}");
        }
        out
    })
}

/// The header that says who asks, if the environment knows a user, as for every other command.
fn authorization() -> String {
    let user = set("FERROMQ_ACCESS_KEY").zip(set("FERROMQ_SECRET_KEY"));
    let header = |(name, secret)| {
        format!("authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("{name}:{secret}")))
    };
    user.map(header).unwrap_or_default()
}

pub(super) const JSON: &str = "application/json";
/// How long a proxy may take.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// A connection, encrypted or not.
trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

impl Server {
    pub(super) fn get(&self, path: &str) -> Result<Value> {
        self.ask("GET", path, JSON, "")
    }

    pub(super) fn put(&self, path: &str, body: &Value) -> Result<Value> {
        self.ask("PUT", path, JSON, &body.to_string())
    }

    /// One request on a connection of its own; an answer that is no success is an error.
    pub(super) fn ask(&self, method: &str, path: &str, kind: &str, body: &str) -> Result<Value> {
        let address = self.proxy.trim_start_matches("http://").trim_start_matches("https://");
        let address = address.trim_end_matches('/');
        let unreachable = |error: std::io::Error| {
            let (address, reason) = (address.to_owned(), error.to_string());
            Failure::NoProxy { address, reason }
        };
        let stream = TcpStream::connect(address).map_err(unreachable)?;
        stream.set_read_timeout(Some(ANSWER_MAX))?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let tls = self.encryption.connector(&Context::default())?;
        let hint = if tls.is_none() {
            "; if it serves encrypted connections alone, add --tls"
        } else {
            ""
        };
        let no_http = || format!("{address} does not speak HTTP{hint}");
        let mut stream: Box<dyn Stream> = match tls {
            Some(tls) => Box::new(tls.connect_blocking(host.trim_matches(['[', ']']), stream)?),
            None => Box::new(stream),
        };
        let (length, user) = (body.len(), authorization());
        let request = format!(
            "{method} {path} HTTP/1.1\r\nhost: {address}\r\ncontent-type: {kind}\r\n\
             content-length: {length}\r\n{user}connection: close\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).map_err(unreachable)?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).map_err(unreachable)?;
        let end = answer.windows(4).position(|four| four == b"\r\n\r\n");
        let end = end.with_context(no_http)?;
        let head = String::from_utf8_lossy(&answer[..end]);
        let status: u16 =
            head.split(' ').nth(1).and_then(|status| status.parse().ok()).with_context(no_http)?;
        let body = &answer[end + 4..];
        let value: Value = serde_json::from_slice(body).unwrap_or(Value::Null);
        if status >= 300 || status == 207 {
            let error = value["error"].as_str().or_else(|| value["events"][0]["error"].as_str());
            let said = error.map_or_else(|| format!("the proxy answered {status}"), str::to_owned);
            return Err(Failure::Http { status, said }.into());
        }
        if let Some(error) = value["events"][0]["error"].as_str() {
            bail!("{error}");
        }
        Ok(value)
    }
}
