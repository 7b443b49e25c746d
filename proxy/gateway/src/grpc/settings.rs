//! Computes the settings for a client from those it reports, its group's configuration, and the proxy's.

use protocol::body::{ExponentialRetryPolicy, GroupRetryPolicyType, SubscriptionGroupConfig};
use protocol::grpc::retry_policy::Strategy;
use protocol::grpc::settings::PubSub;
use protocol::grpc::{
    CustomizedBackoff, ExponentialBackoff, Language, Metric, Publishing, RetryPolicy, Settings,
    Subscription, Ua,
};

use super::context::Context;
use super::query_route::{endpoints, endpoints_of};
use super::time::duration;
use crate::config::{Collector, Config};
use crate::lite;

/// Settings as they go back to the client; `group` are the rules of a consumer's group.
pub(super) fn merged(
    config: &Config,
    mut settings: Settings,
    group: Option<&SubscriptionGroupConfig>,
) -> Settings {
    match &mut settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            producer(config, publishing);
            settings.backoff_policy = Some(producer_backoff(config));
        }
        Some(PubSub::Subscription(subscription)) => {
            let rules = SubscriptionGroupConfig::default();
            let rules = group.unwrap_or(&rules);
            consumer(config, subscription, rules);
            let language = settings.user_agent.as_ref().map(Ua::language).unwrap_or_default();
            settings.backoff_policy = Some(consumer_backoff(rules, language));
        }
        None => {}
    }
    settings
}

/// Tells a client where to export its metrics.
pub(super) fn metric(config: &Config, context: &Context, settings: &Settings) -> Metric {
    let endpoints = match &config.collector {
        Collector::Off => None,
        Collector::External { host, port } => Some(endpoints_of(host, *port)),
        Collector::Proxy => endpoints(context, settings.access_point.as_ref()).ok(),
    };
    Metric { on: endpoints.is_some(), endpoints }
}

fn producer(config: &Config, publishing: &mut Publishing) {
    publishing.max_body_size = i32::try_from(config.body_bytes_max).unwrap_or(i32::MAX);
    publishing.validate_message_type = config.check_message_type;
}

fn producer_backoff(config: &Config) -> RetryPolicy {
    let (initial_ms, max_ms) = config.producer_backoff_ms;
    RetryPolicy {
        max_attempts: config.producer_attempts,
        strategy: Some(Strategy::ExponentialBackoff(ExponentialBackoff {
            initial: Some(duration(initial_ms)),
            max: Some(duration(max_ms)),
            multiplier: config.producer_backoff_multiplier as f32,
        })),
    }
}

fn consumer(config: &Config, subscription: &mut Subscription, rules: &SubscriptionGroupConfig) {
    subscription.fifo = Some(rules.consume_message_orderly);
    subscription.receive_batch_size = Some(config.receive_batch);
    let polling_ms = i64::try_from(config.polling_max.as_millis()).unwrap_or(i64::MAX);
    subscription.long_polling_timeout = Some(duration(polling_ms));
    subscription.lite_subscription_quota = Some(lite::quota(rules));
    let bytes_max = i32::try_from(config.lite_topic_bytes_max).unwrap_or(i32::MAX);
    subscription.max_lite_topic_size = Some(bytes_max);
}

/// The pauses between attempts, in the form that a client reads. Node passes over a list and then asks for no
/// pause at all, which is refused; Python and C++ pass over growing pauses and then wait for a second each time.
fn consumer_backoff(rules: &SubscriptionGroupConfig, language: Language) -> RetryPolicy {
    let policy = &rules.group_retry_policy;
    let max_attempts = attempts(rules);
    let strategy = match policy.r#type {
        GroupRetryPolicyType::Exponential => {
            let pauses = policy.exponential_retry_policy.clone().unwrap_or_default();
            if matches!(language, Language::Python | Language::Cpp) {
                let next = one_by_one(&pauses, max_attempts);
                Strategy::CustomizedBackoff(CustomizedBackoff { next })
            } else {
                Strategy::ExponentialBackoff(ExponentialBackoff {
                    initial: Some(duration(pauses.initial)),
                    max: Some(duration(pauses.max)),
                    multiplier: pauses.multiplier as f32,
                })
            }
        }
        GroupRetryPolicyType::Customized => {
            let pauses = policy.customized_retry_policy.clone().unwrap_or_default();
            let next: Vec<_> = pauses.next.into_iter().map(duration).collect();
            if language == Language::NodeJs {
                let initial = next.first().copied();
                let max = next.last().copied();
                Strategy::ExponentialBackoff(ExponentialBackoff { initial, max, multiplier: 2.0 })
            } else {
                Strategy::CustomizedBackoff(CustomizedBackoff { next })
            }
        }
    };
    RetryPolicy { max_attempts, strategy: Some(strategy) }
}

/// Growing pauses as a list, one for each attempt. In whole seconds: Python reads nothing else.
fn one_by_one(pauses: &ExponentialRetryPolicy, attempts: i32) -> Vec<prost_types::Duration> {
    let grown = |ms: &i64| Some(ms.saturating_mul(pauses.multiplier));
    let all_ms = std::iter::successors(Some(pauses.initial), grown);
    let whole = |ms: i64| prost_types::Duration {
        seconds: ms.min(pauses.max).max(1).unsigned_abs().div_ceil(1000).cast_signed(),
        nanos: 0,
    };
    let count = usize::try_from(attempts).unwrap_or_default().clamp(1, PAUSES_MAX);
    all_ms.map(whole).take(count).collect()
}

/// Pauses told to a client; the last one repeats.
const PAUSES_MAX: usize = 64;

/// How often a message is delivered to a group before it is a dead letter.
pub(super) fn attempts(rules: &SubscriptionGroupConfig) -> i32 {
    rules.retry_max_times.saturating_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_is_told_its_limits_and_how_to_retry() {
        let asked = Settings {
            pub_sub: Some(PubSub::Publishing(Publishing::default())),
            ..Settings::default()
        };
        let told = merged(&Config::default(), asked, None);
        let Some(PubSub::Publishing(publishing)) = told.pub_sub else { panic!("a producer") };
        assert_eq!((publishing.max_body_size, publishing.validate_message_type), (4 << 20, true));
        let backoff = told.backoff_policy.unwrap();
        assert_eq!(backoff.max_attempts, 3);
        assert!(matches!(backoff.strategy, Some(Strategy::ExponentialBackoff(_))));
    }

    /// The pauses that a consumer is told.
    fn pauses(language: Language, rules: &SubscriptionGroupConfig) -> Strategy {
        let asked = Settings {
            pub_sub: Some(PubSub::Subscription(Subscription::default())),
            user_agent: Some(Ua { language: language.into(), ..Ua::default() }),
            ..Settings::default()
        };
        let told = merged(&Config::default(), asked, Some(rules));
        told.backoff_policy.unwrap().strategy.unwrap()
    }

    #[test]
    fn a_client_that_knows_no_lists_of_pauses_is_told_growing_ones() {
        let told = pauses(Language::NodeJs, &SubscriptionGroupConfig::default());
        let Strategy::ExponentialBackoff(pauses) = told else { panic!("growing") };
        assert_eq!(pauses.initial, Some(duration(1_000)));
        assert_eq!(pauses.max, Some(duration(7_200_000)));
    }

    #[test]
    fn a_client_that_knows_no_growing_pauses_is_told_a_list() {
        let growing = ExponentialRetryPolicy { initial: 1_500, max: 10_000, multiplier: 2 };
        let mut rules = SubscriptionGroupConfig { retry_max_times: 4, ..Default::default() };
        rules.group_retry_policy.r#type = GroupRetryPolicyType::Exponential;
        rules.group_retry_policy.exponential_retry_policy = Some(growing);
        for language in [Language::Python, Language::Cpp] {
            let Strategy::CustomizedBackoff(pauses) = pauses(language, &rules) else {
                panic!("a list")
            };
            assert_eq!(pauses.next, [2_000, 3_000, 6_000, 10_000, 10_000].map(duration));
        }
        assert!(matches!(pauses(Language::Java, &rules), Strategy::ExponentialBackoff(_)));
    }

    #[test]
    fn a_consumer_is_told_the_rules_of_its_group() {
        let asked = Settings {
            pub_sub: Some(PubSub::Subscription(Subscription::default())),
            ..Settings::default()
        };
        let rules = SubscriptionGroupConfig {
            consume_message_orderly: true,
            retry_max_times: 4,
            ..SubscriptionGroupConfig::default()
        };
        let told = merged(&Config::default(), asked, Some(&rules));
        let Some(PubSub::Subscription(subscription)) = told.pub_sub else { panic!("a consumer") };
        assert_eq!((subscription.fifo, subscription.receive_batch_size), (Some(true), Some(32)));
        let backoff = told.backoff_policy.unwrap();
        assert_eq!(backoff.max_attempts, 5);
        let Some(Strategy::CustomizedBackoff(pauses)) = backoff.strategy else { panic!("a list") };
        assert_eq!(pauses.next.len(), 18);
    }
}
