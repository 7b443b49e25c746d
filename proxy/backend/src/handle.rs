//! The receipt handle, with which a consumer acknowledges a message. It contains the message's
//! broker, location and invisible time.
//!
//! A receipt handle consists of fields separated by spaces. The first eight are the broker's *extra
//! info*. The ninth is the message's position in the commit log. The tenth, if present, is the name
//! of its lite topic.

use std::fmt::Write;

use protocol::name::RETRY_PREFIX;

/// A parsed receipt handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Handle<'a> {
    /// The first eight fields of the receipt handle, in the form that brokers expect.
    pub extra_info: &'a str,
    /// The first offset of the messages that were popped together with this one.
    pub start_offset: i64,
    pub pop_time_ms: i64,
    pub invisible_ms: i64,
    pub revive_queue_id: i32,
    pub retry: Retry,
    pub broker: &'a str,
    pub queue_id: i32,
    /// The message's offset in its queue.
    pub offset: i64,
    /// The message's position in its broker's commit log, if the handle contains it.
    pub position: Option<i64>,
    pub lite_topic: Option<&'a str>,
}

/// The kind of topic that a message was popped from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The original topic.
    No,
    /// The retry topic `%RETRY%group_topic`. FerroMQ brokers use `%RETRY%group` instead, which
    /// holds the retries of all topics.
    First,
    /// The retry topic `%RETRY%group+topic`.
    Second,
}

impl Retry {
    /// Classifies a record whose topic is `stored` and that a pop from the topic `asked` returned.
    pub fn of(stored: &str, asked: &str) -> Self {
        match stored.strip_prefix(RETRY_PREFIX) {
            Some(_) if stored == asked => Self::No,
            // Group and topic names cannot contain `+`.
            Some(rest) if rest.contains('+') => Self::Second,
            Some(_) => Self::First,
            None => Self::No,
        }
    }

    /// The value of the retry field in a handle.
    pub fn flag(self) -> &'static str {
        match self {
            Self::No => "0",
            Self::First => "1",
            Self::Second => "2",
        }
    }
}

/// The error for text that is not a valid handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the receipt handle is malformed")]
pub struct MalformedHandle;

/// The fields from which the proxy builds a handle if the broker did not put one into the message.
#[derive(Debug, Clone, Copy)]
pub struct HandleFields<'a> {
    pub start_offset: i64,
    pub pop_time_ms: i64,
    pub invisible_ms: i64,
    pub revive_queue_id: i32,
    pub retry: Retry,
    pub broker: &'a str,
    pub queue_id: i32,
    pub offset: i64,
}

impl<'a> Handle<'a> {
    /// Parses the eight required fields and the two optional ones.
    pub fn parse(text: &'a str) -> Result<Self, MalformedHandle> {
        // For such short fields, splitting the bytes is faster than `str::split`. Each word comes
        // with the position of its end.
        let mut start = 0;
        let mut words = text.as_bytes().split(|byte| *byte == b' ').map(|word| {
            let range = start..start + word.len();
            start = range.end + 1;
            (range.end, &text[range])
        });

        let mut word = || words.next().map(|(_, word)| word).ok_or(MalformedHandle);
        let start_offset = number(word()?)?;
        let pop_time_ms = number(word()?)?;
        let invisible_ms = number(word()?)?;
        let revive_queue_id = number(word()?)?;
        let retry = match word()? {
            "0" => Retry::No,
            "1" => Retry::First,
            "2" => Retry::Second,
            _ => return Err(MalformedHandle),
        };
        let broker = word()?;
        if broker.is_empty() {
            return Err(MalformedHandle);
        }
        let queue_id = number(word()?)?;

        let (end, offset) = words.next().ok_or(MalformedHandle)?;
        let extra_info = &text[..end];
        let offset = number(offset)?;
        let position = words.next().map(|(_, word)| number(word)).transpose()?;
        let lite_topic = words.next().map(|(_, name)| name).filter(|name| !name.is_empty());

        Ok(Self {
            extra_info,
            start_offset,
            revive_queue_id,
            pop_time_ms,
            invisible_ms,
            retry,
            broker,
            queue_id,
            offset,
            position,
            lite_topic,
        })
    }

    /// Adds the lite topic from the client's request. Receipt handles from other proxy
    /// implementations do not contain it.
    pub fn of_lite_topic(self, named: Option<&'a str>) -> Self {
        let named = named.filter(|name| !name.is_empty());
        let named = named.filter(|_| self.is_ordered());
        Self { lite_topic: self.lite_topic.or(named), ..self }
    }

    /// Whether the pop was ordered, as all pops from lite topics are.
    pub fn is_ordered(&self) -> bool {
        protocol::header::pop::is_ordered(self.revive_queue_id)
    }

    /// The time at which the message becomes visible to other consumers again, by the broker's
    /// clock.
    pub fn visible_at_ms(&self) -> i64 {
        self.pop_time_ms.saturating_add(self.invisible_ms)
    }

    /// The topic that the handle's queue and offset refer to: the original topic or a retry topic.
    pub fn real_topic<'t>(&self, topic: &'t str, group: &str) -> std::borrow::Cow<'t, str> {
        match self.retry {
            Retry::No => topic.into(),
            Retry::First => format!("{RETRY_PREFIX}{group}_{topic}").into(),
            Retry::Second => format!("{RETRY_PREFIX}{group}+{topic}").into(),
        }
    }

    /// Returns the new handle after the message's invisible time was changed.
    pub fn renewed(&self, pop_time_ms: i64, invisible_ms: i64, revive_queue_id: i32) -> String {
        let retry = self.retry.flag();
        let Self { broker, queue_id, offset, .. } = self;

        // The message now has its own invisible time, so the start offset is its own offset.
        let mut text = format!(
            "{offset} {pop_time_ms} {invisible_ms} {revive_queue_id} {retry} {broker} \
             {queue_id} {offset}"
        );

        if let Some(position) = self.position {
            write!(text, " {position}").expect("writing to a string does not fail");
            if let Some(lite_topic) = self.lite_topic {
                write!(text, " {lite_topic}").expect("writing to a string does not fail");
            }
        }
        text
    }
}

impl HandleFields<'_> {
    /// Formats the handle of the message at `position` in the commit log.
    pub fn handle(&self, position: i64) -> String {
        let mut text = String::with_capacity(96);
        let mut digits = itoa::Buffer::new();
        for number in
            [self.start_offset, self.pop_time_ms, self.invisible_ms, self.revive_queue_id.into()]
        {
            text.extend([digits.format(number), " "]);
        }
        text.extend([self.retry.flag(), " ", self.broker]);
        for number in [self.queue_id.into(), self.offset, position] {
            text.extend([" ", digits.format(number)]);
        }
        text
    }
}

fn number<N: std::str::FromStr>(word: &str) -> Result<N, MalformedHandle> {
    word.parse().map_err(|_| MalformedHandle)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "7 1700000000000 60000 3 0 broker-a 2 9 4711";

    #[test]
    fn a_handle_is_read_with_and_without_its_ninth_word() {
        let handle = Handle::parse(TEXT).unwrap();
        assert_eq!(handle.extra_info, "7 1700000000000 60000 3 0 broker-a 2 9");
        assert_eq!((handle.broker, handle.queue_id, handle.offset), ("broker-a", 2, 9));
        assert_eq!((handle.position, handle.visible_at_ms()), (Some(4711), 1_700_000_060_000));
        let handle = Handle::parse(handle.extra_info).unwrap();
        assert_eq!((handle.position, handle.retry), (None, Retry::No));
    }

    #[test]
    fn malformed_handles_are_rejected() {
        for bad in [
            "",
            " ",
            "7 1 6 3 0 b 2",
            "7 1 6 3 5 b 2 9",
            "7 1 6 3 0  2 9",
            "x 1 6 3 0 b 2 9",
            "7 1 6 3 0 b 2 9 x",
        ] {
            assert_eq!(Handle::parse(bad), Err(MalformedHandle), "{bad:?}");
        }
    }

    #[test]
    fn the_handle_of_a_lite_topic_names_it_for_as_long_as_it_is_renewed() {
        let text = "0 1 2 999 0 b 0 9 4711 chat-1";
        let handle = Handle::parse(text).unwrap();
        assert_eq!((handle.extra_info, handle.lite_topic), ("0 1 2 999 0 b 0 9", Some("chat-1")));
        assert_eq!(handle.renewed(5, 6, 999), "9 5 6 999 0 b 0 9 4711 chat-1");
        let plain = Handle::parse("0 1 2 999 0 b 0 9 4711").unwrap();
        assert_eq!(plain.lite_topic, None);
        assert_eq!(plain.of_lite_topic(Some("chat-2")).lite_topic, Some("chat-2"));
        // Some clients send the lite topic property of any message, even if they received it by an
        // ordinary pop.
        assert_eq!(Handle::parse(TEXT).unwrap().of_lite_topic(Some("chat-2")).lite_topic, None);
    }

    #[test]
    fn a_renewed_handle_stands_for_its_message_alone() {
        let renewed = Handle::parse(TEXT).unwrap().renewed(5, 6, 7);
        assert_eq!(renewed, "9 5 6 7 0 broker-a 2 9 4711");
    }

    #[test]
    fn a_retried_message_is_acknowledged_in_its_retry_topic() {
        for (flag, topic) in [("0", "t"), ("1", "%RETRY%g_t"), ("2", "%RETRY%g+t")] {
            let text = format!("7 1 6 3 {flag} b 2 9");
            assert_eq!(Handle::parse(&text).unwrap().real_topic("t", "g"), topic);
        }
    }

    #[test]
    fn the_topic_of_a_record_says_whether_it_is_a_retry() {
        for (stored, asked, retry) in [
            ("t", "t", Retry::No),
            ("%RETRY%g", "t", Retry::First),
            ("%RETRY%g_t", "t", Retry::First),
            ("%RETRY%g+t", "t", Retry::Second),
            ("%RETRY%g", "%RETRY%g", Retry::No),
        ] {
            assert_eq!(Retry::of(stored, asked), retry, "{stored}");
        }
    }

    #[test]
    fn a_taken_message_gets_a_handle_that_reads_back() {
        let taken = HandleFields {
            start_offset: 1,
            pop_time_ms: 2,
            invisible_ms: 3,
            revive_queue_id: 4,
            retry: Retry::First,
            broker: "b",
            queue_id: 5,
            offset: 6,
        };
        let text = taken.handle(7);
        assert_eq!(text, "1 2 3 4 1 b 5 6 7");
        assert_eq!(Handle::parse(&text).unwrap().position, Some(7));
    }
}
