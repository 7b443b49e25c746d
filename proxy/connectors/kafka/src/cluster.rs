//! The connections to the brokers of a cluster, and the cached metadata of its topics.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use connector::{Address, Context, Finding, Parameter, Settings, ValueKind};
use events::rule::{AuthKind, Invalid};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use kafka_wire::sasl::Mechanism;
use parking_lot::Mutex;
use remoting::clock;
use tokio::sync::Semaphore;

use crate::connection::{Connection, Security};
use crate::error::{Error, Result, malformed};
use crate::responses::{Api, Metadata, Node};

pub(crate) const CREDENTIALS: &[AuthKind] =
    &[AuthKind::Basic, AuthKind::Certificate, AuthKind::None];
pub(crate) const BROKERS: Parameter = Parameter::setting(
    "brokers",
    ValueKind::List(32),
    "Brokers as `HOST:PORT`, from which the other brokers are discovered.",
)
.required()
.with_example("kafka.example.com:9092")
.checked(|text| parse_brokers(text).map(drop));
pub(crate) const TLS: Parameter = Parameter::setting(
    "tls",
    ValueKind::Boolean,
    "Whether to use TLS. A connection with TLS settings always uses it.",
)
.with_default("false");
pub(crate) const SASL: Parameter = Parameter::setting(
    "sasl",
    ValueKind::Choice(Mechanism::CHOICES),
    "The SASL mechanism for a connection of the type `basic`.",
)
.with_default("plain");

/// The maximum number of connections to one broker.
const CONNECTIONS_MAX: usize = 8;
/// The limits of the caches. A full cache is emptied.
const TOPICS_MAX: usize = 4096;
const POOLS_MAX: usize = 1024;
/// The age at which metadata is requested again, which finds new partitions.
const METADATA_AGE_MAX: Duration = Duration::from_secs(30);
/// The pauses before further tries while leaders or coordinators change.
pub(crate) const PAUSES: [Duration; 4] = [
    Duration::from_millis(50),
    Duration::from_millis(200),
    Duration::from_millis(500),
    Duration::from_millis(1500),
];

#[derive(Debug)]
pub(crate) struct Cluster {
    context: Arc<Context>,
    connection: Option<String>,
    security: Security,
    bootstrap: Vec<Node>,
    /// The brokers in the last metadata.
    announced: Mutex<Vec<Node>>,
    /// The index of the broker that is asked first. It moves on before a request, and back after an answer.
    preferred: AtomicUsize,
    pools: Mutex<HashMap<Node, Arc<Pool>>>,
    topics: Mutex<HashMap<String, Arc<Topic>>>,
    /// Lets the readers of many partitions share one request for metadata.
    refreshing: Semaphore,
    creates_topics: bool,
}

#[derive(Debug)]
struct Pool {
    idle: Mutex<Vec<Connection>>,
    slots: Semaphore,
}

#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    /// Zero if the cluster has no topic ids.
    pub(crate) id: u128,
    /// The leader of each partition and its epoch.
    leaders: Vec<Option<(Node, i32)>>,
    operations: i32,
    loaded: Instant,
}

/// An operation on a topic, with its number in Kafka's access control.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Operation {
    Read = 3,
    Write = 4,
}

impl Topic {
    pub(crate) fn partitions(&self) -> i32 {
        self.leaders.len() as i32
    }

    pub(crate) fn leader(&self, partition: i32) -> Result<(&Node, i32)> {
        let name = &self.name;
        let (problem, code) =
            match usize::try_from(partition).ok().and_then(|it| self.leaders.get(it)) {
                Some(Some((node, epoch))) => return Ok((node, *epoch)),
                Some(None) => ("has no leader", ResponseError::LeaderNotAvailable),
                None => ("does not exist", ResponseError::UnknownTopicOrPartition),
            };
        let message = format!("partition {partition} of the topic `{name}` {problem}");
        Err(Error { message, code: Some(code) })
    }
}

impl Cluster {
    /// With `creates_topics`, brokers may create a missing topic if their settings allow it.
    pub(crate) fn new(
        context: Arc<Context>,
        connection: Option<String>,
        settings: &Settings,
        creates_topics: bool,
    ) -> std::result::Result<Self, Invalid> {
        let bootstrap = parse_brokers(&settings.list("brokers").join(","));
        Ok(Self {
            context,
            connection,
            security: Security {
                tls: settings.flag("tls"),
                mechanism: Mechanism::of(settings.text("sasl")),
            },
            bootstrap: bootstrap.map_err(|reason| Invalid::new("config.brokers", reason))?,
            announced: Mutex::default(),
            preferred: AtomicUsize::new(0),
            pools: Mutex::default(),
            topics: Mutex::default(),
            refreshing: Semaphore::new(1),
            creates_topics,
        })
    }

    /// Sends the request that `build` makes for the negotiated version.
    pub(crate) async fn call<R: Api>(
        &self,
        node: &Node,
        build: impl FnOnce(i16) -> R,
    ) -> Result<R::Answer> {
        let dialer = self.context.dialer(self.connection.as_deref())?;
        let pool = self.pool(node);
        let _slot = pool.slots.acquire().await.map_err(Error::new)?;
        let reused = std::iter::from_fn(|| pool.idle.lock().pop())
            .find_map(|mut it| it.is_usable(&dialer).then_some(it));
        let mut connection = match reused {
            Some(connection) => connection,
            None => Box::pin(Connection::open(dialer, node, self.security)).await?,
        };
        let version = connection.version::<R>()?;
        let answer = connection.call_version(&build(version), version).await?;
        pool.idle.lock().push(connection);
        Ok(answer)
    }

    /// Sends a request to the first broker that answers. If none does, the error is that of a configured broker.
    pub(crate) async fn call_any<R: Api>(&self, build: impl Fn(i16) -> R) -> Result<R::Answer> {
        let mut nodes = self.bootstrap.clone();
        nodes.extend(
            self.announced.lock().iter().filter(|it| !self.bootstrap.contains(it)).cloned(),
        );
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failure = malformed();
        for index in (first..first + nodes.len()).map(|index| index % nodes.len()) {
            // If the caller gives up on a silent broker, the next call begins with another one.
            self.preferred.store(index + 1, Ordering::Relaxed);
            match self.call(&nodes[index], &build).await {
                Ok(answer) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(error) if index == 0 => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }

    pub(crate) async fn topic(&self, name: &str) -> Result<Arc<Topic>> {
        let cached = || {
            let topic = self.topics.lock().get(name).cloned();
            topic.filter(|topic| clock::instant() - topic.loaded < METADATA_AGE_MAX)
        };
        if let Some(topic) = cached() {
            return Ok(topic);
        }
        let _turn = self.refreshing.acquire().await.map_err(Error::new)?;
        match cached() {
            Some(topic) => Ok(topic),
            None => self.load(name, self.creates_topics).await,
        }
    }

    /// Removes metadata that has led to an error, unless it has been replaced already.
    pub(crate) fn forget(&self, topic: &Arc<Topic>) {
        let mut topics = self.topics.lock();
        if topics.get(&topic.name).is_some_and(|known| Arc::ptr_eq(known, topic)) {
            topics.remove(&topic.name);
        }
    }

    /// Requests the current metadata of a topic.
    pub(crate) async fn load(&self, name: &str, creates: bool) -> Result<Arc<Topic>> {
        let Metadata { brokers, topics } = self.metadata(Some(name), creates).await?;
        let found = topics.into_iter().find(|topic| topic.name == name).ok_or_else(malformed)?;
        Error::check(found.code, || format!("describe the topic `{name}`"))?;
        let brokers: HashMap<i32, Node> = brokers.into_iter().collect();
        let mut leaders = vec![None; found.partitions.len()];
        for (index, leader, epoch) in found.partitions {
            let slot = usize::try_from(index).ok().and_then(|index| leaders.get_mut(index));
            *slot.ok_or_else(malformed)? = brokers.get(&leader).map(|node| (node.clone(), epoch));
        }
        let id = found.id;
        let operations = found.operations;
        let loaded = clock::instant();
        let topic = Arc::new(Topic { name: found.name, id, leaders, operations, loaded });
        topic
            .leaders
            .first()
            .ok_or_else(|| Error::new(format!("the topic `{name}` has no partitions")))?;
        let mut topics = self.topics.lock();
        if topics.len() >= TOPICS_MAX {
            topics.clear();
        }
        topics.insert(name.to_owned(), topic.clone());
        Ok(topic)
    }

    /// The topics that the user may describe, each with its number of partitions.
    pub(crate) async fn all_topics(&self) -> Result<Vec<(String, i32)>> {
        let request = |_| MetadataRequest::default().with_topics(None);
        let topics = self.call_any(request).await?.topics.into_iter();
        Ok(topics.map(|topic| (topic.name, topic.partitions.len() as i32)).collect())
    }

    /// Tests every announced broker, and the user's right to each topic.
    pub(crate) async fn check(&self, topics: &[String], operation: Operation) -> Vec<Finding> {
        let brokers = match self.metadata(None, false).await {
            Ok(metadata) => metadata.brokers,
            Err(error) => return vec![Finding::error(error)],
        };
        let mut findings = Vec::new();
        for (id, node) in brokers {
            if let Err(error) = self.call(&node, |_| ApiVersionsRequest::default()).await {
                findings.push(Finding::error(format!(
                    "broker {id} announces the address {node} in its `advertised.listeners`: {error}"
                )));
            }
        }
        for name in topics {
            let grant = format!(
                "kafka-acls.sh --bootstrap-server {} --add --allow-principal User:NAME --operation {operation:?} \
                 --topic {name}",
                self.bootstrap[0]
            );
            let create = format!(
                "kafka-topics.sh --bootstrap-server {} --create --topic {name}",
                self.bootstrap[0]
            );
            findings.push(match self.load(name, false).await {
                Ok(it)
                    if it.operations == i32::MIN
                        || it.operations & (1 << operation as i32) != 0 =>
                {
                    continue;
                }
                Ok(_) => {
                    let problem =
                        format!("the user lacks the right {operation:?} on the topic `{name}`");
                    Finding::error(problem).fixed_by(grant)
                }
                Err(error) => match error.code {
                    Some(ResponseError::TopicAuthorizationFailed) => {
                        Finding::error(error).fixed_by(grant)
                    }
                    Some(ResponseError::UnknownTopicOrPartition) => {
                        Finding { is_warning: self.creates_topics, ..Finding::error(error) }
                            .fixed_by(create)
                    }
                    _ => Finding::error(error),
                },
            });
        }
        findings
    }

    async fn metadata(&self, topic: Option<&str>, creates: bool) -> Result<Metadata> {
        let build = |version| {
            let topic =
                topic.map(|it| MetadataRequestTopic::default().with_name(Some(topic_name(it))));
            MetadataRequest::default()
                .with_topics(Some(topic.into_iter().collect()))
                .with_allow_auto_topic_creation(creates)
                .with_include_topic_authorized_operations(version >= 8)
        };
        let metadata = self.call_any(build).await?;
        *self.announced.lock() = metadata.brokers.iter().map(|(_, node)| node.clone()).collect();
        Ok(metadata)
    }

    fn pool(&self, node: &Node) -> Arc<Pool> {
        let mut pools = self.pools.lock();
        if let Some(pool) = pools.get(node) {
            return pool.clone();
        }
        if pools.len() >= POOLS_MAX {
            pools.clear();
        }
        let pool =
            Arc::new(Pool { idle: Mutex::default(), slots: Semaphore::new(CONNECTIONS_MAX) });
        pools.insert(node.clone(), pool.clone());
        pool
    }
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

pub(crate) fn check_topic(name: &str) -> std::result::Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=249).contains(&name.len())
        && name.bytes().all(is_allowed)
        && name != "."
        && name != ".."
    {
        return Ok(());
    }
    let shown: String = name.chars().take(80).collect();
    Err(format!(
        "{shown:?} is not a Kafka topic name, which has 1 to 249 letters, digits, `.`, `_` and `-`"
    ))
}

/// Parses brokers that are separated by commas, as in Kafka's `bootstrap.servers`.
fn parse_brokers(text: &str) -> std::result::Result<Vec<Node>, String> {
    let parse = |broker: &str| {
        if broker.contains(['/', '?']) || broker.trim().is_empty() {
            return Err("a broker must be written as `HOST:PORT`, without a scheme".to_owned());
        }
        let address = Address::parse(&format!("kafka://{}", broker.trim()), &[("kafka", 9092)])?;
        Ok(Node { host: address.host, port: address.port })
    };
    text.split(',').map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_are_hosts_with_optional_ports() {
        let nodes = parse_brokers("a.example.com, [::1]:9093").unwrap();
        let shown: Vec<String> = nodes.iter().map(Node::to_string).collect();
        assert_eq!(shown, ["a.example.com:9092", "[::1]:9093"]);
        for wrong in ["", "a,", "SSL://a:1", "user:secret@a:1", "a:port"] {
            assert!(!parse_brokers(wrong).unwrap_err().contains("secret"), "{wrong}");
        }
    }
}
