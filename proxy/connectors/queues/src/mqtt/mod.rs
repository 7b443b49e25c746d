//! MQTT 5 and 3.1.1: the rows of the source and the target.

mod client;
mod copies;
mod names;
mod packet;
mod source;
mod target;

use connector::{Connector, Parameter, SourceConnector, ValueKind};
use events::rule::AuthKind;

use crate::publisher::{BATCH, BODY};
use crate::server::check_bare_url;

const PAGE: &str = "connectors/mqtt.md";
const CREDENTIALS: &[AuthKind] = &[AuthKind::Basic, AuthKind::Certificate, AuthKind::None];
const URL: Parameter = Parameter::setting(
    "url",
    ValueKind::Text,
    "The server: `mqtt://HOST:PORT`, or `mqtts://` for TLS.",
)
.required()
.with_example("mqtt://mqtt.example.com:1883")
.checked(|url| check_bare_url(url, &client::SCHEMES));
const VERSION: Parameter = Parameter::setting(
    "version",
    ValueKind::Choice(&["v5", "v3.1.1"]),
    "The version of the protocol.",
)
.with_default("v5");

pub const SOURCE: SourceConnector = SourceConnector {
    name: "mqtt",
    title: "MQTT",
    help: "Subscribes to MQTT topics with QoS 1 and a persistent session.",
    page: PAGE,
    promise: "at least once",
    parameters: &[
        URL,
        Parameter::setting("topics", ValueKind::List(64), "The topic filters, which may contain `+` and `#`.")
            .required()
            .with_example("sensors/#")
            .checked(names::check_filter),
        Parameter::setting(
            "retained",
            ValueKind::Boolean,
            "Whether the flow also gets the retained messages that exist when it subscribes.",
        )
        .with_default("false"),
        Parameter::setting(
            "clientId",
            ValueKind::Text,
            "The client id, which no other client may use. The default is `ferromq` followed by the id of the flow.",
        )
        .checked(names::check_text),
        Parameter::setting(
            "sessionExpiry",
            ValueKind::Duration(1000, 366 * 24 * 3600 * 1000),
            "The time for which an MQTT 5 server keeps messages while the flow is not connected.",
        )
        .with_default("7d"),
        VERSION,
    ],
    identifying: &["clientId"],
    credentials: CREDENTIALS,
    check: |_| Ok(()),
    open: source::open,
};

pub const TARGET: Connector = Connector {
    name: "mqtt",
    title: "MQTT",
    help: "Publishes each event to an MQTT topic with QoS 1.",
    page: PAGE,
    batch: BATCH,
    parameters: &[
        URL,
        Parameter::new("topic", "The topic, without wildcards.")
            .required()
            .with_example("alerts/plant-1")
            .checked(names::check_topic),
        BODY,
        Parameter::setting(
            "retain",
            ValueKind::Boolean,
            "Whether the server keeps the last message of each topic for new subscribers.",
        )
        .with_default("false"),
        Parameter::new("property.NAME", "A user property of the message. It requires MQTT 5.")
            .checked(names::check_text)
            .name_checked(names::check_text),
        VERSION,
    ],
    credentials: CREDENTIALS,
    check: target::check,
    open: target::open,
    ..Connector::DEFAULT
};
