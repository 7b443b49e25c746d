//! Per-second rate quotas of users, topics and groups. `now` is the time since any fixed moment.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::need::Kind;
use crate::person;
use crate::policy::Pattern;
use crate::spelling::{Reach, Spellings};

/// Whose quota it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Of {
    /// What they send.
    User,
    /// What is sent to it.
    Topic,
    /// What it is given.
    Group,
}

/// Limits of each second, and of connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Limits {
    messages: Option<u64>,
    bytes: Option<u64>,
    connections: Option<u64>,
}

/// `Topic:orders* messages=1000; User:* bytes=1048576 connections=100`: each name that fits has a quota of its own.
#[derive(Debug, Default)]
pub struct Quotas {
    rules: Vec<Rule>,
    used: Mutex<HashMap<(Of, Box<str>), Used>>,
}

#[derive(Debug)]
struct Rule {
    of: Of,
    /// A name, or a prefix that ends with `*`.
    written: String,
    spellings: Spellings,
    limits: Limits,
}

/// Until when what was taken is paid off.
#[derive(Debug, Clone, Copy)]
struct Used {
    messages: Duration,
    bytes: Duration,
}

/// Somebody has to wait.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the quota of {of:?}:{name} is used up; try again in {} ms", wait.as_millis())]
pub struct Spent {
    of: Of,
    name: String,
    pub wait: Duration,
}

/// Quotas that cannot be meant so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid quota `{0}`; expected User:NAME, Topic:NAME or Group:NAME, followed by messages=N, bytes=N or \
     connections=N. A name that ends in * matches a prefix"
)]
pub struct WrongQuota(String);

/// What may be taken at once, in the time in which it is paid off.
const BURST: Duration = Duration::from_millis(200);
/// Names whose use is remembered. Whoever has been idle is forgotten first.
const NAMES_MAX: usize = 100_000;

impl Quotas {
    pub fn read(text: &str) -> Result<Self, WrongQuota> {
        let rules = text.split(';').map(str::trim).filter(|rule| !rule.is_empty()).map(|rule| {
            let wrong = || WrongQuota(rule.chars().take(200).collect());
            let mut words = rule.split_whitespace();
            let (kind, name) = words.next().and_then(|it| it.split_once(':')).ok_or_else(wrong)?;
            let of = match kind.to_ascii_lowercase().as_str() {
                "user" => Of::User,
                "topic" => Of::Topic,
                "group" => Of::Group,
                _ => return Err(wrong()),
            };
            let mut limits = Limits::default();
            for word in words {
                let (what, number) = word.split_once('=').ok_or_else(wrong)?;
                let number = number.parse().ok().filter(|number| *number > 0).ok_or_else(wrong)?;
                let slot = match what {
                    "messages" => &mut limits.messages,
                    "bytes" => &mut limits.bytes,
                    "connections" if of == Of::User => &mut limits.connections,
                    _ => return Err(wrong()),
                };
                *slot = Some(number);
            }
            if name.is_empty() || limits == Limits::default() {
                return Err(wrong());
            }

            let spellings = match of {
                Of::User => Spellings::literal(name),
                Of::Topic => Spellings::new(Kind::Topic, name, Reach::Certain),
                Of::Group => Spellings::new(Kind::Group, name, Reach::Certain),
            };
            Ok(Rule { of, written: name.to_owned(), spellings, limits })
        });
        Ok(Self { rules: rules.collect::<Result<_, _>>()?, used: Mutex::default() })
    }

    /// Whether nobody has one, so that nothing need be counted.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// What the most exact rule says.
    fn limits(&self, of: Of, name: &str) -> Option<Limits> {
        let address = (of == Of::User && person::is_address(name)).then(|| person::lowercase(name));
        let fitting =
            self.rules.iter().filter(|rule| rule.of == of).filter(|rule| match &address {
                Some(address) => pattern(&person::lowercase(&rule.written)).matches(address),
                None => rule.spellings.matches(name),
            });
        fitting.min_by_key(|rule| pattern(&rule.written)).map(|rule| rule.limits)
    }

    /// Connections a user may have.
    pub fn connections(&self, user: &str) -> Option<u64> {
        self.limits(Of::User, user)?.connections
    }

    /// Whether this one may take more now.
    pub fn check(&self, of: Of, name: &str, now: Duration) -> Result<(), Spent> {
        if self.limits(of, name).is_none() {
            return Ok(());
        }
        let used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let free = used.get(&(of, name.into())).map(|used| used.messages.max(used.bytes));
        let wait = free.map_or(Duration::ZERO, |free| free.saturating_sub(now));
        match wait.checked_sub(BURST) {
            Some(wait) if !wait.is_zero() => Err(Spent { of, name: name.to_owned(), wait }),
            _ => Ok(()),
        }
    }

    /// Counts what was taken. It may be more than there was left; then there is nothing more for a while.
    pub fn take(&self, of: Of, name: &str, messages: u64, bytes: u64, now: Duration) {
        let Some(limits) = self.limits(of, name) else { return };
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        if used.len() >= NAMES_MAX {
            used.retain(|_, used| used.messages.max(used.bytes) > now);
        }
        let used = used.entry((of, name.into())).or_insert(Used { messages: now, bytes: now });
        let paid = |free: &mut Duration, count: u64, limit: Option<u64>| {
            let Some(limit) = limit else { return };
            let time = Duration::from_secs_f64(count as f64 / limit as f64);
            *free = (*free).max(now) + time.min(WAIT_MAX);
        };
        paid(&mut used.messages, messages, limits.messages);
        paid(&mut used.bytes, bytes, limits.bytes);
    }
}

fn pattern(text: &str) -> Pattern<'_> {
    match text.strip_suffix('*') {
        Some("") => Pattern::Any,
        Some(prefix) => Pattern::Prefix(Reverse(prefix.len()), prefix),
        None => Pattern::Exact(text),
    }
}

/// What one step may cost, however large it was.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_the_quota_has_to_wait_and_comes_in_time() {
        let quotas =
            Quotas::read("Topic:orders* messages=100 bytes=10000; Topic:orders-vip messages=1000");
        let quotas = quotas.unwrap();
        let begin = Duration::ZERO;
        for (name, size, rate) in
            [("orders-1", 1, 100), ("orders-2", 1000, 10), ("orders-vip", 1, 1000)]
        {
            let mut taken = 0;
            for ms in 0..10_000 {
                let now = begin + Duration::from_millis(ms);
                // It tries again and again, five times as often as it may.
                for _ in 0..rate * 5 / 1000 + 1 {
                    if quotas.check(Of::Topic, name, now).is_ok() {
                        quotas.take(Of::Topic, name, 1, size, now);
                        taken += 1;
                    }
                }
            }
            let expected = rate * 10;
            assert!((expected..=expected + rate / 2 + 1).contains(&taken), "{name}: {taken}");
        }
        assert_eq!(quotas.check(Of::Topic, "other", begin), Ok(()));
        assert_eq!(quotas.check(Of::Group, "orders-1", begin), Ok(()));
        let spent = quotas.check(Of::Topic, "orders-1", begin).unwrap_err().to_string();
        assert!(
            spent.starts_with("the quota of Topic:orders-1 is used up; try again in "),
            "{spent}"
        );
    }

    #[test]
    fn the_quota_of_an_address_applies_in_any_letter_case() {
        let rules = "User:sso:ann@Example.com connections=1; User:sso:Bo* connections=2";
        let quotas = Quotas::read(rules).unwrap();
        let names = ["sso:Ann@example.com", "sso:bob@example.com", "sso:Bob", "sso:bob"];
        assert_eq!(names.map(|name| quotas.connections(name)), [Some(1), Some(2), Some(2), None]);
    }

    #[test]
    fn a_quota_applies_to_the_stored_names_of_a_kafka_name() {
        let rules = "Topic:shop.* messages=1; Topic:shop.orders messages=2; Group:app:v1 messages=3; \
                     User:a.b messages=4";
        let quotas = Quotas::read(rules).unwrap();

        for (of, name, expected) in [
            (Of::Topic, "shop%carts", Some(1)),
            (Of::Topic, "shop%orders", Some(2)),
            (Of::Topic, "shop|orders", Some(2)),
            (Of::Topic, "shopping", None),
            (Of::Group, &protocol::kafka::stored_group("app:v1"), Some(3)),
            (Of::User, "a.b", Some(4)),
            (Of::User, "a%b", None),
        ] {
            assert_eq!(
                quotas.limits(of, name).and_then(|limits| limits.messages),
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn what_is_no_quota_is_named() {
        assert!(Quotas::read("").unwrap().is_empty());
        let users = Quotas::read("User:* connections=3; User:ann connections=30").unwrap();
        assert_eq!(["ann", "bob"].map(|name| users.connections(name)), [Some(30), Some(3)]);
        for text in ["x", "User:a", "User:a messages", "User:a messages=0", "Topic:a connections=1"]
        {
            assert_eq!(Quotas::read(text).unwrap_err(), WrongQuota(text.to_owned()));
        }
    }
}
