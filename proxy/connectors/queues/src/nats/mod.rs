//! NATS and JetStream: the rows of the source and the target, and the rules for subjects and headers.

mod client;
mod jetstream;
mod login;
mod position;
mod source;
mod target;

use connector::{Connector, Parameter, SourceConnector, ValueKind};
use events::rule::{AuthKind, Invalid};

use self::client::{check_filter, check_header_value, check_stream, check_subject};
pub use self::jetstream::fuzz as fuzz_jetstream;
pub use self::source::fuzz;
use crate::publisher::{BATCH, BODY};
use crate::server::check_bare_url;

const PAGE: &str = "connectors/nats.md";
const CREDENTIALS: &[AuthKind] =
    &[AuthKind::Basic, AuthKind::Bearer, AuthKind::Certificate, AuthKind::None];
const URL: Parameter = Parameter::setting(
    "url",
    ValueKind::Text,
    "The server: `nats://HOST:PORT`, or `tls://` for TLS.",
)
.required()
.with_example("nats://nats.example.com:4222")
.checked(|url| check_bare_url(url, &client::SCHEMES));

pub const SOURCE: SourceConnector = SourceConnector {
    name: "nats",
    title: "NATS",
    help: "Reads a JetStream stream, or subscribes to a subject of core NATS.",
    page: PAGE,
    promise: "exactly once from a stream; a core subject can lose messages",
    parameters: &[
        URL,
        Parameter::setting(
            "stream",
            ValueKind::Text,
            "The JetStream stream. Without it, the flow gets only the messages that are published while it is connected.",
        )
        .with_example("ORDERS")
        .checked(check_stream),
        Parameter::setting(
            "subject",
            ValueKind::Text,
            "The subject, which may contain `*` and `>`. It is required without `stream`.",
        )
        .with_example("orders.>")
        .checked(check_filter),
        Parameter::setting(
            "start",
            ValueKind::Choice(&["earliest", "latest"]),
            "The place in the stream at which a new flow begins.",
        )
        .with_default("latest"),
    ],
    identifying: &["stream"],
    credentials: CREDENTIALS,
    check: |settings| match (settings.text("stream"), settings.text("subject")) {
        (None, None) => Err(Invalid::new("config.stream", "set `stream`, `subject` or both")),
        _ => Ok(()),
    },
    open: source::open,
};

pub const TARGET: Connector = Connector {
    name: "nats",
    title: "NATS",
    help: "Publishes each event to a subject of JetStream or of core NATS.",
    page: PAGE,
    batch: BATCH,
    parameters: &[
        URL,
        Parameter::new("subject", "The subject, without wildcards.")
            .required()
            .with_example("orders.paid")
            .checked(check_subject),
        BODY,
        Parameter::new("header.NAME", "A header of the message.")
            .checked(check_header_value)
            .name_checked(connector::check_header_name),
        Parameter::setting(
            "jetstream",
            ValueKind::Boolean,
            "Whether a stream must store each message. If not, a message without a subscriber is lost.",
        )
        .with_default("true"),
    ],
    credentials: CREDENTIALS,
    open: target::open,
    ..Connector::DEFAULT
};
