//! AMQP 0-9-1, the protocol of RabbitMQ: the rows of the source and the target.

mod client;
mod content;
mod frame;
mod source;
mod target;

use connector::{Connector, Parameter, SourceConnector, ValueKind};
use events::rule::AuthKind;

use self::frame::check_short;
pub use self::source::fuzz;
use crate::publisher::{BATCH, BODY};

const PAGE: &str = "connectors/amqp.md";
const CREDENTIALS: &[AuthKind] = &[AuthKind::Basic, AuthKind::Certificate, AuthKind::None];
const URL: Parameter = Parameter::setting(
    "url",
    ValueKind::Text,
    "The server and the virtual host: `amqp://HOST:PORT/VHOST`, or `amqps://` for TLS. Without a path, the virtual \
     host is `/`.",
)
.required()
.with_example("amqp://rabbit.example.com:5672")
.checked(|url| check_short(&crate::server::address(url, &client::SCHEMES)?.path));

pub const SOURCE: SourceConnector = SourceConnector {
    name: "amqp",
    title: "RabbitMQ (AMQP 0-9-1)",
    help: "Consumes the messages of a queue, and acknowledges them after their commit.",
    page: PAGE,
    promise: "at least once",
    parameters: &[
        URL,
        Parameter::setting("queue", ValueKind::Text, "The queue, which must exist.")
            .required()
            .with_example("orders")
            .checked(check_short),
        Parameter::setting(
            "prefetch",
            ValueKind::Integer(1, 65535),
            "The number of messages that the server sends before it waits for acknowledgements.",
        )
        .with_default("1000"),
    ],
    identifying: &[],
    credentials: CREDENTIALS,
    check: |_| Ok(()),
    open: source::open,
};

pub const TARGET: Connector = Connector {
    name: "amqp",
    title: "RabbitMQ (AMQP 0-9-1)",
    help: "Publishes each event as a persistent message, and waits for the server's confirmation.",
    page: PAGE,
    batch: BATCH,
    parameters: &[
        URL,
        Parameter::setting(
            "exchange",
            ValueKind::Text,
            "The exchange, which must exist. Without it, the routing key is the name of a queue.",
        )
        .with_example("amq.topic")
        .checked(check_short),
        Parameter::new("routingKey", "The routing key. The default is the event's `partitionkey`.")
            .with_example("orders.paid")
            .checked(check_short),
        BODY,
        Parameter::new("header.NAME", "A header of the message.")
            .name_checked(target::check_header_name),
        Parameter::setting(
            "unroutable",
            ValueKind::Choice(&["retry", "refuse"]),
            "Whether a message that reaches no queue is retried or becomes a dead letter.",
        )
        .with_default("retry"),
    ],
    credentials: CREDENTIALS,
    open: target::open,
    ..Connector::DEFAULT
};
