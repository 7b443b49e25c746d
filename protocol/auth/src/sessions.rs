//! The sessions that have ended before their expiry.
//!
//! A session is a cookie, a temporary key pair, a stream, a connection or a waiting request. No server stores one: the
//! name of its user and the time of its start identify it. The table only grows until its entries expire, so copies
//! can be merged in any order, and enabling a user again revives no session.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::person::normalized;
use crate::principal::Principal;
use crate::temporary::{LIFETIME_MS_MAX, PERSON_PREFIX};

/// An entry outlasts its sessions by an hour, because clocks differ.
const KEPT_MS: i64 = LIFETIME_MS_MAX + 3_600_000;
/// Limit (Sign-in): Sign-outs of one user in a day. Each further one also ends the user's oldest sessions.
const SIGN_OUTS_MAX: usize = 50;
/// Limit (Sign-in): Users with ended sessions in a day. Each further one ends the oldest sessions of all users.
const NAMES_MAX: usize = 10_000;

/// An authenticated user whose stream, connection or request lasts, and is checked again meanwhile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub(crate) principal: Principal,
    pub(crate) begun_ms: i64,
}

impl Session {
    pub fn name(&self) -> &str {
        self.principal.name()
    }
}

/// The table of ended sessions, or a part of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EndedSessions {
    /// The sessions of all users that began up to this time have ended.
    until_ms: i64,
    /// By normalized name.
    names: BTreeMap<String, EndedOfName>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct EndedOfName {
    /// The sessions that began up to this time have ended.
    until_ms: i64,
    /// The start times of later sessions that were signed out.
    signed_out: BTreeSet<i64>,
}

/// The body of `GetEndedSessions`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionsQuery {
    /// A user, or `sso:` for all persons. Without it, the reply has the whole table.
    pub name: Option<String>,
    /// The [`EndedSessions::digest`] of the caller's table. The reply is empty if the broker has the same.
    pub digest: Option<String>,
}

impl EndedSessions {
    /// Ends all sessions that these users or persons have begun up to `until_ms`.
    pub fn all_of<'n>(names: impl IntoIterator<Item = &'n str>, until_ms: i64) -> Self {
        let ended = || EndedOfName { until_ms, signed_out: BTreeSet::new() };
        let names = names.into_iter().map(|name| (normalized(name).into_owned(), ended()));
        Self { until_ms: 0, names: names.collect() }
    }

    /// Ends one session.
    pub fn one(name: &str, begun_ms: i64) -> Self {
        let ended = EndedOfName { until_ms: 0, signed_out: [begun_ms].into() };
        Self { until_ms: 0, names: [(normalized(name).into_owned(), ended)].into() }
    }

    pub fn is_empty(&self) -> bool {
        self.until_ms == 0 && self.names.is_empty()
    }

    pub fn contains(&self, name: &str, begun_ms: i64) -> bool {
        let own = self.names.get(&*normalized(name));
        (self.until_ms > 0 && begun_ms <= self.until_ms)
            || own.is_some_and(|own| own.contains(begun_ms))
    }

    /// The start time for a new session. It is later than `now_ms` if the clock that ended the last ones was ahead.
    pub fn next_start(&self, name: &str, now_ms: i64) -> i64 {
        let own_ms = self.names.get(&*normalized(name)).map_or(0, |own| own.until_ms);
        let mut start_ms = now_ms.max(own_ms.max(self.until_ms).saturating_add(1));
        while start_ms < i64::MAX && self.contains(name, start_ms) {
            start_ms += 1;
        }
        start_ms
    }

    /// The entries for one user, or for all persons if `name` is `sso:`.
    pub fn of(&self, name: &str) -> Self {
        let following = self.names.range(name.to_owned()..);
        let wanted = following.take_while(|(known, _)| {
            *known == name || (name == PERSON_PREFIX && known.starts_with(name))
        });
        let names = wanted.map(|(known, ended)| (known.clone(), ended.clone()));
        Self { until_ms: self.until_ms, names: names.collect() }
    }

    /// The entries of `other` that end a session which this table does not end.
    pub fn news_in(&self, mut other: Self, now_ms: i64) -> Self {
        other.forget_expired(now_ms);
        if other.until_ms <= self.until_ms {
            other.until_ms = 0;
        }
        other.names.retain(|name, theirs| {
            let own_ms = self.names.get(name).map_or(0, |own| own.until_ms);
            theirs.signed_out.retain(|begun_ms| !self.contains(name, *begun_ms));
            theirs.until_ms > own_ms.max(self.until_ms) || !theirs.signed_out.is_empty()
        });
        other
    }

    /// Adds the entries of `other`. At a limit, an entry is replaced by one that ends more sessions.
    pub fn merge(&mut self, other: &Self, now_ms: i64) {
        self.until_ms = self.until_ms.max(other.until_ms);
        for (name, theirs) in &other.names {
            self.names.entry(name.clone()).or_default().merge(theirs);
        }
        self.forget_expired(now_ms);

        if self.names.len() > NAMES_MAX {
            let mut times = Vec::from_iter(self.names.values().map(EndedOfName::last_ms));
            times.sort_unstable();
            self.until_ms = self.until_ms.max(times[times.len() - NAMES_MAX - 1]);
        }
        let until_ms = self.until_ms;
        self.names.retain(|_, ended| ended.last_ms() > until_ms);
    }

    /// Removes the entries whose sessions have expired anyway.
    pub fn forget_expired(&mut self, now_ms: i64) {
        let expired_ms = now_ms.saturating_sub(KEPT_MS).max(0);
        let current = |time_ms| if time_ms > expired_ms { time_ms } else { 0 };
        self.until_ms = current(self.until_ms);
        self.names.retain(|_, ended| {
            ended.until_ms = current(ended.until_ms);
            ended.signed_out.retain(|begun_ms| *begun_ms > expired_ms);
            ended.last_ms() > 0
        });
    }

    /// A hash by which two brokers see that their tables are equal.
    pub fn digest(&self) -> String {
        let text = protocol::json::write(self, protocol::json::Dialect::Standard);
        const_hex::encode(ring::digest::digest(&ring::digest::SHA256, &text))
    }
}

impl EndedOfName {
    fn contains(&self, begun_ms: i64) -> bool {
        begun_ms <= self.until_ms || self.signed_out.contains(&begun_ms)
    }

    fn last_ms(&self) -> i64 {
        self.signed_out.last().map_or(self.until_ms, |last_ms| self.until_ms.max(*last_ms))
    }

    fn merge(&mut self, other: &Self) {
        self.signed_out.extend(&other.signed_out);
        let oldest_ms = self.signed_out.iter().nth_back(SIGN_OUTS_MAX).copied().unwrap_or(0);
        let until_ms = self.until_ms.max(other.until_ms).max(oldest_ms);
        self.until_ms = until_ms;
        self.signed_out.retain(|begun_ms| *begun_ms > until_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(parts: &[EndedSessions]) -> EndedSessions {
        let mut table = EndedSessions::default();
        parts.iter().for_each(|part| table.merge(part, 1000));
        table
    }

    #[test]
    fn copies_converge_in_any_order_and_then_have_no_news() {
        let mut parts = [
            EndedSessions::one("ann", 5),
            EndedSessions::all_of(["ann", "sso:Bob@example.com"], 10),
            EndedSessions::one("ann", 20),
        ];
        let table = merged(&parts);
        parts.reverse();
        assert_eq!(table.digest(), merged(&parts).digest());
        assert!(parts.iter().all(|part| table.news_in(part.clone(), 1000).is_empty()));

        let ended = [10, 11, 20, 21].map(|begun_ms| table.contains("ann", begun_ms));
        assert_eq!(ended, [true, false, true, false]);
        assert!(table.of(PERSON_PREFIX).contains("sso:bob@EXAMPLE.com", 10));
        assert!(table.of("ann").contains("ann", 20) && table.of("an").is_empty());
    }

    #[test]
    fn a_new_session_is_valid_even_if_its_clock_is_behind() {
        let table = merged(&[EndedSessions::all_of(["ann"], 10), EndedSessions::one("ann", 11)]);
        assert_eq!([3, 50].map(|now_ms| table.next_start("ann", now_ms)), [12, 50]);
    }

    #[test]
    fn a_limit_revives_no_session() {
        let sign_outs = Vec::from_iter((1..=60).map(|at| EndedSessions::one("ann", 2 * at)));
        let table = merged(&sign_outs);
        assert_eq!(table.names["ann"].signed_out.len(), SIGN_OUTS_MAX);
        assert!((1..=60).all(|at| table.contains("ann", 2 * at)) && !table.contains("ann", 119));

        let names = Vec::from_iter((0..NAMES_MAX).map(|number| number.to_string()));
        let many = EndedSessions::all_of(names.iter().map(String::as_str), 9);
        let table = merged(&[EndedSessions::one("ann", 5), many]);
        assert_eq!(table.names.len(), NAMES_MAX);
        assert!(table.contains("ann", 5) && !table.contains("ann", 6));
    }

    #[test]
    fn an_entry_is_kept_for_as_long_as_its_sessions_can_last() {
        let mut table = merged(&[EndedSessions::one("ann", 5)]);
        table.forget_expired(5 + LIFETIME_MS_MAX);
        assert!(table.contains("ann", 5));
        table.forget_expired(5 + KEPT_MS);
        assert!(table.is_empty());
    }
}
