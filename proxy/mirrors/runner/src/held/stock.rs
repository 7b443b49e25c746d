//! Sends a held message to an Apache RocketMQ broker, which delays it with its timer wheel or with a delay level.

use backend::append::{AppendError, CopyEntry};
use backend::{Failed, refused};
use mirror::held::{Delay, Levels, SEND_NUMBER};
use mirror::rewrite::kept_sys_flag;
use protocol::language::version;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use remoting::clock;

use super::plan::Destination;
use crate::copy::send_run;
use crate::site::Site;

/// The ways in which a broker can delay a message.
#[derive(Debug)]
pub(super) struct Delays {
    pub(super) version: i32,
    pub(super) levels: Levels,
}

/// `properties` returns the properties of the message for a way to delay it.
pub(super) async fn schedule(
    site: &Site,
    delays: &Delays,
    (record, due_ms): (&Record<'_>, i64),
    to: &Destination,
    properties: impl Fn(Delay) -> Vec<u8>,
) -> Result<(), Failed> {
    if delays.version >= version::V5_0_0 {
        match send(site, record, to, properties(Delay::Until(due_ms))).await {
            Err(Failed::Refused { remark, .. }) if remark.contains("timerWheelEnable") => {}
            outcome => return outcome,
        }
    }
    let delay = match due_ms.saturating_sub(clock::now_ms()) {
        ..=0 => Delay::None,
        wait_ms => Delay::Level(delays.levels.at_least(wait_ms).ok_or_else(|| {
            let remark = "the broker has no timer wheel, and the delay exceeds its longest level";
            refused(ReplyCode::MessageIllegal, remark)
        })?),
    };
    send(site, record, to, properties(delay)).await
}

async fn send(
    site: &Site,
    record: &Record<'_>,
    to: &Destination,
    mut properties: Vec<u8>,
) -> Result<(), Failed> {
    protocol::properties::remove(&mut properties, SEND_NUMBER);
    let mut copy = CopyEntry::of(record, &to.topic, to.queue, &properties);
    copy.message.sys_flag = kept_sys_flag(record.sys_flag);
    send_run(site, &to.broker, &[copy]).await.map_err(|error| match error {
        AppendError::Failed(failed) | AppendError::Unknown(failed) => failed,
        other => refused(ReplyCode::SystemError, other.to_string()),
    })
}
