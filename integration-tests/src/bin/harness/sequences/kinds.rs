//! The table of the kinds of state. A seed selects some rows, and each site gets their topics, groups and definitions.

use protocol::lanes::Lane;

use crate::kafka::readers::Protocol;

pub(crate) const CANARY: &str = "canary";
pub(crate) const CANARY_PERCENT: u8 = 50;

/// A topic that receives traffic, with the readers of its messages.
#[derive(Debug)]
pub(crate) struct Kind {
    /// Also the name of the topic.
    pub(crate) name: &'static str,
    /// The arguments of `topic create`. A Kafka client creates its static and compacted topics itself.
    pub(crate) flags: &'static str,
    pub(crate) sending: Sending,
    /// The name of each group, rule, flow or archive. No name may be a part of another, because plans are searched for them.
    pub(crate) readers: &'static [(&'static str, Reader)],
}

impl Kind {
    /// Whether the producer and the first group use the Kafka protocol.
    pub(crate) fn is_kafka(&self) -> bool {
        self.name.starts_with("kafka")
    }

    /// The protocol with which a member of the first group joins. Other Kafka consumers assign
    /// their partitions themselves.
    pub(crate) fn member_protocol(&self) -> Option<Protocol> {
        match self.name {
            "kafka-consumer" => Some(Protocol::Consumer),
            name => name.starts_with("kafka-share").then_some(Protocol::Share),
        }
    }

    /// The number of order keys that the messages of [`Sending::Ordered`] take in turn.
    pub(crate) fn message_groups(&self) -> u64 {
        match self.name {
            "message-groups" => 3,
            "ordered-lanes" => 8,
            _ => 1,
        }
    }

    /// The client ids of a group that pops. Each is a reader of all messages.
    pub(crate) fn clients(&self) -> &'static [&'static str] {
        if self.broadcasts() { &["first", "second"] } else { &["only"] }
    }

    pub(crate) fn broadcasts(&self) -> bool {
        self.name == "broadcast"
    }

    /// The lane of the group, whose one client has the name of the lane.
    pub(crate) fn lane(&self) -> Option<Lane> {
        self.name.ends_with("lanes").then(|| Lane {
            name: CANARY.to_owned(),
            share: Some(CANARY_PERCENT),
            clients: vec![CANARY.to_owned()],
            ..Lane::default()
        })
    }

    pub(crate) fn has_window(&self) -> bool {
        self.flags.contains("--dedup-window")
    }

    pub(crate) fn records_deliveries(&self) -> bool {
        self.flags.contains("--record-deliveries")
    }

    pub(crate) fn is_static(&self) -> bool {
        self.flags.contains("--static")
    }

    pub(crate) fn has_retention(&self) -> bool {
        self.flags.contains("retention.ms")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sending {
    /// To all queues in turn, with these properties.
    Spread(&'static [(&'static str, &'static str)]),
    /// Kafka's batches and RocketMQ's messages alternate in all queues.
    Mixed,
    /// With order keys whose queue is the last one.
    Ordered,
    /// With a few keys, whose values replace each other.
    Keyed,
    Delayed,
    /// The transactions stay open for some seconds, and some are rolled back.
    Transactional,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    /// A group that pulls and commits. If it `fails`, it has retries and dead letters.
    Pull { fails: bool },
    /// A group that pops, with retries and dead letters.
    Pop,
    /// A rule with an HTTP target, which refuses some first attempts.
    Rule,
    /// No group reads the topic, so it must keep its messages.
    Stored,
    /// A flow with these steps, in JSON. It writes to a topic with its own name, and can hold back `open_max` messages.
    Flow { steps: &'static str, open_max: usize },
    /// The pattern selects the even numbers.
    Archive { has_pattern: bool },
}

const PLAIN: Sending = Sending::Spread(&[]);
const PULL: Reader = Reader::Pull { fails: false };
const FAILING_PULL: Reader = Reader::Pull { fails: true };
const COPY: Reader = Reader::Flow { steps: "[]", open_max: 0 };
/// Each result names the message before it, so a state that was lost or rolled back shows as a repeated name.
const CHAIN: Reader = Reader::Flow {
    steps: r#"[{"state": {"key": "$.data.key", "js": "export function onEvent(event, key) { const previous = key.state ?? 0; key.state = event.data.number; return {data: {...event.data, previous}}; }"}}]"#,
    open_max: 0,
};
const PAIRS: Reader = Reader::Flow {
    steps: r#"[{"window": {"count": 2, "fields": {"numbers": {"collect": "$.data.number"}}}}]"#,
    open_max: 1,
};
/// Each message waits in the state for the watermark, and needs a row of the table to get out.
const JOIN: Reader = Reader::Flow {
    steps: r#"[{"join": {"left": {"when": {"pattern": {"data": {"key": ["one"]}}}, "key": "$.data.key"}, "right": {"when": {"pattern": {"data": {"key": ["one"]}}}, "key": "$.data.key"}, "into": "$.data.row", "onMissing": "drop"}}]"#,
    open_max: 1,
};
/// Each message must be in the last result of exactly one total.
const TOTALS: Reader = Reader::Flow {
    steps: r#"[{"window": {"key": "$.data.isEven", "ttl": "1s", "emit": "1h", "fields": {"numbers": {"collect": "$.data.number"}}}}, {"filter": {"pattern": {"data": {"final": [true]}}}}]"#,
    open_max: 0,
};

const fn kind(
    name: &'static str,
    flags: &'static str,
    sending: Sending,
    readers: &'static [(&'static str, Reader)],
) -> Kind {
    Kind { name, flags, sending, readers }
}

#[rustfmt::skip]
pub(crate) static KINDS: &[Kind] = &[
    kind("pulled", "--queues 2", PLAIN, &[("billing", FAILING_PULL)]),
    kind("popped", "--queues 2", PLAIN, &[("mailing", Reader::Pop)]),
    kind("unread", "--queues 2", PLAIN, &[("unread", Reader::Stored)]),
    kind("fifo", "--queues 2 --kind fifo", Sending::Ordered, &[("packing", Reader::Pop)]),
    kind("priority", "--queues 2 --kind priority", Sending::Spread(&[("_SYS_MSG_PRIORITY_", "1")]), &[("sorting", Reader::Pop)]),
    kind("lite", "--queues 1 --kind lite", Sending::Spread(&[("__LITE_TOPIC", "session")]), &[("lite", Reader::Stored)]),
    kind("compacted", "--queues 2 --attribute cleanup.policy=COMPACTION", Sending::Keyed, &[("compacted", Reader::Stored)]),
    kind("timers", "--queues 2 --kind delay", Sending::Delayed, &[("reminding", PULL)]),
    kind("transactions", "--queues 2 --kind transaction", Sending::Transactional, &[("paying", PULL)]),
    kind("static", "--queues 2 --static", Sending::Ordered, &[("booking", PULL)]),
    kind("rule", "--queues 2", PLAIN, &[("shipping", Reader::Rule)]),
    kind("static-rule", "--queues 2 --static", PLAIN, &[("notifying", Reader::Rule)]),
    kind("flow", "--queues 2", PLAIN, &[("forwarding", COPY)]),
    kind("static-flow", "--queues 2 --static", PLAIN, &[("relaying", COPY)]),
    kind("stateful-flow", "--queues 2", PLAIN, &[("chaining", CHAIN)]),
    kind("window", "--queues 2", PLAIN, &[("pairing", PAIRS)]),
    kind("join", "--queues 2", PLAIN, &[("joining", JOIN)]),
    kind("total", "--queues 2", PLAIN, &[("summing", TOTALS)]),
    kind("archive", "--queues 2", PLAIN, &[("auditing", Reader::Archive { has_pattern: false })]),
    kind("pattern-archive", "--queues 2", PLAIN, &[("sampling", Reader::Archive { has_pattern: true })]),
    kind("weekly", "--queues 2 --attribute retention.ms=604800000", PLAIN, &[("weekly", Reader::Stored)]),
    kind("static-yearly", "--queues 2 --static --attribute retention.ms=31536000000", PLAIN, &[("static-yearly", Reader::Stored)]),
    kind("kafka-static", "--static", Sending::Ordered, &[("fetching", PULL)]),
    kind("kafka-ordinary", "--queues 2", PLAIN, &[("polling", PULL)]),
    kind("kafka-compacted", "", Sending::Keyed, &[("kafka-compacted", Reader::Stored)]),
    kind("kafka-transactions", "--static", Sending::Transactional, &[("settling", PULL), ("clearing", PULL)]),
    kind("kafka-consumer", "--static", PLAIN, &[("leasing", PULL)]),
    kind("kafka-share-static", "--static", PLAIN, &[("welding", Reader::Pop)]),
    kind("kafka-share-ordinary", "--queues 2", PLAIN, &[("printing", Reader::Pop)]),
    kind("kafka-mixed", "--queues 2", Sending::Mixed, &[("tallying", PULL), ("baking", Reader::Pop), ("weighing", FAILING_PULL), ("echoing", COPY)]),
    kind("kafka-monthly", "--queues 2 --attribute retention.ms=2592000000", Sending::Mixed, &[("kafka-monthly", Reader::Stored)]),
    kind("message-groups", "--queues 2 --kind fifo", Sending::Ordered, &[("labelling", Reader::Pop)]),
    kind("broadcast", "--queues 2", PLAIN, &[("caching", Reader::Pop)]),
    kind("lanes", "--queues 2", PLAIN, &[("pricing", Reader::Pop)]),
    kind("ordered-lanes", "--queues 2 --kind fifo", Sending::Ordered, &[("routing", Reader::Pop)]),
    kind("deduplicated", "--queues 2 --dedup-window 1d", PLAIN, &[("charging", PULL)]),
    kind("recorded", "--queues 2 --record-deliveries true --attribute retention.ms=604800000", PLAIN, &[("tracking", Reader::Pop)]),
];

/// The kinds of state that belong to the deployment instead of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Feature {
    Tiered,
    /// The first broker group of the first site has two members and a controller.
    Replicas,
    /// A second site has the same definitions, and a mirror copies to the site that is not in use.
    Standby,
}

/// Each with the percentage of seeds that select it. Features with more processes cost more time.
pub(crate) static FEATURES: &[(&str, Feature, u32)] = &[
    ("tiered", Feature::Tiered, 60),
    ("replicas", Feature::Replicas, 20),
    ("standby", Feature::Standby, 40),
];
