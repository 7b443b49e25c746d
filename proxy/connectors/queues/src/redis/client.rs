//! A connection to Redis that sends pipelines and limits the size of replies.

use connector::{Dialer, SinkError};
use redis::{Cmd, Value, cmd};

use crate::server::{self, Schemes, Server};
use crate::wire::{Wire, malformed};

pub(super) const SCHEMES: Schemes = [("redis", 6379), ("rediss", 6379)];
const REPLY_BYTES_MAX: usize = 64 * 1024 * 1024;
const CLUSTER: &str = "the server is a node of a Redis Cluster, which is not supported; use a single \
                       server or a proxy for the cluster";

#[derive(Debug)]
pub(super) struct Client {
    pub(super) wire: Wire,
    pub(super) user: String,
}

/// Finds the end of a reply while it arrives.
struct Scan {
    at: usize,
    missing_values: usize,
}

pub(super) fn check_url(url: &str) -> Result<(), String> {
    let path = server::address(url, &SCHEMES)?.path;
    if path.is_empty() || path.parse::<u32>().is_ok() {
        return Ok(());
    }
    Err("the path of the URL must be a database number, as in redis://HOST/0".to_owned())
}

impl Client {
    pub(super) async fn connect(server: &Server, dialer: &Dialer) -> Result<Self, SinkError> {
        let mut client = Self { wire: server.dial(dialer).await?, user: "default".to_owned() };
        if let Some((user, password)) = dialer.user() {
            let mut login = cmd("AUTH");
            if !matches!(user, "" | "default") {
                login.arg(user);
                user.clone_into(&mut client.user);
            }
            client.call(login.arg(password)).await?;
        }
        // A user may lack the right to call INFO. A cluster then shows itself by a redirection.
        client.queue(cmd("INFO").arg("cluster"));
        match client.reply().await? {
            Value::BulkString(info)
                if String::from_utf8_lossy(&info).contains("cluster_enabled:1") =>
            {
                return Err(SinkError::retryable(CLUSTER));
            }
            Value::ServerError(error) if error.code() == "NOAUTH" => {
                return Err(SinkError::retryable(
                    "Redis requires a password; use a connection of the type `basic`",
                ));
            }
            _ => {}
        }
        if !matches!(&*server.address.path, "" | "0") {
            client.call(cmd("SELECT").arg(&server.address.path)).await?;
        }
        Ok(client)
    }

    pub(super) fn queue(&mut self, command: &Cmd) {
        self.wire.put(&command.get_packed_command());
    }

    /// The next reply, which may be an error of the server.
    pub(super) async fn reply(&mut self) -> Result<Value, SinkError> {
        let mut scan = Scan { at: 0, missing_values: 1 };
        while !scan.advance(&self.wire.input)? {
            self.wire.receive().await?;
        }
        redis::parse_redis_value(&self.wire.input.split_to(scan.at)).map_err(|_| malformed())
    }

    pub(super) async fn call(&mut self, command: &Cmd) -> Result<Value, SinkError> {
        self.queue(command);
        let reply = self.reply().await?;
        failure(&reply).map_or(Ok(reply), Err)
    }
}

impl Scan {
    /// Returns whether the reply is complete.
    fn advance(&mut self, input: &[u8]) -> Result<bool, SinkError> {
        while self.missing_values > 0 && self.at < input.len() {
            let rest = &input[self.at..];
            if !b"+-:$*".contains(&rest[0]) {
                return Err(malformed());
            }
            let Some(end) = rest.iter().position(|byte| *byte == b'\n') else { break };
            let count = String::from_utf8_lossy(&rest[1..end]).trim().parse::<u32>();
            match (rest[0], count) {
                (b'$', Ok(bytes)) => self.at += bytes as usize + 2,
                (b'*', Ok(values)) => self.missing_values += values as usize,
                _ => {}
            }
            self.at += end + 1;
            self.missing_values -= 1;
        }
        let is_complete = self.missing_values == 0 && self.at <= input.len();
        if !is_complete && self.at.max(input.len()) > REPLY_BYTES_MAX {
            return Err(SinkError::retryable(format!(
                "a reply of Redis exceeds the limit of {REPLY_BYTES_MAX} bytes; if this persists, delete \
                 the oversized entry with XDEL"
            )));
        }
        Ok(is_complete)
    }
}

/// The error in a reply, or in the replies of a transaction. Only a key of the wrong type is the fault of an event.
pub(super) fn failure(reply: &Value) -> Option<SinkError> {
    match reply {
        Value::Array(replies) => replies.iter().find_map(failure),
        Value::ServerError(error) => {
            let text =
                format!("Redis answered: {} {}", error.code(), error.details().unwrap_or(""));
            Some(match error.code() {
                "WRONGTYPE" => SinkError::refused(text),
                "MOVED" | "ASK" | "CROSSSLOT" | "CLUSTERDOWN" => SinkError::retryable(CLUSTER),
                _ => SinkError::retryable(text),
            })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_complete_only_with_its_last_byte() {
        let reply = b"*3\r\n$4\r\n\r\n\r\n\r\n*-1\r\n*2\r\n:1\r\n$1\r\nx\r\n";
        let mut scan = Scan { at: 0, missing_values: 1 };
        for length in 0..=reply.len() {
            assert_eq!(scan.advance(&reply[..length]), Ok(length == reply.len()));
        }
        assert!(Scan { at: 0, missing_values: 1 }.advance(b"$999999999\r\n").is_err());
    }

    #[test]
    fn only_a_wrong_type_is_a_refusal() {
        for code in ["WRONGTYPE", "OOM", "READONLY", "LOADING", "NOPERM", "MOVED"] {
            let reply = redis::parse_redis_value(format!("*1\r\n-{code} text\r\n").as_bytes());
            let error = failure(&reply.unwrap()).unwrap();
            assert_eq!(
                (error.is_refusal, !error.is_retryable),
                (code == "WRONGTYPE", code == "WRONGTYPE")
            );
        }
    }
}
