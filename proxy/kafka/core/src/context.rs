//! The context of a request handler: the caller, its permissions, and the lookup of topics.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI16, Ordering};
use std::task::Poll;

use auth::{Access, Action, Asks, Kind, Named, Principal};
use bytes::{BufMut as _, Bytes};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::{Encodable, HeaderVersion};
use kafka_wire::{Error, Reader};
use parking_lot::Mutex;
use tracing::debug;

use crate::clients;
use crate::error::Refusal;
use crate::handlers::Handlers;
use crate::server::Core;
use crate::session::Session;
use crate::topics::{Topic, names};

/// The number of topics or partitions of one request that are served at the same time.
pub const CONCURRENT_MAX: usize = 64;

/// The body of a request. The decoders of `kafka-protocol` are not used, because they trust the
/// lengths of arrays.
pub trait Decode: Sized {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self>;
}

impl Decode for () {
    fn decode(_: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        Ok(())
    }
}

/// The body of a response.
pub trait Encode {
    fn frame(self, correlation: i32, version: i16) -> kafka_wire::Result<Frame>;
}

impl<R: Encodable + HeaderVersion> Encode for R {
    fn frame(self, correlation: i32, version: i16) -> kafka_wire::Result<Frame> {
        let failed = |error| Error::Other(format!("cannot encode the response: {error}"));
        let mut out = Vec::<u8>::with_capacity(256);
        out.put_i32(correlation);
        out.put_bytes(0, usize::from(R::header_version(version) > 0));
        self.encode(&mut out, version).map_err(failed)?;
        Ok(vec![out.into()])
    }
}

/// The parts of a response, without its length. If there are none, nothing is sent.
pub type Frame = Vec<Bytes>;

/// The parts of a request for each topic.
pub type ByTopic<T> = Vec<(String, Vec<T>)>;

#[derive(Debug)]
pub struct Context {
    pub(crate) server: Arc<Core>,
    pub session: Arc<Session>,
    pub(crate) handlers: Arc<dyn Handlers>,
    pub remote: SocketAddr,
    pub version: i16,
    pub client_id: String,
    /// The access key and its user; `None` if the cluster serves this client without
    /// authentication.
    pub caller: Option<(String, Principal)>,
    /// The topics and groups for which the request has used the permission `Sub`.
    pub(crate) consumed: Mutex<Vec<(Kind, String)>>,
    /// The last error code in the response.
    pub(crate) error: AtomicI16,
    pub(crate) is_silent: AtomicBool,
}

impl Context {
    /// The name of the caller. It is empty without authentication.
    pub(crate) fn user(&self) -> &str {
        self.caller.as_ref().map_or("", |(_, user)| user.name())
    }

    /// Records that the client consumes for a group, which has this stored name.
    pub fn consumes_for(&self, group: &str) {
        self.session.profile.lock().group = Some(group.to_owned());
        self.server.clients.join(self.remote.ip(), &self.session, self.identity(), group);
    }

    /// The identity of the client, which its other connections have too.
    pub(crate) fn identity(&self) -> String {
        clients::identity(self.remote.ip(), self.user(), &self.client_id)
    }

    /// Fails unless the caller may do one of the actions. `name` is the stored name.
    pub async fn authorize(&self, kind: Kind, name: &str, any: &[Action]) -> Result<(), Refusal> {
        let backend = &self.server.backend;
        let caller = self.caller.as_ref().filter(|_| backend.asks() == Asks::Whether);
        let Some((key, principal)) = caller else { return Ok(()) };

        let code = match kind {
            Kind::Topic => ResponseError::TopicAuthorizationFailed,
            Kind::Group => ResponseError::GroupAuthorizationFailed,
            _ => ResponseError::ClusterAuthorizationFailed,
        };

        let source = self.remote.ip();
        let check =
            |access: &Access| access.authorize(principal, Named { kind, name }, any, source);
        Box::pin(backend.user(key, check))
            .await?
            .map_err(|denied| Refusal::new(code, denied.with_kafka_name()))?;

        if any == [Action::Sub] {
            let mut consumed = self.consumed.lock();
            if consumed.last().is_none_or(|last| last.0 != kind || last.1 != name) {
                consumed.push((kind, name.to_owned()));
            }
        }
        Ok(())
    }

    /// The names that the caller sees in a response about the cluster.
    pub async fn sight(&self, cluster: &str) -> Result<auth::Sight, Refusal> {
        let backend = &self.server.backend;
        let caller = self.caller.as_ref().filter(|_| backend.asks() == Asks::Whether);
        let Some((key, principal)) = caller else { return Ok(auth::Sight::default()) };

        let source = self.remote.ip();
        let read = |access: &Access| auth::Sight::of(access, principal, cluster, source);
        Ok(Box::pin(backend.user(key, read)).await?)
    }

    /// Finds a topic by its Kafka name. The result may be a few seconds old.
    pub async fn topic(&self, name: &str, any: &[Action]) -> Result<Arc<Topic>, Refusal> {
        // The permission comes first, because the first lookup of a topic stores its table.
        let (mut permitted, other) = names::stored(name)?;
        let denial = self.authorize(Kind::Topic, &permitted, any).await.err();
        if let Some(denial) = &denial {
            permitted = other.ok_or_else(|| denial.clone())?;
            self.authorize(Kind::Topic, &permitted, any).await.map_err(|_| denial.clone())?;
        }

        let topic = self.server.topic_cache.get(name).await?;
        if topic.name != permitted {
            self.authorize(Kind::Topic, &topic.name, any).await?;
        }
        Ok(topic)
    }

    /// The error code for a response. Many responses have no message, so it is logged.
    pub fn code<T>(&self, result: &Result<T, Refusal>) -> i16 {
        let Err(Refusal { code, message }) = result else { return 0 };
        debug!(
            remote = %self.remote,
            client = self.client_id,
            ?code,
            reason = message,
            "refusing a Kafka request"
        );
        self.error.store(code.code(), Ordering::Relaxed);
        code.code()
    }

    /// Sends no response. After an error, the connection closes instead.
    pub fn omit_response(&self) {
        self.is_silent.store(true, Ordering::Relaxed);
    }
}

/// Serves the items of a request concurrently, and returns the results in their order.
pub fn concurrently<'a, T, F: Future<Output: Send> + Send + 'a>(
    items: impl IntoIterator<Item = T, IntoIter: Send + 'a>,
    serve: impl FnMut(T) -> F + Send + 'a,
) -> BoxFuture<'a, Vec<F::Output>> {
    concurrently_up_to(CONCURRENT_MAX, items, serve)
}

/// Like [`concurrently`], with another limit.
pub fn concurrently_up_to<'a, T, F: Future<Output: Send> + Send + 'a>(
    limit: usize,
    items: impl IntoIterator<Item = T, IntoIter: Send + 'a>,
    mut serve: impl FnMut(T) -> F + Send + 'a,
) -> BoxFuture<'a, Vec<F::Output>> {
    let mut futures = items.into_iter().map(move |item| Box::pin(serve(item)));
    Box::pin(async move {
        // Most items need not wait. In turn, they all use the memory of one future.
        let mut outputs = Vec::with_capacity(futures.size_hint().0);
        while let Some(mut future) = futures.next() {
            match poll_fn(|task| Poll::Ready(future.as_mut().poll(task))).await {
                Poll::Ready(output) => outputs.push(output),
                Poll::Pending if futures.size_hint().1 == Some(0) => outputs.push(future.await),
                Poll::Pending => {
                    let mut rest =
                        stream::iter(std::iter::once(future).chain(futures)).buffered(limit);
                    while let Some(output) = rest.next().await {
                        outputs.push(output);
                    }
                    break;
                }
            }
        }
        outputs
    })
}

pub fn by_topic<T>(
    reader: &mut Reader,
    partition: impl Fn(&mut Reader) -> kafka_wire::Result<T>,
) -> kafka_wire::Result<ByTopic<T>> {
    reader.structs(|topic| Ok((topic.string()?, topic.structs(&partition)?)))
}

/// Pairs each part of a request with its topic, in the order of the request.
pub async fn with_topics<'r, T: Sync>(
    context: &Context,
    request: &'r ByTopic<T>,
    any: &[Action],
) -> Vec<(Result<Arc<Topic>, Refusal>, &'r T)> {
    let topics = concurrently(request, |(name, _)| context.topic(name, any)).await;
    if matches!(any, [Action::Pub] | [Action::Sub]) {
        let mut profile = context.session.profile.lock();
        for topic in topics.iter().flatten() {
            profile.add_topic(&topic.name);
        }
    }

    let pairs = topics.iter().zip(request);
    pairs
        .flat_map(|(topic, (_, parts))| parts.iter().map(move |part| (topic.clone(), part)))
        .collect()
}
