//! Lists and cancels pending delayed messages.
//!
//! These calls go directly to the brokers, over the remoting protocol. A producer cancels its own
//! messages with [`Producer::recall`](crate::Producer::recall).

use std::time::{Duration, SystemTime};

use protocol::body::{ClusterInfo, TimerList};
use protocol::header::timer::{CancelTimers, ListTimers};
use protocol::json;
use protocol::request::{Request, RequestCode};
use remoting::pool::{Failed, Pool};
use remoting::process::Shutdown;

use crate::Error;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The broker id of a master.
const MASTER: i64 = 0;

/// A client for the pending delayed messages of a cluster.
#[derive(Debug)]
pub struct Timers {
    nameservers: Vec<String>,
    pool: Pool,
}

/// Selects pending messages.
#[derive(Debug, Clone, Default)]
pub struct Query {
    /// Only the messages of this topic. `None` selects all topics.
    pub topic: Option<String>,
    /// Due at this time or later.
    pub from: Option<SystemTime>,
    /// Due before this time.
    pub until: Option<SystemTime>,
    /// The maximum number of messages to return. 0 means no limit.
    pub max: usize,
}

/// The pending delayed messages of a cluster.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Waiting {
    /// The messages that match the query, ordered by due time.
    pub timers: Vec<Timer>,
    /// The total number of pending messages, regardless of the query.
    pub pending: u64,
    /// The earliest due time of any pending message.
    pub next: Option<SystemTime>,
}

/// A pending delayed message.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timer {
    /// The time at which the message is delivered.
    pub due: SystemTime,
    /// The topic to which the message is delivered.
    pub topic: String,
    /// The id of the message, by which it can be cancelled.
    pub message_id: String,
    /// The keys of the message, by which it can be cancelled too.
    pub keys: Vec<String>,
    /// The tag of the message.
    pub tag: Option<String>,
    /// The size of the message.
    pub bytes: u32,
    /// The broker that stores the message.
    pub broker: String,
}

impl Timers {
    /// Creates a client without connecting. `nameservers` is a list of `host:port` addresses
    /// separated by `;`.
    pub fn new(nameservers: &str) -> Result<Self, Error> {
        let nameservers = nameservers.split([';', ',']).map(str::trim);
        let nameservers: Vec<_> =
            nameservers.filter(|address| !address.is_empty()).map(str::to_owned).collect();
        if nameservers.is_empty() || nameservers.iter().any(|address| !address.contains(':')) {
            return Err(Error::Invalid {
                what: "the nameservers",
                why: "each address must have the form host:port".to_owned(),
            });
        }

        Ok(Self { nameservers, pool: Pool::new(Shutdown::new()) })
    }

    /// Uses the caller's connection pool, for example one with TLS and credentials.
    pub fn over(self, pool: Pool) -> Self {
        Self { pool, ..self }
    }

    /// Lists the pending messages of all brokers.
    pub async fn list(&self, query: &Query) -> Result<Waiting, Error> {
        let max = if query.max == 0 { usize::MAX } else { query.max };
        let mut waiting = Waiting::default();
        for (name, address) in self.brokers().await? {
            let mut request = ListTimers {
                key: None,
                topic: query.topic.clone(),
                from_ms: query.from.map(to_ms),
                until_ms: query.until.map(to_ms),
                max_num: i32::try_from(max).unwrap_or(i32::MAX),
                after: None,
            };

            let mut found = 0;
            loop {
                let (reply, answer) = self.ask(&address, &request).await?;
                let list: TimerList =
                    json::read(&answer.body).map_err(|error| Error::Answer(error.to_string()))?;
                found += list.timers.len();
                waiting.timers.extend(list.timers.into_iter().map(|timer| from_wire(timer, &name)));

                request.after = reply.after;
                if request.after.is_none() || found >= max {
                    waiting.pending += reply.pending.unsigned_abs();
                    let next = reply.next_ms.map(from_ms);
                    waiting.next = [waiting.next, next].into_iter().flatten().min();
                    break;
                }
            }
        }

        waiting.timers.sort_by_key(|timer| timer.due);
        waiting.timers.truncate(max);
        Ok(waiting)
    }

    /// Cancels the pending messages of a topic that have this message id or key. Returns their
    /// number.
    pub async fn cancel(&self, topic: &str, key: &str) -> Result<u64, Error> {
        let request = CancelTimers { topic: topic.to_owned(), key: key.to_owned() };
        let mut cancelled = 0;
        for (_, address) in self.brokers().await? {
            let (reply, _) = self.ask(&address, &request).await?;
            cancelled += u64::from(reply.cancelled.unsigned_abs());
        }
        Ok(cancelled)
    }

    /// The name and the address of every master.
    async fn brokers(&self) -> Result<Vec<(String, String)>, Error> {
        let mut last = None;
        for nameserver in &self.nameservers {
            let code = RequestCode::GetBrokerClusterInfo;
            match self.pool.ask_plain(nameserver, code, Vec::new(), TIMEOUT).await {
                Ok(answer) => {
                    let info: ClusterInfo = json::read(&answer.body)
                        .map_err(|error| Error::Answer(error.to_string()))?;
                    let brokers = info.broker_addr_table.into_iter();
                    return Ok(brokers
                        .filter_map(|(name, data)| {
                            Some((name, data.broker_addrs.get(&MASTER)?.clone()))
                        })
                        .collect());
                }
                Err(failed) => last = Some(error(failed, nameserver)),
            }
        }
        Err(last.unwrap_or(Error::Closed))
    }

    async fn ask<R: Request>(
        &self,
        address: &str,
        request: &R,
    ) -> Result<(R::Reply, protocol::frame::Command<'static>), Error> {
        let answer = self.pool.ask(address, request, Vec::new(), TIMEOUT).await;
        answer.map_err(|failed| error(failed, address))
    }
}

fn error(failed: Failed, address: &str) -> Error {
    match failed {
        Failed::Call(reason) => {
            Error::Unreachable { endpoints: address.to_owned(), reason: reason.to_string() }
        }
        Failed::Refused { code, remark } => Error::Refused { code, reason: remark },
        Failed::Unreadable(reason) => Error::Answer(reason),
    }
}

fn from_wire(timer: protocol::body::Timer, broker: &str) -> Timer {
    Timer {
        due: from_ms(timer.due_timestamp),
        topic: timer.topic,
        message_id: timer.message_id,
        keys: timer.keys.split_whitespace().map(str::to_owned).collect(),
        tag: Some(timer.tags).filter(|tag| !tag.is_empty()),
        bytes: timer.bytes,
        broker: broker.to_owned(),
    }
}

fn to_ms(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

fn from_ms(ms: i64) -> SystemTime {
    let since = Duration::from_millis(u64::try_from(ms).unwrap_or_default());
    SystemTime::UNIX_EPOCH.checked_add(since).unwrap_or(SystemTime::UNIX_EPOCH)
}
