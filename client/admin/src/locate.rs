//! Finds one message by any of its ids.

use std::fmt;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::{MessageQueue, TopicRouteData};
use protocol::fields::Fields;
use protocol::header::query::{QueryMessage, ViewMessage};
use protocol::header::send::ReadKey;
use protocol::kafka::placement::ANY_QUEUE;
use protocol::kafka::records::key_text;
use protocol::properties::name as property;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use protocol::{id, name};

use crate::cluster::{BrokerQueue, Cluster, Master, address_of};
use crate::error::{Error, ErrorKind};
use crate::handle::Admin;
use crate::held::describe;
use crate::message::{Message, decode_some};
use crate::pull::Pull;
use crate::query::UNIQUE;

/// The time after which a broker counts as missing, so that one frozen broker does not delay the whole answer.
pub const PATIENCE: Duration = Duration::from_secs(2);
/// The most messages that a broker returns for one key.
pub(crate) const FOUND_MAX: i32 = 64;

/// The place of a message in its topic, written as `BROKER:QUEUE:OFFSET`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position<'a> {
    pub broker: &'a str,
    pub queue: i32,
    pub offset: i64,
}

impl<'a> Position<'a> {
    pub fn parse(text: &'a str) -> Option<Self> {
        let (rest, offset) = text.rsplit_once(':')?;
        let (broker, queue) = rest.rsplit_once(':')?;
        let offset = offset.parse().ok().filter(|it| (0..i64::MAX).contains(it))?;
        Some(Self { broker, queue: queue.parse().ok()?, offset })
    }

    pub fn of(broker: &'a str, message: &Message) -> Self {
        Self { broker, queue: message.queue_id, offset: message.queue_offset }
    }
}

impl fmt::Display for Position<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.broker, self.queue, self.offset)
    }
}

/// A message with the broker that returned it.
#[derive(Debug, Clone)]
pub struct Located {
    pub broker: Master,
    /// A delayed or uncommitted message is in a system topic; see [`is_held`].
    pub message: Message,
}

/// Whether a topic holds messages until they are due or committed.
pub fn is_held(topic: &str) -> bool {
    [name::TIMER_TOPIC, name::SCHEDULE_TOPIC, name::TRANSACTION_HALF_TOPIC].contains(&topic)
}

/// One readable broker of each broker group in a route.
pub(crate) fn brokers_of(route: &TopicRouteData) -> Vec<Master> {
    let mut brokers = Vec::new();
    for data in &route.broker_datas {
        let broker =
            |address: &str| Master { name: data.broker_name.clone(), address: address.into() };
        brokers.extend(address_of(data).map(broker));
    }
    brokers.sort_by(|a, b| a.name.cmp(&b.name));
    brokers
}

impl Admin {
    /// Finds a message of `topic` by its unique id, its offset id or its [`Position`]. If several copies have the unique id,
    /// this returns the newest. A message that is still delayed or uncommitted is also found.
    pub async fn locate_message(&self, topic: &str, id: &str) -> Result<Located, Error> {
        let route = self.cluster.route(topic).await.map_err(Error::without_route_remark)?;
        let brokers = brokers_of(&route);
        let id = id.trim();
        let missing = || {
            Error::NotFound(format!(
                "the topic `{topic}` has no message with the id `{id}`; it may have expired"
            ))
        };
        if let Some(position) = Position::parse(id)
            && let Some(broker) = brokers.iter().find(|it| it.name == position.broker)
        {
            let message = self.cluster.message_at(&broker.address, topic, position).await?;
            return Ok(Located { broker: broker.clone(), message: message.ok_or_else(missing)? });
        }
        let cluster = self.cluster.with_timeout(PATIENCE.min(self.cluster.timeout));
        let mut answers = join_all(brokers.iter().map(|it| find(&cluster, it, topic, id))).await;
        if answers.iter().all(|it| matches!(it, Ok(None))) {
            // The message may be on a group that has left the route.
            let absent = cluster.missing_groups_if_known().await.into_iter().next();
            if let Some(absent) = absent {
                return Err(absent.into());
            }
            // A user who may not read the system topics still learns the state.
            let held = Box::pin(cluster.held_message(topic, id)).await;
            return Err(held.map_or_else(missing, |held| Error::NotFound(describe(&held))));
        }
        let error = answers.iter().find_map(|it| it.as_ref().err().cloned());
        answers.retain(|it| matches!(it, Ok(Some(_))));
        let found = answers.into_iter().flatten().flatten();
        let newest = found.max_by_key(|it| (it.message.topic == topic, it.message.store_timestamp));
        let mut located = newest.ok_or_else(|| error.unwrap_or_else(missing))?;
        if is_held(&located.message.topic) {
            let id = located.message.id();
            located.message.held = Box::pin(cluster.held_message(topic, &id)).await;
        }
        Ok(located)
    }

    /// Reads the newest message of a key in a compacted topic, whichever partition has it.
    pub async fn locate_value(&self, topic: &str, key: &str) -> Result<Located, Error> {
        let route = self.cluster.route(topic).await.map_err(Error::without_route_remark)?;
        // The key of a Kafka record is stored in another form if it is long or not plain text.
        let stored = key_text(key.as_bytes());
        for spelling in [key].into_iter().chain((stored != key).then_some(&*stored)) {
            for broker in brokers_of(&route) {
                if let Some(message) = self.cluster.value(&broker.address, topic, spelling).await? {
                    return Ok(Located { broker, message });
                }
            }
        }
        Err(Error::NotFound(format!("the topic `{topic}` has no value for the key `{key}`")))
    }
}

async fn find(
    cluster: &Cluster,
    broker: &Master,
    topic: &str,
    id: &str,
) -> Result<Option<Located>, Error> {
    let address = &broker.address;
    let belongs = |it: &Message| {
        it.topic == topic || is_held(&it.topic) && it.property(property::REAL_TOPIC) == Some(topic)
    };
    let located = |message| Located { broker: broker.clone(), message };
    let by_offset = by_offset_id(cluster, address, topic, id).await?.filter(belongs);
    if by_offset.as_ref().is_some_and(|it| it.topic == topic) {
        return Ok(by_offset.map(located));
    }
    // A message has a new offset id after its delay or its transaction, but keeps its unique id.
    let unique = by_offset.as_ref().and_then(Message::unique_id).unwrap_or(id);
    for holder in [topic, name::TIMER_TOPIC, name::TRANSACTION_HALF_TOPIC] {
        let copies = match cluster.copies(address, holder, unique).await {
            Err(error) if holder != topic && error.kind() != ErrorKind::Unreachable => continue,
            copies => copies?,
        };
        // The timer topic also has the records that cancel a message, under the same id.
        let is_message = |it: &Message| it.property(property::TIMER_DEL_UNIQKEY).is_none();
        let copies = copies.into_iter().filter(|it| belongs(it) && is_message(it));
        if let Some(newest) = copies.max_by_key(|it| it.physical_offset) {
            return Ok(Some(located(newest)));
        }
    }
    Ok(by_offset.map(located))
}

/// The address in an offset id is only compared, never called: it comes from the user, and a failover outdates it.
pub(crate) async fn by_offset_id(
    cluster: &Cluster,
    address: &str,
    topic: &str,
    id: &str,
) -> Result<Option<Message>, Error> {
    let Ok((_, offset @ 0..)) = id::decode_offset_id(id) else { return Ok(None) };
    match cluster.ask(address, &ViewMessage { topic: Some(topic.to_owned()), offset }).await {
        Ok((_, reply)) => {
            let first = decode_some(&reply.body).unwrap_or_default().into_iter().next();
            Ok(first.filter(|it| it.offset_id().eq_ignore_ascii_case(id)))
        }
        Err(Error::Refused { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

impl Cluster {
    pub(crate) async fn value(
        &self,
        address: &str,
        topic: &str,
        key: &str,
    ) -> Result<Option<Message>, Error> {
        let request = ReadKey { broker_name: None, topic: topic.to_owned(), key: key.to_owned() };
        let fields = Fields::of(&request).with(ANY_QUEUE, "true");
        let reply = self.with_fields(address, RequestCode::ReadKey, fields, Vec::new()).await;
        let reply = reply.map_err(|error| error.with_upgrade_advice("read the value of a key"))?;

        let found = decode_some(&reply.body).map_err(|error| Error::unreadable(address, error))?;
        Ok(found.into_iter().next())
    }

    /// The messages of a topic on one broker that have this unique id.
    pub(crate) async fn copies(
        &self,
        address: &str,
        topic: &str,
        id: &str,
    ) -> Result<Vec<Message>, Error> {
        let request = QueryMessage {
            topic: topic.to_owned(),
            key: id.to_owned(),
            max_num: FOUND_MAX,
            begin_timestamp: 0,
            end_timestamp: i64::MAX,
            index_type: None,
            last_key: None,
        };
        let fields = Fields::of(&request).with(UNIQUE, "true");
        let mut found = match self
            .with_fields(address, RequestCode::QueryMessage, fields, Vec::new())
            .await
        {
            Ok(reply) => decode_some(&reply.body).map_err(|it| Error::unreadable(address, it))?,
            Err(error) if error.is(ReplyCode::QueryNotFound) => Vec::new(),
            Err(error) => return Err(error),
        };
        found.retain(|it| it.topic == topic && it.unique_id() == Some(id));
        Ok(found)
    }

    async fn message_at(
        &self,
        address: &str,
        topic: &str,
        Position { broker, queue, offset }: Position<'_>,
    ) -> Result<Option<Message>, Error> {
        let queue =
            BrokerQueue { queue: MessageQueue::new(topic, broker, queue), address: address.into() };
        let pulled = match self.pull(&queue, offset, Pull { messages: 1, ..Pull::default() }).await
        {
            // The topic has no such queue.
            Err(error) if error.is(ReplyCode::InvalidParameter) => return Ok(None),
            pulled => pulled?,
        };
        Ok(pulled.messages.into_iter().find(|it| it.queue_offset == offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_reads_back_and_an_id_is_none() {
        let position = Position { broker: "a:1", queue: 3, offset: 17 };
        assert_eq!(Position::parse(&position.to_string()), Some(position));
        for text in ["7F00000100002A9F0000000000000000", "a:1", "a:x:1", "a:1:-1"] {
            assert_eq!(Position::parse(text), None, "{text}");
        }
    }
}
