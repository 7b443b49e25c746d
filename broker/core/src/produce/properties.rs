//! The properties that producers send, and those that only brokers set.

use protocol::properties;

use crate::discovery::tally::Labels;

/// The properties of a sent message that affect how the broker stores it.
#[derive(Debug, Default)]
pub(super) struct SendProperties<'a> {
    /// All properties, in their stored form.
    pub all: &'a [u8],
    pub unique_key: Option<&'a [u8]>,
    pub delay_level: i32,
    pub transaction: bool,
    pub timer: Timer<'a>,
    pub priority: Option<i32>,
    pub keys: &'a [u8],
    /// The offset that the last message with this key must have.
    pub expected: Option<&'a [u8]>,
    /// The message is ordered within its message group.
    pub in_order: bool,
    pub no_wait: bool,
    /// Light queues that also receive the message.
    pub light_queues: Option<&'a [u8]>,
    pub lite_topic: Option<&'a [u8]>,
    /// The message's own born time, which the header of a batch or a group cannot carry.
    pub born_ms: Option<&'a [u8]>,
    /// The message has properties that only the broker may set.
    pub broker_only: bool,
    pub labels: Labels<'a>,
}

impl<'a> SendProperties<'a> {
    pub(super) fn of(properties: &'a [u8]) -> Self {
        let mut props = Self { all: properties, ..Self::default() };
        for (name, value) in properties::pairs(properties) {
            match name {
                b"UNIQ_KEY" => props.unique_key = Some(value),
                b"DELAY" => props.delay_level = number(value),
                b"TRAN_MSG" => props.transaction = value.eq_ignore_ascii_case(b"true"),
                b"TIMER_DELAY_SEC" => props.timer.delay_s = Some(value),
                b"TIMER_DELAY_MS" => props.timer.delay_ms = Some(value),
                b"TIMER_DELIVER_MS" => props.timer.deliver_ms = Some(value),
                b"TIMER_OUT_MS" => props.timer.is_over = true,
                b"_SYS_MSG_PRIORITY_" => props.priority = Some(number(value)),
                b"TAGS" => props.labels.tag = value,
                b"CE_type" => props.labels.event_type = value,
                b"CE_source" => props.labels.source = value,
                b"KEYS" => props.keys = value,
                b"EXPECTED_KEY_OFFSET" => props.expected = Some(value),
                b"__SHARDINGKEY" => props.in_order = true,
                b"INNER_MULTI_DISPATCH" => props.light_queues = Some(value),
                b"__LITE_TOPIC" => props.lite_topic = Some(value),
                b"BORN_TIMESTAMP" => props.born_ms = Some(value),
                b"WAIT" => props.no_wait = !value.eq_ignore_ascii_case(b"true"),
                b"POP_CK" | b"MSG_REGION" | b"TRACE_ON" | b"CLUSTER" => props.broker_only = true,
                _ => {}
            }
        }
        props
    }

    pub(super) fn own_born_ms(&self) -> Option<i64> {
        std::str::from_utf8(self.born_ms?).ok()?.parse().ok().filter(|ms| *ms > 0)
    }

    /// Whether the message names a queue by its priority, or light queues.
    pub(super) fn is_routed(&self) -> bool {
        self.priority.is_some() || self.lite_topic.is_some() || self.light_queues.is_some()
    }
}

/// The delivery time that the producer asks for. The first field that is set applies.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timer<'a> {
    delay_s: Option<&'a [u8]>,
    delay_ms: Option<&'a [u8]>,
    deliver_ms: Option<&'a [u8]>,
    /// The message was already delivered at its time, and is now sent again.
    is_over: bool,
}

impl Timer<'_> {
    pub(super) fn is_given(&self) -> bool {
        !self.is_over && self.delay_s.or(self.delay_ms).or(self.deliver_ms).is_some()
    }

    /// Returns `None` if no time is given, or if it is not a valid number.
    pub(super) fn due_ms(&self, now_ms: i64) -> Option<i64> {
        let number = |text| std::str::from_utf8(text).ok()?.parse::<i64>().ok();
        let delay_ms = match (self.delay_s, self.delay_ms) {
            (Some(delay_s), _) => number(delay_s)?.checked_mul(1000)?,
            (None, Some(delay_ms)) => number(delay_ms)?,
            (None, None) => return number(self.deliver_ms?),
        };
        // A part of the current millisecond has passed. Add one, so that no delay is too short.
        now_ms.checked_add(delay_ms)?.checked_add(i64::from(delay_ms > 0))
    }
}

fn number(text: &[u8]) -> i32 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// The properties without those that only the broker sets.
pub(super) fn without_broker_only(properties: &[u8]) -> Vec<u8> {
    let broker_only =
        |name: &[u8]| matches!(name, b"POP_CK" | b"MSG_REGION" | b"TRACE_ON" | b"CLUSTER");
    let mut kept = Vec::with_capacity(properties.len());
    for (name, value) in properties::pairs(properties).filter(|(name, _)| !broker_only(name)) {
        kept.extend_from_slice(name);
        kept.push(properties::NAME_END);
        kept.extend_from_slice(value);
        kept.push(properties::VALUE_END);
    }
    kept
}

/// The separator that is needed before further properties. Old clients omit the last one.
pub(super) fn separator(properties: &[u8]) -> &'static [u8] {
    match properties.last() {
        None | Some(&properties::VALUE_END) => b"",
        Some(_) => b"\x02",
    }
}
