//! Transfers a part of a slave's log to its master, which has lost that part.

use std::time::Duration;

use broker_core::answer::{Context, Outcome};
use broker_state::error::{failed, invalid, unreadable};
use bytes::Bytes;
use protocol::frame::Command;
use protocol::header::replication::{GetLogRange, GetLogRangeReply};
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::Request as _;
use remoting::pool::{Failed, Pool, read_reply};
use store::{Access, CopyError, LogFile, LogRange};

/// Bytes of the log in one answer; one record or group may be larger.
const BYTES_MAX: usize = 4 << 20;
/// How long the slave may send nothing.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Code 300010. The log holds every topic and the broker's users, so no user may read it.
pub(crate) fn give(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    if broker.config.load().authenticates && !context.principal.is_some_and(|it| it.is_member()) {
        let remark = "only a broker with innerClientAuthenticationCredentials may read the log";
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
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

/// The next records of a slave's log; nothing at its end.
pub(super) async fn ask(pool: &Pool, slave: &str, from: u64) -> Result<Option<LogRange>, Failed> {
    let request = GetLogRange { position: from.cast_signed() };
    let request = Command::request(GetLogRange::CODE.to_wire(), &request);
    let (header, reply) = read_reply::<GetLogRange>(pool.download(slave, request, TIMEOUT).await?)?;
    let base = header.file_base.cast_unsigned();
    let bytes = header.file_bytes.cast_unsigned();
    Ok((!reply.body.is_empty()).then(|| LogRange {
        position: header.position.cast_unsigned(),
        file: LogFile { base, bytes },
        bytes: Bytes::from(reply.body.into_owned()),
    }))
}

/// Whether the slave can never give this part: it has deleted it, is of an earlier release, or has other credentials.
pub(super) fn is_unavailable(error: &Failed) -> bool {
    let codes =
        [ReplyCode::PullOffsetMoved, ReplyCode::RequestCodeNotSupported, ReplyCode::NoPermission];
    matches!(error, Failed::Refused { code, .. } if codes.iter().any(|it| it.to_wire() == *code))
}
