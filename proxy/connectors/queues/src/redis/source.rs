//! Reads a Redis stream by entry id. It uses no consumer group, so it changes nothing at the server.

use std::convert::Infallible;
use std::sync::Arc;

use connector::{
    CHUNK_BYTES_MAX, CHUNK_EVENTS_MAX, Chunk, Context, Finding, Outlet, Reading, SinkError, Source,
    SourceError, SourceSetup,
};
use events::event::Event;
use events::rule::Invalid;
use futures_util::future::BoxFuture;
use redis::{Cmd, Value, cmd};
use remoting::clock;

use super::client::{Client, SCHEMES, failure};
use super::position::{EntryId, Position, StreamInfo};
use crate::message::{Message, text_pair};
use crate::server::{Server, gap, skip_gap};
use crate::wire::malformed;

/// The longest wait for a new entry, after which the stream is examined again.
const BLOCK_MS: u64 = 5000;
/// The end of the year 9999. An entry id above it is not a time.
const TIME_MS_MAX: u64 = 253_402_000_000_000;

#[derive(Debug)]
struct StreamSource {
    server: Server,
    uri: String,
    stream: String,
    field: Option<String>,
    /// The time at which reading begins, unless it begins at the first entry.
    start_ms: Option<u64>,
}

pub(super) fn open(setup: SourceSetup, context: Arc<Context>) -> Result<Box<dyn Source>, Invalid> {
    let settings = &setup.settings;
    let server = Server::new(&SCHEMES, settings, setup.connection, context)?;
    let is_latest = settings.text("start") != Some("earliest");
    Ok(Box::new(StreamSource {
        uri: server.uri(),
        server,
        stream: settings.required("stream")?.to_owned(),
        field: settings.text("field").map(str::to_owned),
        start_ms: is_latest.then_some(setup.started_ms.unsigned_abs()),
    }))
}

impl StreamSource {
    async fn connect(&self) -> Result<Client, SinkError> {
        Client::connect(&self.server, &self.server.dialer()?).await
    }

    async fn follow(&self, reading: Reading, mut outlet: Outlet) -> Result<Infallible, SinkError> {
        let mut client = self.connect().await?;
        let mut position = match &reading.position {
            Some(text) => {
                Position::parse(text).ok_or_else(|| gap("the stored position is invalid"))?
            }
            None => self.first_position(&mut client).await?,
        };
        // The size of entries is unknown, so the number that is requested grows gradually.
        let mut count = 1;
        loop {
            let (entries, info) = self.fetch(&mut client, position.id, count).await?;
            if let Some(what) = info.gap(position) {
                skip_gap(&reading, &self.stream, &what)?;
                position = info.start();
                continue;
            }
            let mut chunk = Chunk::default();
            let mut bytes = 1;
            let received = entries.len();
            for (id, message) in entries {
                position = Position { id, count: position.count + 1 };
                bytes += message.bytes();
                chunk.stored_ms = time_ms(id);
                message.add_to(&mut chunk);
            }
            let is_at_end = received < count || position.id == info.end.id;
            if is_at_end {
                if let Some(what) = info.deletion(position) {
                    skip_gap(&reading, &self.stream, &what)?;
                }
                position = info.end;
            }
            let backlog = Some(info.end.count.saturating_sub(position.count));
            outlet
                .send(Chunk { position: position.to_string(), backlog, is_at_end, ..chunk })
                .await;
            if received > 0 {
                count =
                    (CHUNK_BYTES_MAX * received / bytes).clamp(1, CHUNK_EVENTS_MAX.min(4 * count));
            }
            if is_at_end {
                let mut wait = cmd("XREAD");
                wait.arg("BLOCK").arg(BLOCK_MS).arg("COUNT").arg(1).arg("STREAMS");
                client.call(wait.arg(&self.stream).arg(position.id.to_string())).await?;
            }
        }
    }

    /// With `start: latest`, this walks back from the end to the time at which the flow was created.
    async fn first_position(&self, client: &mut Client) -> Result<Position, SinkError> {
        const PAGE: usize = 100;
        let (_, info) = self.fetch(client, EntryId::default(), 1).await?;
        let Some(start_ms) = self.start_ms else { return Ok(info.start()) };
        let id = EntryId(start_ms.saturating_sub(1), u64::MAX);
        // Ids in the future were chosen by the producer, and say nothing about the time.
        if info.end.id <= id || info.end.id.0 > clock::now_ms().unsigned_abs() + BLOCK_MS {
            return Ok(info.end);
        }
        let mut count = info.end.count;
        let mut before = info.end.id.to_string();
        loop {
            let mut range = cmd("XREVRANGE");
            range.arg(&self.stream).arg(&before).arg(start_ms).arg("COUNT").arg(PAGE);
            let entries = self.entries(client.call(&range).await?)?;
            count = count.saturating_sub(entries.len() as u64);
            match entries.last() {
                Some((oldest, _)) => before = format!("({oldest}"),
                None => return Ok(Position { id, count }),
            }
        }
    }

    /// Reads entries and the state of the stream in one transaction, so that no trimming happens between them.
    async fn fetch(
        &self,
        client: &mut Client,
        after: EntryId,
        count: usize,
    ) -> Result<(Vec<(EntryId, Message)>, StreamInfo), SinkError> {
        let mut range: Cmd = cmd("XRANGE");
        let mut info: Cmd = cmd("XINFO");
        range.arg(&self.stream).arg(format!("({after}")).arg("+").arg("COUNT").arg(count);
        info.arg("STREAM").arg(&self.stream);
        for command in [&cmd("MULTI"), &range, &info, &cmd("EXEC")] {
            client.queue(command);
        }
        for _ in 0..3 {
            failure(&client.reply().await?).map_or(Ok(()), Err)?;
        }
        let reply = client.reply().await?;
        if let Value::ServerError(_) = reply {
            return Err(failure(&reply).unwrap_or_else(malformed));
        }
        let [entries, info] = pair(reply)?;
        failure(&entries).map_or(Ok(()), Err)?;
        let info = match failure(&info) {
            Some(error) if error.message.contains("no such key") => StreamInfo::default(),
            Some(error) => return Err(error),
            None => stream_info(info)?,
        };
        Ok((self.entries(entries)?, info))
    }

    fn entries(&self, reply: Value) -> Result<Vec<(EntryId, Message)>, SinkError> {
        let entry = |entry| {
            let [id, fields] = pair(entry)?;
            let id = entry_id(&id).ok_or_else(malformed)?;
            let mut fields = items(fields)?.into_iter();
            let mut pairs = Vec::new();
            while let (Some(Value::BulkString(name)), Some(Value::BulkString(value))) =
                (fields.next(), fields.next())
            {
                pairs.push((name, value));
            }
            Ok((id, self.message(id, pairs)))
        };
        items(reply)?.into_iter().map(entry).collect()
    }

    fn message(&self, id: EntryId, mut fields: Vec<(Vec<u8>, Vec<u8>)>) -> Message {
        let source = format!("{}#{}", self.uri, connector::percent_encode(&self.stream));
        let mut message =
            Message::new(id.to_string(), &source, "redis.entry", self.stream.as_bytes());
        message.event.time = time_ms(id).map(clock::rfc3339);
        if let Some(wanted) = &self.field {
            if let Some(index) = fields.iter().position(|(name, _)| name == wanted.as_bytes()) {
                message.set_body(fields.remove(index).1.into());
                fields.iter().for_each(|(name, value)| message.header(name, value));
                return message;
            }
            message.fault = Some(format!("the entry has no field `{wanted}`"));
        }
        let mut object = String::from("{");
        for (index, (name, value)) in fields.iter().enumerate() {
            let name =
                String::from_utf8(name.clone()).unwrap_or_else(|_| name.escape_ascii().to_string());
            let (name, value) = text_pair(&name, value);
            object.push_str(if index == 0 { "" } else { "," });
            json::write_text(&name, &mut object);
            object.push(':');
            json::write_text(&value, &mut object);
        }
        object.push('}');
        message.event.datacontenttype = Some("application/json".to_owned());
        message.set_body(object.into());
        message
    }

    async fn inspect(&self) -> Result<Vec<Finding>, SinkError> {
        let mut client = self.connect().await?;
        let stream = &self.stream;
        let read = async {
            let (_, info) = self.fetch(&mut client, EntryId::default(), 1).await?;
            client.call(cmd("XREVRANGE").arg(stream).arg("0-1").arg("0-1")).await?;
            client.call(cmd("XREAD").arg("STREAMS").arg(stream).arg("$")).await?;
            Ok::<_, SinkError>(info)
        };
        Ok(match read.await {
            Ok(info) if info.end.count > 0 => Vec::new(),
            Ok(_) => vec![Finding::warning(format!("the stream `{stream}` has no entries yet"))],
            Err(error) if error.message.contains("NOPERM") => {
                vec![Finding::error(error).fixed_by(format!(
                    "ACL SETUSER {} {:?} +xread +xrange +xrevrange +xinfo +multi +exec +select",
                    client.user,
                    format!("~{stream}")
                ))]
            }
            Err(error) => return Err(error),
        })
    }

    async fn newest(&self, count: usize) -> Result<Vec<Event>, SinkError> {
        let mut range = cmd("XREVRANGE");
        range.arg(&self.stream).arg("+").arg("-").arg("COUNT").arg(count.max(1));
        let entries = self.entries(self.connect().await?.call(&range).await?)?;
        Ok(entries.into_iter().take(count).rev().map(|(_, message)| message.event).collect())
    }
}

impl Source for StreamSource {
    fn read(&self, reading: Reading, outlet: Outlet) -> BoxFuture<'_, SourceError> {
        Box::pin(async move {
            let Err(error) = self.follow(reading, outlet).await;
            self.server.source_error(error)
        })
    }

    fn check(&self) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(async { self.server.findings(self.inspect().await) })
    }

    fn sample(&self, count: usize) -> BoxFuture<'_, Result<Vec<Event>, SourceError>> {
        Box::pin(async move { self.newest(count).await.map_err(|it| self.server.source_error(it)) })
    }

    fn describe(&self, position: &str) -> String {
        format!("entry {}", position.split('/').next().unwrap_or_default())
    }
}

fn time_ms(id: EntryId) -> Option<i64> {
    (id.0 <= TIME_MS_MAX).then_some(id.0 as i64)
}

fn items(value: Value) -> Result<Vec<Value>, SinkError> {
    match value {
        Value::Array(items) => Ok(items),
        _ => Err(malformed()),
    }
}

fn pair(value: Value) -> Result<[Value; 2], SinkError> {
    items(value)?.try_into().map_err(|_| malformed())
}

/// Reads an id, or the id of an entry.
fn entry_id(value: &Value) -> Option<EntryId> {
    match value {
        Value::BulkString(text) => EntryId::parse(std::str::from_utf8(text).ok()?),
        Value::Array(entry) => entry_id(entry.first()?),
        _ => None,
    }
}

fn stream_info(reply: Value) -> Result<StreamInfo, SinkError> {
    let fields = items(reply)?;
    let field = |wanted: &str| {
        let is_wanted =
            |name: &Value| matches!(name, Value::BulkString(it) if it == wanted.as_bytes());
        fields.as_chunks::<2>().0.iter().find(|pair| is_wanted(&pair[0])).map(|pair| &pair[1])
    };
    let number = |name| match field(name) {
        Some(Value::Int(number)) => Ok(number.unsigned_abs()),
        _ => Err(SinkError::retryable("the source needs Redis 7.0 or later, or Valkey")),
    };
    let id = field("last-generated-id").and_then(entry_id).ok_or_else(malformed)?;
    Ok(StreamInfo {
        length: number("length")?,
        first: field("first-entry").and_then(entry_id),
        end: Position { id, count: number("entries-added")? },
    })
}
