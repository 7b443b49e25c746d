//! Receipt handles: RocketMQ's string of eight fields, which clients build from a response and send
//! back.
//!
//! Two fields make a handle valid. The pop time identifies one delivery of the message. The revive
//! queue carries a number that was drawn when the group first popped the topic, and again if the
//! topic was recreated. In a broadcasting group, each instance has its own number.

use broker_state::pops::Kind;
use protocol::fields::Fields;
use protocol::header::pop::CLIENT_TIME_FIELD;
use protocol::name::RETRY_PREFIX;
use protocol::reply::{Refusal, ReplyCode};
use remoting::peer_clock::DIFFERENCE_MAX_MS;

/// A receipt handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handle {
    pub popped_ms: i64,
    pub revive_queue: i32,
    /// The message came from the retries of the group.
    pub retry: bool,
    pub queue_id: i32,
    /// The queue offset of the message. Old clients omit it.
    pub offset: Option<i64>,
}

impl Handle {
    /// Reads `start popTime invisibleTime reviveQueue retryFlag broker queueId [offset [more]]`.
    pub fn read(text: &str) -> Result<Self, Refusal> {
        let malformed = || {
            let remark = format!("the receipt handle [{text}] is malformed");
            Refusal::new(ReplyCode::InvalidParameter, remark)
        };

        let mut words = text.split(' ');
        let mut word = || words.next().ok_or_else(malformed);
        let _start = word()?;
        let popped_ms = word()?.parse().map_err(|_| malformed())?;
        let _invisible_ms = word()?;
        let revive_queue = word()?.parse().map_err(|_| malformed())?;
        let retry = is_retry(word()?);
        let _broker = word()?;
        let queue_id = word()?.parse().map_err(|_| malformed())?;
        let offset = words.next().map(str::parse).transpose().map_err(|_| malformed())?;
        Ok(Self { popped_ms, revive_queue, retry, queue_id, offset })
    }
}

/// How far the clock of the client that sent a pop is ahead; 0 if it is behind or differs only
/// slightly.
///
/// The Java client drops a message when its own clock passes the pop time plus the invisible time
/// of the response. A response therefore adds this value to the invisible time, which the broker
/// never reads from a handle.
pub fn client_ahead_ms(pop: &Fields<'_>, now_ms: i64) -> i64 {
    let sent = pop.get(CLIENT_TIME_FIELD).or_else(|| pop.get("bornTime"));
    let sent_ms: i64 = sent.and_then(|text| text.parse().ok()).unwrap_or(0);
    Some(sent_ms.saturating_sub(now_ms))
        .filter(|ahead_ms| *ahead_ms > DIFFERENCE_MAX_MS)
        .unwrap_or(0)
}

/// Whether this word marks a message of the group's retries.
pub fn is_retry(flag: &str) -> bool {
    flag == "1" || flag == "2"
}

/// The retry flag of a message that was popped from `topic`, or from the group's retries if `retry`
/// is set. The Java client derives the same flag from the topic in the record, so it also flags a
/// retry topic that is popped by name.
pub fn retry_flag(retry: bool, topic: &str) -> &'static str {
    match topic.strip_prefix(RETRY_PREFIX) {
        Some(rest) if rest.contains('+') => "2",
        None if !retry => "0",
        _ => "1",
    }
}

/// The kind of queue that holds a message, from the retry flag of its handle and the topic that was
/// popped.
pub fn queue_kind(retry: bool, topic: &str) -> Kind {
    if retry && !topic.starts_with(RETRY_PREFIX) { Kind::Retry } else { Kind::Topic }
}

/// The popped topic. For a retry, clients name `%RETRY%GROUP_TOPIC` or `%RETRY%GROUP+TOPIC`, which
/// this broker does not have.
pub fn real_topic<'t>(topic: &'t str, group: &str) -> &'t str {
    let Some(rest) = topic.strip_prefix(RETRY_PREFIX) else { return topic };
    let rest = rest.strip_prefix(group).and_then(|rest| rest.strip_prefix(['_', '+']));
    rest.unwrap_or(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_is_read_as_clients_and_proxies_send_it() {
        let handle = Handle {
            popped_ms: 1700000000000,
            revive_queue: 999,
            retry: true,
            queue_id: 3,
            offset: Some(12),
        };
        for text in
            ["10 1700000000000 30000 999 1 b-a 3 12", "10 1700000000000 30000 999 2 b-a 3 12 4711"]
        {
            assert_eq!(Handle::read(text).unwrap(), handle);
        }
        let old = Handle::read("10 1700000000000 30000 0 0 b-a 3").unwrap();
        assert_eq!(old.offset, None);
        for bad in ["", "1", "a b c d e f g h", "1 2 3 4 5 6", "1 2 3 4 0 b 99999999999 1"] {
            assert_eq!(Handle::read(bad).unwrap_err().code, ReplyCode::InvalidParameter, "{bad}");
        }
    }

    #[test]
    fn the_topic_of_a_retry_is_the_one_it_was_sent_to() {
        for (named, real) in
            [("t", "t"), ("%RETRY%g_t", "t"), ("%RETRY%g+t_u", "t_u"), ("%RETRY%g", "%RETRY%g")]
        {
            assert_eq!(real_topic(named, "g"), real);
        }
    }
}
