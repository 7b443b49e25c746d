//! Turns events into Redis commands, and sends a batch as one pipeline.

use std::sync::Arc;

use cdc::{Change, Field, Op};
use connector::{
    ColumnShape, CompiledTarget, Context, Dialer, Finding, KeyPage, Outgoing, Sink, SinkError,
};
use events::event::Event;
use events::rule::{Invalid, Target};
use redis::{Arg, Cmd, Value, cmd};

use super::client::{Client, SCHEMES, failure};
use crate::publisher::{self, Outcome, Publisher, constant};
use crate::server::Server;
use crate::wire::{Wire, malformed};

#[derive(Debug, Default)]
struct Writer {
    mode: String,
    field: String,
    max_length: Option<i64>,
    ttl_ms: Option<u64>,
    key_columns: Vec<String>,
    /// Whether all events go to one key, so that a key of the wrong type is not the fault of an event.
    has_one_key: bool,
}

/// Refuses parameters that the mode would ignore.
pub(super) fn check(target: &Target) -> Result<(), Invalid> {
    let mode = target.config.get("mode").and_then(|mode| mode.constant());
    let mode = mode.as_deref().unwrap_or("stream");
    for key in target.config.keys() {
        let applies = match key.split('.').next() {
            Some("field" | "maxLength") => mode == "stream",
            Some("ttl") => mode != "stream",
            Some("keyColumns") => mode == "cdc",
            _ => true,
        };
        if !applies {
            let reason = format!("this parameter does not apply to the mode `{mode}`; remove it");
            return Err(Invalid::new(format!("config.{key}"), reason));
        }
    }
    Ok(())
}

pub(super) fn open(
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
) -> Result<Box<dyn Sink>, Invalid> {
    let settings = target.settings()?;
    let server = Server::new(&SCHEMES, &settings, target.target.connection.clone(), context)?;
    let writer = Writer {
        mode: settings.required("mode")?.to_owned(),
        field: settings.required("field")?.to_owned(),
        max_length: settings.integer("maxLength"),
        ttl_ms: settings.duration("ttl").map(|ttl| ttl.as_millis() as u64),
        key_columns: settings.list("keyColumns"),
        has_one_key: constant(&target, "key").is_some() && settings.text("mode") != Some("cdc"),
    };
    Ok(publisher::sink(writer, server, target))
}

impl Writer {
    /// Sets the fields that have a value, and deletes those that are null. Absent fields stay unchanged.
    fn hash(&self, key: &str, row: &[Field<'_>], commands: &mut Vec<Cmd>) {
        let mut set = cmd("HSET");
        let mut delete = cmd("HDEL");
        set.arg(key);
        delete.arg(key);
        for field in row {
            match field.value.text() {
                Some(text) => set.arg(&*field.name).arg(text),
                None => delete.arg(&*field.name),
            };
        }
        commands.extend([set, delete].into_iter().filter(|command| command.args_iter().len() > 2));
        commands.extend(self.ttl_ms.map(|ttl| cmd("PEXPIRE").arg(key).arg(ttl).take()));
    }

    fn apply(
        &self,
        prefix: &str,
        event: &Event,
        change: &Change<'_>,
        commands: &mut Vec<Cmd>,
    ) -> Result<(), String> {
        let key_of = |row: &[Field<'_>]| self.row_key(prefix, event, change, row);
        match (change.op, &change.before, &change.after) {
            (Op::Delete, Some(before), _) => commands.push(cmd("DEL").arg(key_of(before)?).take()),
            (Op::Read | Op::Insert | Op::Update, before, Some(after)) => {
                let key = key_of(after)?;
                let old =
                    before.as_deref().and_then(|row| key_of(row).ok()).filter(|old| *old != key);
                if let Some(old) = old {
                    if change.is_partial {
                        commands.push(cmd("COPY").arg(&old).arg(&key).arg("REPLACE").take());
                    }
                    commands.push(cmd("DEL").arg(old).take());
                }
                if !change.is_partial {
                    commands.push(cmd("DEL").arg(&key).take());
                }
                self.hash(&key, after, commands);
            }
            _ => {
                return Err(format!(
                    "the table was truncated, which this target does not apply; delete the keys that begin with `{prefix}`"
                ));
            }
        }
        Ok(())
    }

    fn row_key(
        &self,
        prefix: &str,
        event: &Event,
        change: &Change<'_>,
        row: &[Field<'_>],
    ) -> Result<String, String> {
        let mut columns: Vec<&str> = self.key_columns.iter().map(String::as_str).collect();
        if columns.is_empty() {
            columns.extend(change.key.iter().map(|name| &**name));
        }
        let mut values = Vec::new();
        for column in &columns {
            let value = cdc::field(row, column).and_then(|field| field.value.text());
            let missing = || format!("the row has no value in the key column `{column}`");
            values.push(value.ok_or_else(missing)?.to_owned());
        }
        if values.is_empty() {
            values = cdc::key_of_row(event, row)
                .ok_or("the change event does not name its primary key; set `keyColumns`")?;
        }
        Ok(format!("{prefix}{}", joined(&values)))
    }
}

impl Publisher for Writer {
    type Client = Client;
    type Message = Vec<Cmd>;

    fn message(
        &self,
        target: &CompiledTarget,
        event: &Event,
        _: &str,
    ) -> Result<Vec<Cmd>, SinkError> {
        if self.mode == "cdc" && cdc::changes_no_row(event) {
            return Ok(Vec::new());
        }
        let empty = || SinkError::refused("the parameter `key` is empty for this event");
        let key = target.identifier("key", event)?.filter(|it| !it.is_empty()).ok_or_else(empty)?;
        let body = match &*self.mode {
            "stream" | "string" => target.payload(event)?,
            _ => target.document(event)?,
        };
        let mut commands = Vec::new();
        match &*self.mode {
            "stream" => {
                let mut add = cmd("XADD");
                add.arg(key);
                if let Some(length) = self.max_length {
                    add.arg("MAXLEN").arg("~").arg(length);
                }
                add.arg("*").arg(&self.field).arg(&*body);
                for (name, value) in target.prefixed("field.", event)? {
                    add.arg(name).arg(value);
                }
                commands.push(add);
            }
            "string" => {
                let expiry = self.ttl_ms.map(|ttl| ("PX", ttl));
                commands.push(cmd("SET").arg(key).arg(&*body).arg(expiry).take());
            }
            "hash" => {
                self.hash(&key, &cdc::parse_row(&body).map_err(SinkError::refused)?, &mut commands);
            }
            _ => {
                for change in Change::parse(&body).map_err(SinkError::refused)? {
                    self.apply(&key, event, &change, &mut commands).map_err(SinkError::refused)?;
                }
            }
        }
        if commands.len() > 1 {
            commands.insert(0, cmd("MULTI"));
            commands.push(cmd("EXEC"));
        }
        Ok(commands)
    }

    fn show(&self, commands: Vec<Cmd>) -> Outgoing {
        let lines: Vec<String> = commands.iter().map(command_line).collect();
        let head = format!("Redis, mode {}", self.mode);
        Outgoing { head, headers: Vec::new(), body: lines.join("\n").into() }
    }

    async fn connect(&self, server: &Server, dialer: &Dialer) -> Result<Client, SinkError> {
        Client::connect(server, dialer).await
    }

    fn wire(client: &mut Client) -> &mut Wire {
        &mut client.wire
    }

    async fn send(
        &self,
        client: &mut Client,
        messages: &[Vec<Cmd>],
    ) -> Result<Vec<Outcome>, SinkError> {
        for command in messages.iter().flatten() {
            client.queue(command);
        }
        let mut outcomes = Vec::new();
        let mut outage = None::<SinkError>;
        for commands in messages {
            let mut error = None;
            for _ in commands {
                error = error.or(failure(&client.reply().await?));
            }
            if self.has_one_key {
                error = error.map(|error| SinkError::retryable(error.message));
            }
            // A repeated write would overwrite later writes to its key, so these are repeated too.
            if self.mode != "stream" && outage.is_none() {
                outage = error.clone().filter(|error| error.is_retryable);
            }
            outcomes.push(outage.clone().or(error).map_or(Ok(()), Err));
        }
        Ok(outcomes)
    }

    async fn keys(
        &self,
        client: &mut Client,
        prefix: &str,
        key: &[ColumnShape],
        cursor: Option<&str>,
    ) -> Result<Option<KeyPage>, SinkError> {
        let columns: Vec<&str> = key.iter().map(|it| it.name.as_str()).collect();
        let pattern: String = prefix.chars().flat_map(|it| ['\\', it]).chain(['*']).collect();
        client.queue(cmd("HMGET").arg(prefix).arg(&columns));
        let scan = [cursor.unwrap_or("0"), "MATCH", pattern.as_str(), "TYPE", "hash", "COUNT"];
        client.queue(cmd("SCAN").arg(&scan[..]).arg(cdc::KEYS_MAX));
        let replies = [client.reply().await?, client.reply().await?];
        let is_denied = replies.iter().filter_map(failure).any(|it| it.message.contains("NOPERM"));
        if is_denied || !cdc::is_source_key(&self.key_columns, key) {
            return Ok(None);
        }
        let [next, names] = items(&replies[1])? else { return Err(malformed()) };
        let names: Vec<&str> = items(names)?.iter().filter_map(text).collect();
        for name in &names {
            client.queue(cmd("HMGET").arg(*name).arg(&columns));
        }
        let mut keys = Vec::new();
        for name in names {
            let reply = client.reply().await?;
            let values: Vec<&str> = items(&reply)?.iter().filter_map(text).collect();
            // The prefix of another table can begin with this one. The order of the values is not known here.
            if name.len() == prefix.len() + joined(&values).len() {
                let members = columns.iter().copied().zip(values);
                keys.push(serde_json::Value::from_iter(members).to_string());
            }
        }
        Ok(Some((keys, text(next).filter(|it| *it != "0").map(str::to_owned))))
    }

    /// Redis checks rights, memory and its role when it queues a command, so a discarded transaction tests them.
    async fn check(
        &self,
        target: &CompiledTarget,
        client: &mut Client,
    ) -> Result<Vec<Finding>, SinkError> {
        let Some(key) = constant(target, "key") else { return Ok(Vec::new()) };
        let (command, rights) = match &*self.mode {
            "stream" => (cmd("XADD").arg(key).arg("*").arg("a").arg("b").take(), "+xadd"),
            "string" => (cmd("SET").arg(key).arg("a").take(), "+set"),
            _ => (
                cmd("HSET").arg(key).arg("a").arg("b").take(),
                "+hset +hdel +del +copy +pexpire +multi +exec",
            ),
        };
        client.queue(cmd("TYPE").arg(key));
        if let Value::SimpleString(kind) = client.reply().await?
            && matches!(&*self.mode, "stream" | "hash")
            && ![&*self.mode, "none"].contains(&&*kind)
        {
            return Ok(vec![Finding::error(format!(
                "the key `{key}` is a {kind}, not a {}",
                self.mode
            ))]);
        }
        if client.call(&cmd("MULTI")).await.is_err() {
            let fix = format!("ACL SETUSER {} +multi +exec", client.user);
            return Ok(vec![
                Finding::warning("the right to write cannot be tested without MULTI").fixed_by(fix),
            ]);
        }
        // Closing the connection discards the transaction.
        match client.call(&command).await {
            Err(error) if error.message.contains("NOPERM") => {
                let fix = format!("ACL SETUSER {} {:?} {rights}", client.user, format!("~{key}*"));
                Ok(vec![Finding::error(error).fixed_by(fix)])
            }
            queued => queued.map(|_| Vec::new()),
        }
    }
}

/// Without escapes, the rows ("a:b", "c") and ("a", "b:c") would share a key.
fn joined(values: &[impl AsRef<str>]) -> String {
    if let [value] = values {
        return value.as_ref().to_owned();
    }
    let escaped = values.iter().map(|it| it.as_ref().replace('\\', "\\\\").replace(':', "\\:"));
    escaped.collect::<Vec<_>>().join(":")
}

fn items(reply: &Value) -> Result<&[Value], SinkError> {
    let Value::Array(items) = reply else { return Err(failure(reply).unwrap_or_else(malformed)) };
    Ok(items)
}

fn text(value: &Value) -> Option<&str> {
    let Value::BulkString(bytes) = value else { return None };
    std::str::from_utf8(bytes).ok()
}

fn command_line(command: &Cmd) -> String {
    let words = command.args_iter().filter_map(|argument| {
        let Arg::Simple(bytes) = argument else { return None };
        let is_plain =
            !bytes.is_empty() && bytes.iter().all(|it| it.is_ascii_graphic() && *it != b'"');
        let text = String::from_utf8_lossy(bytes);
        Some(if is_plain { text.into_owned() } else { format!("{text:?}") })
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_become_commands_on_the_hash_of_their_row() {
        let writer = Writer { key_columns: vec!["a".into(), "b".into()], ..Writer::default() };
        for (change, expected) in [
            (
                r#"{"op":"c","after":{"a":1790000000000000001,"b":"x","c":null}}"#,
                "DEL t:1790000000000000001:x; HSET t:1790000000000000001:x a 1790000000000000001 b x; \
                 HDEL t:1790000000000000001:x c",
            ),
            (r#"{"op":"d","before":{"a":"1:2","b":3}}"#, r"DEL t:1\:2:3"),
            (
                r#"{"op":"u","before":{"a":1,"b":1},"after":{"a":2,"b":1,"c":"__debezium_unavailable_value"}}"#,
                "COPY t:1:1 t:2:1 REPLACE; DEL t:1:1; HSET t:2:1 a 2 b 1",
            ),
        ] {
            let mut commands = Vec::new();
            writer
                .apply(
                    "t:",
                    &Event::new("1", "/s", "t"),
                    &Change::parse(change.as_bytes()).unwrap()[0],
                    &mut commands,
                )
                .unwrap();
            assert_eq!(commands.iter().map(command_line).collect::<Vec<_>>().join("; "), expected);
        }
    }
}
