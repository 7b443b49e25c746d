//! Redis: the rows of the source, which reads a stream, and of the target, which writes streams, keys and hashes.

mod client;
mod position;
mod source;
mod target;

use connector::{Connector, Parameter, SourceConnector, ValueKind};
use events::rule::AuthKind;

use crate::publisher::{BATCH, BODY};

const PAGE: &str = "connectors/redis.md";
const CREDENTIALS: &[AuthKind] = &[AuthKind::Basic, AuthKind::Certificate, AuthKind::None];
const TTL_MS_MAX: u64 = 10 * 366 * 24 * 3600 * 1000;
const URL: Parameter = Parameter::setting(
    "url",
    ValueKind::Text,
    "The server and the database number: `redis://HOST:PORT/NUMBER`, or `rediss://` for TLS.",
)
.required()
.with_example("redis://cache.example.com:6379/0")
.checked(client::check_url);

pub const SOURCE: SourceConnector = SourceConnector {
    name: "redis",
    title: "Redis",
    help: "Reads the entries of a Redis stream.",
    page: PAGE,
    promise: "exactly once",
    parameters: &[
        URL,
        Parameter::setting("stream", ValueKind::Text, "The key of the stream.")
            .required()
            .with_example("orders"),
        Parameter::setting(
            "field",
            ValueKind::Text,
            "The field whose value is the data. Without it, the data is a JSON object of all fields.",
        )
        .with_example("data"),
        Parameter::setting(
            "start",
            ValueKind::Choice(&["earliest", "latest"]),
            "The place in the stream at which a new flow begins.",
        )
        .with_default("latest"),
    ],
    identifying: &["stream"],
    credentials: CREDENTIALS,
    check: |_| Ok(()),
    open: source::open,
};

pub const TARGET: Connector = Connector {
    name: "redis",
    title: "Redis",
    help: "Appends events to a Redis stream, stores them in keys or hashes, or keeps a cache of a table.",
    page: PAGE,
    batch: BATCH,
    parameters: &[
        URL,
        Parameter::setting(
            "mode",
            ValueKind::Choice(&["stream", "string", "hash", "cdc"]),
            "The way in which an event is written.",
        )
        .with_default("stream"),
        Parameter::new("key", "The Redis key. In the mode `cdc`, the prefix of each row's key.")
            .required()
            .with_example("orders"),
        BODY,
        Parameter::setting(
            "field",
            ValueKind::Text,
            "The field of a stream entry that holds the body.",
        )
        .with_default("data"),
        Parameter::new("field.NAME", "Another field of a stream entry."),
        Parameter::setting(
            "maxLength",
            ValueKind::Integer(1, 1 << 53),
            "Trims a stream to approximately this number of entries.",
        ),
        Parameter::setting(
            "ttl",
            ValueKind::Duration(1, TTL_MS_MAX),
            "The time after its last write at which a string or a hash expires.",
        ),
        Parameter::setting(
            "keyColumns",
            ValueKind::List(32),
            "The columns of the primary key in the mode `cdc`. Without it, the key comes from the event.",
        ),
    ],
    credentials: CREDENTIALS,
    check: target::check,
    open: target::open,
    ..Connector::DEFAULT
};
