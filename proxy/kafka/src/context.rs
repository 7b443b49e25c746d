//! The context of a request handler: the caller, its permissions, and the lookup of topics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI16, Ordering};

use auth::{Access, Action, Asks, Kind, Named, Principal};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use kafka_protocol::error::ResponseError;
use kafka_wire::Reader;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::reply::{self, ReplyCode};
use remoting::audit;
use tracing::debug;

use crate::error::Refusal;
use crate::nodes::{self, Node};
use crate::server::Server;
use crate::session::Session;
use crate::topics::{Topic, names};

/// The number of topics or partitions of one request that are served at the same time.
const CONCURRENT_MAX: usize = 64;
/// Any of these permissions shows a topic.
pub(crate) const DESCRIBE: &[Action] = &[Action::Pub, Action::Sub, Action::Get];

/// The body of a request. The decoders of `kafka-protocol` are not used, because they trust the lengths of arrays.
pub(crate) trait Decode: Sized {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self>;
}

/// The body of a response.
pub(crate) trait Encode {
    fn frame(self, correlation: i32, version: i16) -> kafka_wire::Result<Frame>;
}

/// The parts of a response, without its length. If there are none, nothing is sent.
pub(crate) type Frame = Vec<Bytes>;

/// The parts of a request for each topic.
pub(crate) type ByTopic<T> = Vec<(String, Vec<T>)>;

pub(crate) struct Context {
    pub(crate) server: Arc<Server>,
    pub(crate) session: Arc<Session>,
    pub(crate) remote: SocketAddr,
    pub(crate) version: i16,
    pub(crate) client_id: String,
    /// The access key and its user; `None` if the cluster serves this client without authentication.
    pub(crate) caller: Option<(String, Principal)>,
    /// The last error code in the response.
    pub(crate) error: AtomicI16,
    pub(crate) is_silent: AtomicBool,
}

impl Context {
    /// Fails unless the caller may do one of the actions. `name` is the stored name.
    pub(crate) async fn authorize(
        &self,
        kind: Kind,
        name: &str,
        any: &[Action],
    ) -> Result<(), Refusal> {
        let backend = &self.server.backend;
        let caller = self.caller.as_ref().filter(|_| backend.asks() == Asks::Whether);
        let Some((key, principal)) = caller else { return Ok(()) };
        let code = match kind {
            Kind::Topic => ResponseError::TopicAuthorizationFailed,
            Kind::Group => ResponseError::GroupAuthorizationFailed,
            _ => ResponseError::ClusterAuthorizationFailed,
        };
        let source = self.remote.ip();
        let check = |it: &Access| it.authorize(principal, Named { kind, name }, any, source);
        Box::pin(backend.user(key, check)).await?.map_err(|denied| Refusal::new(code, denied))
    }

    /// Finds a topic by its Kafka name. The result may be a few seconds old.
    pub(crate) async fn topic(&self, name: &str, any: &[Action]) -> Result<Arc<Topic>, Refusal> {
        // The permission comes first, because the first lookup of a topic stores its table.
        let (mut permitted, other) = names::stored(name)?;
        let denial = self.authorize(Kind::Topic, &permitted, any).await.err();
        if let Some(denial) = &denial {
            permitted = other.ok_or_else(|| denial.clone())?;
            self.authorize(Kind::Topic, &permitted, any).await.map_err(|_| denial.clone())?;
        }
        let topic = self.server.topics.get(name).await?;
        if topic.name != permitted {
            self.authorize(Kind::Topic, &topic.name, any).await?;
        }
        Ok(topic)
    }

    /// Like [`Self::topic`], but also sees the latest changes through other proxies.
    pub(crate) async fn current_topic(
        &self,
        name: &str,
        any: &[Action],
    ) -> Result<Arc<Topic>, Refusal> {
        self.server.topics.doubt(name);
        self.topic(name, any).await
    }

    pub(crate) fn nodes(&self) -> Vec<Node> {
        self.server.nodes.all(&self.session.listener, &self.session.node)
    }

    pub(crate) fn coordinator(&self, group: &str) -> Node {
        nodes::choose(&self.nodes(), group, -1).clone()
    }

    /// Clients join the listings of all nodes, so a node lists only its own groups.
    pub(crate) fn coordinates(&self, group: &str) -> bool {
        self.coordinator(group).id == self.session.node.id
    }

    /// The error code for a response. Many responses have no message, so it is logged.
    pub(crate) fn code<T>(&self, result: &Result<T, Refusal>) -> i16 {
        let Err(Refusal { code, message }) = result else { return 0 };
        debug!(remote = %self.remote, client = self.client_id, ?code, reason = message, "refusing a Kafka request");
        self.error.store(code.code(), Ordering::Relaxed);
        code.code()
    }

    /// Sends no response. After an error, the connection closes instead.
    pub(crate) fn omit_response(&self) {
        self.is_silent.store(true, Ordering::Relaxed);
    }

    /// Adds a change to the audit log and to the history of the cluster.
    pub(crate) fn audit<T>(&self, request: &str, object: &str, result: &Result<T, Refusal>) {
        use ResponseError as E;
        let refusal = |it: &Refusal| {
            let code = match it.code {
                E::TopicAuthorizationFailed
                | E::GroupAuthorizationFailed
                | E::ClusterAuthorizationFailed => ReplyCode::NoPermission,
                E::UnknownTopicOrPartition => ReplyCode::TopicNotExist,
                code if code.is_retriable() => ReplyCode::ServiceNotAvailable,
                _ => ReplyCode::InvalidParameter,
            };
            reply::Refusal::new(code, "")
        };
        let user = self.caller.as_ref().map_or("", |it| it.1.name());
        audit::Entry::new(user, self.remote.ip(), &format!("Kafka{request}"), object)
            .copied_to(&self.server.config.changes)
            .ended(&result.as_ref().map(|_| Command::reply(&Empty {})).map_err(refusal));
    }
}

/// Serves the items of a request concurrently, and returns the results in their order.
pub(crate) fn concurrently<'a, T, F: Future<Output: Send> + Send + 'a>(
    items: impl IntoIterator<Item = T, IntoIter: Send + 'a>,
    serve: impl FnMut(T) -> F + Send + 'a,
) -> BoxFuture<'a, Vec<F::Output>> {
    let mut futures = items.into_iter().map(serve);
    if futures.size_hint() == (1, Some(1))
        && let Some(only) = futures.next()
    {
        return Box::pin(only.map(|it| vec![it]));
    }
    Box::pin(stream::iter(futures).buffered(CONCURRENT_MAX).collect())
}

pub(crate) fn by_topic<T>(
    reader: &mut Reader,
    partition: impl Fn(&mut Reader) -> kafka_wire::Result<T>,
) -> kafka_wire::Result<ByTopic<T>> {
    reader.structs(|it| Ok((it.string()?, it.structs(&partition)?)))
}

/// Pairs each part of a request with its topic, in the order of the request.
pub(crate) async fn with_topics<'r, T: Sync>(
    context: &Context,
    request: &'r ByTopic<T>,
    any: &[Action],
) -> Vec<(Result<Arc<Topic>, Refusal>, &'r T)> {
    let topics = concurrently(request, |(name, _)| context.topic(name, any)).await;
    let pairs = topics.iter().zip(request);
    pairs.flat_map(|(topic, (_, parts))| parts.iter().map(move |it| (topic.clone(), it))).collect()
}
