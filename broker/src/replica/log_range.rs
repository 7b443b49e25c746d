//! Transfers a part of a slave's log to its master, which has lost that part, and records to a replica that repairs
//! a kept file.

use std::time::Duration;

use anyhow::Context as _;
use broker_core::answer::{Context, Outcome};
use broker_state::error::{failed, invalid, unreadable};
use bytes::Bytes;
use protocol::frame::Command;
use protocol::header::replication::{GetLogRange, GetLogRangeReply};
use protocol::level::Level;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::Request as _;
use remoting::pool::{Failed, Pool, read_reply, successful};
use store::{Access, CopyError, Fetched, Limits, LogFile, LogRange};

/// Bytes of the log in one answer; one record or group may be larger.
const BYTES_MAX: usize = 4 << 20;
/// How long the slave may send nothing.
const TIMEOUT: Duration = Duration::from_secs(10);
/// With these fields, the request reads a queue instead of the log. The response repeats the last, with the next offset.
const TOPIC: &str = "topic";
const QUEUE_ID: &str = "queueId";
const QUEUE_OFFSET: &str = "queueOffset";
/// The highest cluster level that the caller supports.
const LEVEL: &str = "level";
const QUEUE_LIMITS: Limits = Limits { messages: 1024, bytes: 256 << 10, scan: 1024 };

/// Code 300010. The log holds every topic and the broker's users, so no user may read it.
pub(crate) fn give(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    if broker.config.load().authenticates && !context.principal.is_some_and(|it| it.is_member()) {
        let remark = "only a broker with innerClientAuthenticationCredentials may read the log";
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    let supported = context.request.fields.get(LEVEL).and_then(|level| level.parse().ok());
    let admitted = broker.store.level().admit(supported.unwrap_or_default());
    admitted.map_err(|error| Refusal::new(ReplyCode::NoPermission, error.to_string()))?;
    if let Some(topic) = context.request.fields.get(TOPIC) {
        return give_queue(context, topic);
    }
    if !broker.follows {
        return Err(failed(
            "this broker is a master; other brokers can fetch missing parts of the log only from a slave",
        ));
    }
    let GetLogRange { position } = context.header()?;
    let from = u64::try_from(position)
        .map_err(|_| invalid(format!("position must be 0 or more, not {position}")))?;
    let reply = |position: u64, file: LogFile| {
        Command::reply(&GetLogRangeReply {
            position: position.cast_signed(),
            file_base: file.base.cast_signed(),
            file_bytes: file.bytes.cast_signed(),
        })
    };
    match broker.store.log(from, BYTES_MAX, Access::Blocking) {
        Ok(Some(LogRange { position, file, bytes })) => {
            Ok(reply(position, file).with_body(bytes.to_vec()))
        }
        Ok(None) => Ok(reply(from, broker.store.last_file())),
        Err(gone @ CopyError::Gone { .. }) => {
            Err(Refusal::new(ReplyCode::PullOffsetMoved, gone.to_string()))
        }
        Err(error) => Err(unreadable(error)),
    }
}

/// The records of a queue as they are stored, from the log, a kept file or the object store.
fn give_queue(context: &Context<'_>, topic: &str) -> Outcome {
    let store = &context.broker.store;
    let field = |name| context.request.fields.get(name).unwrap_or_default();
    let (Ok(queue_id), Ok(offset)) = (field(QUEUE_ID).parse(), field(QUEUE_OFFSET).parse()) else {
        return Err(invalid(format!("{QUEUE_ID} and {QUEUE_OFFSET} must be numbers")));
    };
    if replication::incomplete::lacks_kept(store.root()) {
        return Err(failed("this replica has not yet copied the kept files of its master"));
    }

    let read = |queue| store.read(queue, offset, QUEUE_LIMITS, Access::Blocking, store::AsStored);
    let read = store.find_queue(topic, queue_id).map(read).transpose().map_err(unreadable)?;
    let next_offset = read.as_ref().map_or(offset, |read| read.next_offset);
    let mut reply = Command::reply(&GetLogRangeReply { position: 0, file_base: 0, file_bytes: 0 });
    reply.fields = reply.fields.with(QUEUE_OFFSET, next_offset.to_string());
    Ok(reply.with_body(read.map(|read| read.slices.concat()).unwrap_or_default()))
}

fn request(position: i64) -> Command<'static> {
    let mut request = Command::request(GetLogRange::CODE.to_wire(), &GetLogRange { position });
    request.fields = request.fields.with(LEVEL, Level::NEWEST.to_string());
    request
}

/// The next records of a queue at another replica.
pub(super) async fn ask_queue(
    pool: &Pool,
    replica: &str,
    (topic, queue_id): (&str, i32),
    offset: i64,
) -> anyhow::Result<Fetched> {
    let mut request = request(0);
    request.fields = request
        .fields
        .with(TOPIC, topic)
        .with(QUEUE_ID, queue_id.to_string())
        .with(QUEUE_OFFSET, offset.to_string());

    let reply = successful(pool.download(replica, request, TIMEOUT).await?)?;
    let next_offset = reply.fields.get(QUEUE_OFFSET).and_then(|offset| offset.parse().ok());
    let next_offset = next_offset.context("the reply has no queue offset")?;
    Ok(Fetched { records: reply.body.into_owned().into(), next_offset })
}

/// The next records of a slave's log; nothing at its end.
pub(super) async fn ask(pool: &Pool, slave: &str, from: u64) -> Result<Option<LogRange>, Failed> {
    let request = request(from.cast_signed());
    let (header, reply) = read_reply::<GetLogRange>(pool.download(slave, request, TIMEOUT).await?)?;
    let base = header.file_base.cast_unsigned();
    let bytes = header.file_bytes.cast_unsigned();
    Ok((!reply.body.is_empty()).then(|| LogRange {
        position: header.position.cast_unsigned(),
        file: LogFile { base, bytes },
        bytes: Bytes::from(reply.body.into_owned()),
    }))
}

/// Whether the slave can never give this part: it has deleted it, runs RocketMQ, or has other credentials.
pub(super) fn is_unavailable(error: &Failed) -> bool {
    let codes =
        [ReplyCode::PullOffsetMoved, ReplyCode::RequestCodeNotSupported, ReplyCode::NoPermission];
    matches!(error, Failed::Refused { code, .. } if codes.iter().any(|it| it.to_wire() == *code))
}
