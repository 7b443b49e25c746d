//! Writes copies to a broker that cannot append them with a checkpoint, such as RocketMQ's.
//!
//! Such a broker reorders concurrent requests, so only one is in flight. A batch send has one born
//! time for all its messages, so copies with different born times share a request only where single
//! sends could not keep up.

use std::time::Duration;

use backend::append::{AppendError, CopyEntry};
use backend::{Failed, refused};
use mirror::names;
use protocol::fields::Fields;
use protocol::frame::{Command, Encoding};
use protocol::header::Empty;
use protocol::header::send::Send;
use protocol::message::BatchEntry;
use protocol::properties::{self, name};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;

use super::outcome::{Failure, Written};
use crate::site::{Site, TIMEOUT};

/// The checkpoint is written after this time, which limits the duplicates after a crash.
const ROUND: Duration = Duration::from_millis(200);
/// The first sends to a broker that has just started are slow, and say little about the link.
const SAMPLES_MIN: u32 = 8;
/// Born times are shared if one of these thresholds is reached.
const SHARING: [Threshold; 2] = [
    Threshold { round_trip: Duration::from_millis(20), backlog: Duration::from_millis(500) },
    Threshold { round_trip: Duration::from_millis(2), backlog: Duration::from_secs(10) },
];

struct Threshold {
    round_trip: Duration,
    /// The time that single sends would need for the backlog.
    backlog: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Sender {
    round_trip: Option<Duration>,
    samples: u32,
}

impl Sender {
    /// Whether single sends are too slow for so many messages.
    pub(super) fn needs_batches(&self, backlog: i64) -> bool {
        let Some(round_trip) = self.round_trip else { return false };
        let needed = round_trip.saturating_mul(u32::try_from(backlog.max(0)).unwrap_or(u32::MAX));
        self.samples >= SAMPLES_MIN
            && SHARING.iter().any(|least| round_trip >= least.round_trip && needed >= least.backlog)
    }

    /// Sends copies in order, until one request fails or [`ROUND`] has passed.
    pub(super) async fn send(
        &mut self,
        site: &Site,
        broker: &str,
        copies: &[CopyEntry<'_>],
    ) -> Written {
        let started = clock::instant();
        let mut sent = 0;
        for run in copies.chunk_by(fit_one_request) {
            let asked = clock::instant();
            if asked - started > ROUND {
                break;
            }
            if let Err(error) = send_run(site, broker, run).await {
                let failure = Some(Failure { messages: run.len(), error });
                return Written { stored: sent, failure };
            }

            let took = asked.elapsed();
            self.round_trip = Some(self.round_trip.map_or(took, |shortest| shortest.min(took)));
            self.samples = self.samples.saturating_add(1);
            sent += run.len();
        }
        Written { stored: sent, failure: None }
    }
}

fn fit_one_request(first: &CopyEntry<'_>, second: &CopyEntry<'_>) -> bool {
    let shared = |copy: &CopyEntry<'_>| (copy.born_ms, copy.reconsume_times, copy.message.sys_flag);
    // A broker acts on these properties only in a single send.
    let is_plain = |copy: &CopyEntry<'_>| {
        let special = [name::INNER_MULTI_DISPATCH, name::LITE_TOPIC, name::PRIORITY];
        !special.iter().any(|name| properties::contains(copy.message.properties, name))
    };

    shared(first) == shared(second)
        && !first.message.topic.starts_with(protocol::name::RETRY_PREFIX)
        && is_plain(first)
        && is_plain(second)
}

/// Sends copies for one queue in one request.
pub(crate) async fn send_run(
    site: &Site,
    broker: &str,
    run: &[CopyEntry<'_>],
) -> Result<(), AppendError> {
    let reply = site.call(broker, command(run)?, TIMEOUT).await.map_err(AppendError::Unknown)?;
    let failed = || Failed::Refused {
        code: reply.code,
        remark: reply.remark.as_deref().unwrap_or_default().to_owned(),
    };

    match ReplyCode::from_wire(reply.code) {
        // Without a slave, each repetition would only add a duplicate.
        Some(ReplyCode::Success | ReplyCode::SlaveNotAvailable) => Ok(()),
        Some(ReplyCode::FlushDiskTimeout | ReplyCode::FlushSlaveTimeout) => {
            Err(AppendError::Unknown(failed()))
        }
        _ => Err(AppendError::Failed(failed())),
    }
}

fn command(run: &[CopyEntry<'_>]) -> Result<Command<'static>, Failed> {
    let first = &run[0];
    let is_batch = run.len() > 1;
    let text = String::from_utf8_lossy(first.message.properties);
    let header = Send {
        // The topic must not be created with the default number of queues.
        default_topic: "",
        sys_flag: first.message.sys_flag,
        born_timestamp: first.born_ms,
        flag: first.message.flag,
        properties: Some(if is_batch { "" } else { &text }),
        reconsume_times: Some(first.reconsume_times),
        // Otherwise the broker would move a late retry to the dead letters.
        max_reconsume_times: Some(i32::MAX),
        batch: is_batch,
        ..Send::plain(names::GROUP, first.message.topic, first.message.queue_id)
    };

    let mut body = Vec::with_capacity(run.iter().map(CopyEntry::encoded_bytes).sum());
    if is_batch {
        for CopyEntry { message, .. } in run {
            BatchEntry { flag: message.flag, body: message.body, properties: message.properties }
                .encode_into(&mut body)
                .map_err(|error| refused(ReplyCode::MessageIllegal, error.to_string()))?;
        }
    } else {
        body.extend_from_slice(first.message.body);
    }

    let code = if is_batch { RequestCode::SendBatchMessage } else { RequestCode::SendMessageV2 };
    let mut fields = Fields::default();
    header.write_letters(&mut fields);
    let mut command = Command::request(code.to_wire(), &Empty {}).with_body(body);
    command.fields = fields;
    command.encoding = Encoding::Binary;
    Ok(command)
}
