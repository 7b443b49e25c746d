//! Lite topics: a group's settings for them, and the rate limit on subscription changes by clients.

use std::time::{Duration, Instant};

use protocol::body::SubscriptionGroupConfig;
use protocol::grpc::{ClientType, Code};

use crate::grpc::status::Failure;

/// The attribute of a group that names the topic whose lite topics it reads.
const BOUND_TO: &str = "lite.bind.topic";
const QUOTA: &str = "lite.sub.client.quota";
/// Lite topics that a client may want if its group says nothing of it.
const QUOTA_DEFAULT: i32 = 2000;

/// The topic whose lite topics a group reads, if it reads any.
pub fn bound_to(rules: &SubscriptionGroupConfig) -> Option<&str> {
    rules.attributes.get(BOUND_TO).map(String::as_str).filter(|topic| !topic.is_empty())
}

/// How many lite topics a client of the group may want. Below zero there is no limit.
pub fn quota(rules: &SubscriptionGroupConfig) -> i32 {
    let said = rules.attributes.get(QUOTA).and_then(|quota| quota.parse::<i64>().ok());
    match said {
        None => QUOTA_DEFAULT,
        Some(..0) => i32::MAX,
        Some(quota) => i32::try_from(quota).unwrap_or(i32::MAX),
    }
}

/// Whether a consumer of this kind is given lite topics of the group; refused if one of them is for these and the
/// other is not. One that has not said what it is takes what its group is for.
pub fn reads(
    kind: ClientType,
    group: &str,
    rules: &SubscriptionGroupConfig,
) -> Result<bool, Failure> {
    let illegal = |message| Err(Failure::new(Code::IllegalConsumerGroup, message));
    match (kind, bound_to(rules)) {
        (ClientType::LitePushConsumer | ClientType::LiteSimpleConsumer, None) => illegal(format!(
            "the group `{group}` cannot consume lite topics; set its attribute {BOUND_TO} to their parent topic"
        )),
        (ClientType::PushConsumer | ClientType::SimpleConsumer, Some(topic)) => illegal(format!(
            "the group `{group}` is bound to the lite topics of `{topic}`; use a lite consumer"
        )),
        (_, bound) => Ok(bound.is_some()),
    }
}

/// Refuses another topic than the one a group is bound to.
pub fn check_topic(
    topic: &str,
    group: &str,
    rules: &SubscriptionGroupConfig,
) -> Result<(), Failure> {
    let message = match bound_to(rules) {
        Some(bound) if bound == topic => return Ok(()),
        Some(bound) => {
            format!("the group `{group}` is bound to the lite topics of `{bound}`, not `{topic}`")
        }
        None => {
            format!(
                "the group `{group}` is not bound to `{topic}`: the group's attribute {BOUND_TO} is not set"
            )
        }
    };
    Err(Failure::new(Code::IllegalTopic, message))
}

/// Counts what may be done so many times a second.
#[derive(Debug, Default)]
pub struct RateLimit {
    second: Option<Instant>,
    done: u32,
}

impl RateLimit {
    /// Whether it may be done once more now.
    pub fn admits(&mut self, per_second: u32, now: Instant) -> bool {
        if self.second.is_none_or(|begun| now.duration_since(begun) >= Duration::from_secs(1)) {
            *self = Self { second: Some(now), done: 0 };
        }
        self.done += 1;
        self.done <= per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(attributes: &[(&str, &str)]) -> SubscriptionGroupConfig {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let attributes = attributes.iter().map(owned).collect();
        SubscriptionGroupConfig { attributes, ..SubscriptionGroupConfig::default() }
    }

    #[test]
    fn consumers_and_groups_have_to_be_for_the_same() {
        use ClientType::*;
        let plain = rules(&[]);
        let lite = rules(&[(BOUND_TO, "chats")]);
        for (kind, in_plain, in_lite) in [
            (PushConsumer, Some(false), None),
            (SimpleConsumer, Some(false), None),
            (LitePushConsumer, None, Some(true)),
            (LiteSimpleConsumer, None, Some(true)),
            (Unspecified, Some(false), Some(true)),
        ] {
            assert_eq!(reads(kind, "g", &plain).ok(), in_plain, "{kind:?}");
            assert_eq!(reads(kind, "g", &lite).ok(), in_lite, "{kind:?}");
        }
        assert_eq!(check_topic("chats", "g", &lite), Ok(()));
        assert_eq!(check_topic("t", "g", &lite).unwrap_err().code, Code::IllegalTopic);
        assert_eq!(check_topic("t", "g", &plain).unwrap_err().code, Code::IllegalTopic);
    }

    #[test]
    fn a_quota_is_what_the_group_says() {
        for (said, expected) in
            [(None, 2000), (Some("5"), 5), (Some("-1"), i32::MAX), (Some("9999999999"), i32::MAX)]
        {
            let rules = rules(&said.map(|said| (QUOTA, said)).into_iter().collect::<Vec<_>>());
            assert_eq!(quota(&rules), expected, "{said:?}");
        }
    }

    #[test]
    fn a_second_has_room_for_so_many() {
        let mut pace = RateLimit::default();
        let now = remoting::clock::instant();
        assert_eq!([(); 3].map(|()| pace.admits(2, now)), [true, true, false]);
        assert!(pace.admits(2, now + Duration::from_secs(1)));
    }
}
