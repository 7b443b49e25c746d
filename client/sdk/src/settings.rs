//! The settings that a client reports to the server, and those that it receives.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::grpc::{self, ClientType, settings::PubSub};

use crate::error::Error;
use crate::retry::{Backoff, Policy, duration, to_wire};

/// The limit on messages per receive, regardless of the server's setting.
const RECEIVE_BATCH_MAX: usize = 1024;
pub(crate) const LONG_POLLING_MAX: Duration = Duration::from_secs(300);

/// The effective settings of a client. They are defaults until the server's settings arrive.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Negotiated {
    pub(crate) retry: Policy,
    pub(crate) body_bytes_max: usize,
    pub(crate) validate_message_type: bool,
    pub(crate) fifo: bool,
    /// Whether the client consumes lite topics. Their messages are always ordered.
    pub(crate) lite: bool,
    /// The limit on subscribed lite topics.
    pub(crate) lite_quota: usize,
    pub(crate) receive_batch: usize,
    pub(crate) long_polling: Duration,
}

impl Negotiated {
    pub(crate) fn defaults(attempts_max: u32) -> Self {
        let initial = Duration::from_millis(10);
        let max = Duration::from_secs(1);
        let backoff = Backoff::Exponential { initial, max, multiplier: 2.0 };
        Self {
            retry: Policy { attempts_max, backoff },
            body_bytes_max: 4 << 20,
            validate_message_type: true,
            fifo: false,
            lite: false,
            lite_quota: usize::MAX,
            receive_batch: 32,
            long_polling: Duration::from_secs(20),
        }
    }

    pub(crate) fn with_lite(self, lite: bool) -> Self {
        Self { lite, fifo: lite, ..self }
    }

    /// Applies the server's settings. A setting that the server omits keeps its value.
    pub(crate) fn merged(&self, settings: &grpc::Settings) -> Self {
        let mut negotiated = self.clone();
        negotiated.retry = self.retry.merged(settings.backoff_policy.as_ref());
        if !matches!(settings.pub_sub, Some(PubSub::Subscription(_))) {
            // A producer sets its own number of attempts. The server sets the number of deliveries.
            negotiated.retry.attempts_max = self.retry.attempts_max;
        }

        match &settings.pub_sub {
            Some(PubSub::Publishing(publishing)) => {
                let bytes = usize::try_from(publishing.max_body_size).ok();
                if let Some(bytes) = bytes.filter(|bytes| *bytes > 0) {
                    negotiated.body_bytes_max = bytes;
                }
                negotiated.validate_message_type = publishing.validate_message_type;
            }
            Some(PubSub::Subscription(subscription)) => {
                negotiated.fifo = negotiated.lite || subscription.fifo.unwrap_or(negotiated.fifo);
                if let Some(quota) = subscription.lite_subscription_quota {
                    negotiated.lite_quota = quota.try_into().unwrap_or(usize::MAX);
                }
                let batch = subscription.receive_batch_size.and_then(|size| size.try_into().ok());
                if let Some(batch) = batch.filter(|batch: &usize| *batch > 0) {
                    negotiated.receive_batch = batch.min(RECEIVE_BATCH_MAX);
                }
                let polling = duration(subscription.long_polling_timeout.as_ref());
                if !polling.is_zero() {
                    negotiated.long_polling = polling.min(LONG_POLLING_MAX);
                }
            }
            None => {}
        }
        negotiated
    }
}

/// Selects the messages of a topic that a consumer receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Filter {
    /// Every message.
    All,
    /// One tag, or several tags separated by `||`.
    Tag(String),
    /// An SQL92 expression over the messages' properties.
    Sql(String),
}

impl Filter {
    /// A server rejects the whole client if one of its filters is empty.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match self {
            Self::Tag(text) | Self::Sql(text) if text.trim().is_empty() => {
                Err(Error::invalid("the filter", "it is empty"))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn to_wire(&self) -> grpc::FilterExpression {
        let (r#type, expression) = match self {
            Self::All => (grpc::FilterType::Tag, "*"),
            Self::Tag(tags) => (grpc::FilterType::Tag, tags.as_str()),
            Self::Sql(expression) => (grpc::FilterType::Sql, expression.as_str()),
        };
        grpc::FilterExpression { r#type: r#type.into(), expression: expression.to_owned() }
    }
}

/// The kind of client, with its topics or subscriptions.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Role {
    Producer { topics: Vec<String> },
    Consumer { push: bool, lite: bool, group: String, subscriptions: BTreeMap<String, Filter> },
}

impl Role {
    pub(crate) fn client_type(&self) -> ClientType {
        match self {
            Self::Producer { .. } => ClientType::Producer,
            Self::Consumer { push: true, lite: true, .. } => ClientType::LitePushConsumer,
            Self::Consumer { push: false, lite: true, .. } => ClientType::LiteSimpleConsumer,
            Self::Consumer { push: true, .. } => ClientType::PushConsumer,
            Self::Consumer { push: false, .. } => ClientType::SimpleConsumer,
        }
    }

    pub(crate) fn group(&self) -> Option<&str> {
        match self {
            Self::Producer { .. } => None,
            Self::Consumer { group, .. } => Some(group),
        }
    }
}

/// How a client introduces itself.
#[derive(Debug, Clone)]
pub(crate) struct Introduction {
    pub(crate) namespace: String,
    pub(crate) access_point: grpc::Endpoints,
    pub(crate) request_timeout: Duration,
    pub(crate) hostname: String,
    /// How long a simple consumer waits for messages.
    pub(crate) await_duration: Option<Duration>,
    pub(crate) retry: Policy,
}

impl Introduction {
    pub(crate) fn of(&self, role: &Role) -> grpc::Settings {
        let resource = |name: &str| grpc::Resource {
            resource_namespace: self.namespace.clone(),
            name: name.to_owned(),
        };
        let pub_sub = match role {
            Role::Producer { topics } => PubSub::Publishing(grpc::Publishing {
                topics: topics.iter().map(|topic| resource(topic)).collect(),
                max_body_size: 0,
                validate_message_type: true,
            }),
            Role::Consumer { group, subscriptions, .. } => {
                PubSub::Subscription(grpc::Subscription {
                    group: Some(resource(group)),
                    subscriptions: subscriptions
                        .iter()
                        .map(|(topic, filter)| grpc::SubscriptionEntry {
                            topic: Some(resource(topic)),
                            expression: Some(filter.to_wire()),
                        })
                        .collect(),
                    fifo: Some(false),
                    long_polling_timeout: self.await_duration.map(to_wire),
                    ..Default::default()
                })
            }
        };

        grpc::Settings {
            client_type: Some(role.client_type().into()),
            access_point: Some(self.access_point.clone()),
            backoff_policy: matches!(role, Role::Producer { .. }).then(|| self.retry.to_wire()),
            request_timeout: Some(to_wire(self.request_timeout)),
            pub_sub: Some(pub_sub),
            user_agent: Some(grpc::Ua {
                language: grpc::Language::Rust.into(),
                version: VERSION.to_owned(),
                platform: std::env::consts::OS.to_owned(),
                hostname: self.hostname.clone(),
            }),
            ..Default::default()
        }
    }
}

/// The version that servers are told. It is the release of the protocol, not of this crate.
pub(crate) const VERSION: &str = "5.2.0";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_filter_is_refused_here() {
        for empty in [Filter::Tag(String::new()), Filter::Sql(" ".to_owned())] {
            assert!(matches!(empty.check(), Err(Error::Invalid { .. })), "{empty:?}");
        }
        for good in [Filter::All, Filter::Tag("a||b".to_owned()), Filter::Sql("a > 1".to_owned())] {
            assert!(good.check().is_ok(), "{good:?}");
        }
    }

    #[test]
    fn what_the_server_leaves_out_stays() {
        let before = Negotiated::defaults(3);
        assert_eq!(before.merged(&grpc::Settings::default()), before);
        let subscription = grpc::Subscription {
            fifo: Some(true),
            receive_batch_size: Some(-1),
            long_polling_timeout: Some(to_wire(Duration::from_secs(86_400))),
            ..Default::default()
        };
        let pub_sub = Some(PubSub::Subscription(subscription));
        let negotiated = before.merged(&grpc::Settings { pub_sub, ..Default::default() });
        assert!(negotiated.fifo);
        assert_eq!((negotiated.receive_batch, negotiated.long_polling), (32, LONG_POLLING_MAX));
        let publishing = grpc::Publishing { max_body_size: 1024, ..Default::default() };
        let pub_sub = Some(PubSub::Publishing(publishing));
        let backoff_policy = Some(Negotiated::defaults(9).retry.to_wire());
        let negotiated =
            negotiated.merged(&grpc::Settings { pub_sub, backoff_policy, ..Default::default() });
        assert_eq!(negotiated.retry.attempts_max, 3, "it is the sender's affair");
        assert_eq!((negotiated.body_bytes_max, negotiated.validate_message_type), (1024, false));
        assert!(negotiated.fifo);
    }
}
