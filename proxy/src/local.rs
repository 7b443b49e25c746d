//! Connects `backend` to a broker in this process.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::{Access, Asks, Mode};
use backend::append::{
    self, AppendError, Appended, BatchEntry, BatchOutcome, Condition, CopyEntry,
};
use backend::handle::{Handle, Retry};
use backend::local::{Local, LocalBroker, failed};
use backend::message_types::{self, MessageTypes};
use backend::route::{Holder, Route};
use backend::{Backend, Failed, PoppedMessages, refused};
use broker_core::broker::Broker;
use broker_core::consume::read_queues;
use broker_core::pop::{self, ack, take};
use broker_core::produce::batches;
use broker_core::produce::group::{self, Refused, Stored};
use broker_core::threads::Threads;
use broker_state::pops::ledger::{Run, Runs};
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, RwLockReadGuard};
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::frame::Command;
use protocol::header::pop::PopMessage;
use protocol::perm;
use protocol::read_queues::{QueueResult, ReadQueues};
use protocol::reply::{Refusal, ReplyCode};
use remoting::in_process::InProcess;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use remoting::unread::Unread;
use tokio::sync::mpsc;

/// Connects to `broker` until `shutdown`. The receiver yields the requests that the broker sends to the proxy.
pub fn backend(
    broker: Arc<Broker>,
    shutdown: Shutdown,
) -> (Backend, mpsc::Receiver<Command<'static>>) {
    let (local, requests) = connect(broker, shutdown);
    (Backend::Local(local), requests)
}

/// Like [`backend()`], for a backend that also has other brokers.
pub(crate) fn connect(
    broker: Arc<Broker>,
    shutdown: Shutdown,
) -> (Local, mpsc::Receiver<Command<'static>>) {
    let threads = Threads::new(Unread::default());
    let direct = Direct { broker, threads, routes: Mutex::default() };
    Local::new(Box::new(direct), shutdown)
}

/// The limit for the different routes that are kept.
const ROUTES_MAX: usize = 64;

struct Direct {
    broker: Arc<Broker>,
    /// The permits for reads that wait for the disk.
    threads: Arc<Threads>,
    /// Topics with the same read queues, write queues and permission have the same route.
    routes: Mutex<BTreeMap<[i32; 3], Arc<Route>>>,
}

impl LocalBroker for Direct {
    fn connect(&self, shutdown: Shutdown) -> (InProcess, mpsc::Receiver<Command<'static>>) {
        broker::requests::sessions(&self.broker).connect_inside(shutdown)
    }

    fn name(&self) -> String {
        self.broker.config.load().name.clone()
    }

    fn address(&self) -> String {
        self.broker.store_host.to_string()
    }

    fn nameservers(&self) -> Vec<String> {
        self.broker.config.load().nameservers.clone()
    }

    fn pool(&self) -> &Pool {
        &self.broker.pool
    }

    fn asks(&self) -> Asks {
        let config = self.broker.config.load();
        Asks::of(config.authenticates, config.authorizes)
    }

    fn mode(&self) -> Mode {
        self.broker.config.load().mode
    }

    fn access(&self) -> RwLockReadGuard<'_, Access> {
        self.broker.state.users.access()
    }

    fn catching_up(&self) -> Option<BoxFuture<'_, ()>> {
        let progress = &self.broker.state.records.progress;
        if progress.is_catching_up() { Some(Box::pin(progress.until_caught_up())) } else { None }
    }

    fn route(&self, topic: &str) -> Option<Arc<Route>> {
        let config = &self.broker.state.topics.get(topic)?.config;
        let ours = self.broker.config.load();
        let key = [config.read_queue_nums, config.write_queue_nums, config.perm & ours.permission];
        let mut routes = self.routes.lock();
        if let Some(route) = routes.get(&key).filter(|it| it.brokers[0].cluster == ours.cluster) {
            return Some(route.clone());
        }
        let holder = Holder {
            broker: ours.name.clone(),
            cluster: ours.cluster.clone(),
            address: self.broker.store_host.to_string(),
            read_queues: config.read_queue_nums.max(0),
            write_queues: config.write_queue_nums.max(0),
            readable: config.perm & ours.permission & perm::READ != 0,
            writable: config.perm & ours.permission & perm::WRITE != 0,
        };
        if routes.len() >= ROUTES_MAX {
            routes.clear();
        }
        let route = Arc::new(Route::of(vec![holder]));
        routes.insert(key, route.clone());
        Some(route)
    }

    fn message_types(&self, topic: &str) -> Option<MessageTypes> {
        message_types::of(&self.broker.state.topics.get(topic)?.config)
    }

    fn topic(&self, topic: &str) -> Option<Arc<TopicConfig>> {
        self.broker.state.topics.get(topic).map(|topic| Arc::new(topic.config.clone()))
    }

    fn group(&self, group: &str, reads_fifo: bool) -> Result<Arc<SubscriptionGroupConfig>, Failed> {
        let config = self.broker.group(group).map_err(failed)?;
        if !reads_fifo {
            return Ok(config);
        }
        broker_core::group_usage::for_fifo_topic(&self.broker, config).map_err(failed)
    }

    fn pop<'a>(
        &'a self,
        request: &'a PopMessage,
        gone: &'a Shutdown,
    ) -> BoxFuture<'a, Result<PoppedMessages, Refusal>> {
        Box::pin(async move {
            let reply = take::Pop::check(&self.broker, request)?.serve_inside(gone).await?;
            match reply.code {
                ReplyCode::Success => {
                    Ok(PoppedMessages { header: reply.header, records: reply.slices })
                }
                code => Err(Refusal::new(code, "")),
            }
        })
    }

    fn read_queues(&self, request: ReadQueues) -> BoxFuture<'_, Result<Vec<QueueResult>, Refusal>> {
        read_queues::read_inside(self.broker.clone(), self.threads.clone(), request)
    }

    fn append_copies<'a>(
        &'a self,
        condition: Option<Condition<'a>>,
        copies: &'a [CopyEntry<'a>],
    ) -> BoxFuture<'a, Option<Result<Appended, AppendError>>> {
        let failure = |refused: Refused| append::appended(refused.into_reply(), copies.len());
        Box::pin(async move {
            let sender = remoting::sender::current();
            let Stored { key_offset, placements, commit } =
                match group::append_inside(&self.broker, condition, copies, sender.as_deref())? {
                    Ok(stored) => stored,
                    Err(refused) => return Some(failure(refused)),
                };
            let committed = match commit {
                Some(commit) => commit.await,
                None => Ok(ReplyCode::Success),
            };
            Some(match committed {
                Ok(code) => Ok(Appended { code: code.to_wire(), key_offset, messages: placements }),
                Err(refusal) => failure(refusal.into()),
            })
        })
    }

    fn append_batches<'a>(
        &'a self,
        entries: &'a [BatchEntry<'a>],
    ) -> BoxFuture<'a, Option<Result<Vec<BatchOutcome>, Refusal>>> {
        let sender = remoting::sender::current();
        Box::pin(batches::append_inside(&self.broker, &self.threads, entries, sender))
    }

    fn ack(&self, group: &str, topic: &str, handles: &[Handle<'_>]) -> Vec<Result<(), Failed>> {
        let mut outcomes = vec![Ok(()); handles.len()];
        for (delivery, indexes) in deliveries(handles) {
            let acknowledge = |indexes: &[usize]| {
                let messages = runs(indexes.iter().map(|index| handles[*index].offset).collect());
                let ack = ack::Ack { messages, ..ack::Ack::of(&delivery, group, topic, 0) };
                match ack::ack(&self.broker, &ack).map_err(failed)? {
                    0 if !ack.messages.is_empty() => Ok(()),
                    _ => {
                        let remark = "the receipt handle is outdated: the message has been redelivered, or was never delivered";
                        Err(refused(ReplyCode::NoMessage, remark))
                    }
                }
            };
            // Acknowledgements can be repeated, and single ones show which handles are stale.
            if acknowledge(&indexes).is_err() {
                for index in indexes {
                    outcomes[index] = acknowledge(&[index]);
                }
            }
        }
        match ack::keep(&self.broker) {
            Ok(()) => outcomes,
            Err(refusal) => vec![Err(failed(refusal)); handles.len()],
        }
    }
}

/// Groups receipt handles by the pop and the queue that they came from, because the broker records one acknowledgement
/// per group. Each group comes with the indexes of its handles.
fn deliveries(handles: &[Handle<'_>]) -> Vec<(pop::handle::Handle, Vec<usize>)> {
    let mut found: Vec<(pop::handle::Handle, Vec<usize>)> = Vec::new();
    for (index, handle) in handles.iter().enumerate() {
        let delivery = pop::handle::Handle {
            popped_ms: handle.pop_time_ms,
            revive_queue: handle.revive_queue_id,
            retry: handle.retry != Retry::No,
            queue_id: handle.queue_id,
            offset: None,
        };
        match found.iter_mut().find(|(other, _)| *other == delivery) {
            Some((_, indexes)) => indexes.push(index),
            None => found.push((delivery, vec![index])),
        }
    }
    found
}

/// Converts the offsets of one queue to the bit sets in which the broker tracks popped messages.
fn runs(mut offsets: Vec<i64>) -> Runs {
    // An offset outside this range cannot belong to a popped message.
    offsets.retain(|offset| (0..i64::MAX - 64).contains(offset));
    offsets.sort_unstable();
    let mut runs = Runs::new();
    for offset in offsets {
        match runs.last_mut() {
            Some(run) if offset - run.first < 64 => run.bits |= 1 << (offset - run.first),
            _ => runs.push(Run { first: offset, bits: 1 }),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_that_were_taken_together_are_acknowledged_together() {
        let texts = [
            "10 5 60000 3 0 b 2 75",
            "10 5 60000 3 0 b 2 10",
            "10 6 60000 3 0 b 2 11",
            "10 5 60000 3 0 b 2 73",
            "10 5 60000 3 1 b 2 12",
            "10 5 60000 3 0 b 2 9223372036854775807",
        ];
        let handles: Vec<_> = texts.iter().map(|text| Handle::parse(text).unwrap()).collect();
        let indexes: Vec<_> =
            deliveries(&handles).into_iter().map(|(_, indexes)| indexes).collect();
        assert_eq!(indexes, [vec![0, 1, 3, 5], vec![2], vec![4]]);
        let runs = runs(indexes[0].iter().map(|index| handles[*index].offset).collect());
        let expected = [Run { first: 10, bits: 1 | 1 << 63 }, Run { first: 75, bits: 1 }];
        assert_eq!(runs.as_slice(), expected);
    }
}
