//! The contract that every connector fulfils, and the traits through which it reaches a connector's server.
//!
//! Each case moves *records* through an object of its own at the server, such as a table, a stream or a topic. A record
//! is one line of JSON with these fields, of which all but `id` may be null or absent:
//!
//! ```text
//! {"id":1,"big":1790000000000000001,"amount":12345678901234567890.123,"note":"订单"}
//! ```
//!
//! A table for them is `(id bigint PRIMARY KEY, big bigint, amount decimal(30, 3), note text)`.

mod cases;
mod pipe;
mod records;
mod run;

use serde_json::{Value, json};

pub(crate) use self::run::Contract;
use crate::support::Cluster;

/// The user that the server must have. It is also the common name of the client certificate.
pub(crate) const USER: &str = "ferromq";
pub(crate) const PASSWORD: &str = "right-s3cret-7f3a";
pub(crate) const WRONG_PASSWORD: &str = "wrong-s3cret-91bc";

/// The server of one type of connector. Several cases call its methods concurrently.
pub(crate) trait Server: Sync {
    /// The `type` of the source and the target.
    fn type_name(&self) -> &'static str;

    /// The loopback port for this kind of connection. One port may serve several kinds.
    fn port(&self, security: Security) -> u16;

    /// Restarts the server with its data, and returns when it works again.
    fn restart(&self);

    /// Creates the object `access.name`, if the server needs that.
    fn create(&self, access: &Access);

    /// The field `auth` of the connection. The secret must be made from `access.password`.
    fn auth(&self, access: &Access) -> Value {
        json!({"type": "basic", "username": USER, "password": access.password})
    }

    /// Applies [`crate::support::manual::example`], gives it input and checks its output.
    fn example(&self, cluster: &Cluster);

    /// Whether records arrive byte for byte. If not, they are compared field by field: a number may become a string,
    /// null equals absent, and other fields are ignored. [`Case::Binary`] runs only if this is true.
    fn is_verbatim(&self) -> bool;

    /// The reason why a case does not apply.
    fn skips(&self, _role: Role, _case: Case) -> Option<&'static str> {
        None
    }

    /// The end of the object's name in [`Case::QuotedName`]: the worst that the server allows.
    fn awkward_name(&self) -> &'static str {
        r#" it's a "name"; `x` 名"#
    }

    /// The number of records that are written at once in [`Case::KilledProxy`].
    fn burst(&self) -> u64 {
        200
    }
}

pub(crate) trait Source: Server {
    /// The `config` of a source that reads the object `access.name` through `127.0.0.1` and `access.port`.
    fn source_config(&self, access: &Access) -> Value;

    fn source_promise(&self) -> Promise;

    /// Writes records in order, with the server's own tool. They are UTF-8, except in [`Case::Binary`]. The contract
    /// repeats a probe record until one arrives, so the source may begin at the newest position.
    fn write(&self, access: &Access, records: &[Vec<u8>]);

    /// Extracts the record from the data of an event, such as `after` from a change. It must not alter numbers.
    fn record_of(&self, data: Vec<u8>) -> Vec<u8> {
        data
    }
}

pub(crate) trait Target: Server {
    /// The `config` of a target that writes to the object `access.name` through `127.0.0.1` and `access.port`. Rules
    /// use it too, so write a path as [`path`] does.
    fn target_config(&self, access: &Access) -> Value;

    /// Other fields of the target, such as a `batch` with a short window.
    fn target_options(&self, _access: &Access) -> Value {
        json!({})
    }

    fn target_promise(&self) -> Promise;

    /// Reads all records of the object, including duplicates, with the server's own tool.
    fn read(&self, access: &Access) -> Vec<Vec<u8>>;

    /// A message body that the target of [`Case::BadEvent`] refuses.
    fn bad_record(&self) -> Vec<u8> {
        br#"{"id":999,"big":"not a number"}"#.to_vec()
    }
}

/// How one case reaches the server.
#[derive(Debug, Clone)]
pub(crate) struct Access {
    pub(crate) role: Role,
    pub(crate) case: Case,
    /// The name of the object. Except in [`Case::QuotedName`], it has only lowercase letters and `_`.
    pub(crate) name: String,
    pub(crate) security: Security,
    /// The port for the connector, which may be that of a relay. The server's own tools must not use it.
    pub(crate) port: u16,
    /// The password for the connector, which may be wrong.
    pub(crate) password: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Security {
    Plain,
    /// TLS with the server certificate of [`crate::support::certificates`].
    Tls,
    /// The same, and the server refuses a client without a certificate.
    ClientCertificate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::enum_variant_names, reason = "these are the usual terms")]
pub(crate) enum Promise {
    ExactlyOnce,
    AtLeastOnce,
    /// Records may be lost while the connector is not connected.
    AtMostOnce,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Source,
    Target,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Case {
    /// Large and exact numbers, null, absent fields and Chinese text arrive unchanged, and `flow test --connections` passes.
    RoundTrip,
    /// Bytes that are not text arrive unchanged.
    Binary,
    /// A target also works in a rule.
    Rule,
    /// A record that a target refuses, or for which a step behind a source fails, is the only dead letter.
    BadEvent,
    /// The flow waits, `flow test --connections` fails, and the flow continues when the connection is corrected.
    WrongPassword,
    /// A certificate of an unknown authority is refused, and one of the connection's authority is accepted.
    Tls,
    /// The flow waits without a client certificate, and continues with one.
    ClientCertificate,
    /// The flow waits and names the setting, and the server gets no connection.
    ForbiddenAddress,
    QuotedName,
    /// The example of the manual works. It runs once, with the role of the target if there is one.
    Example,
    ServerRestart,
    KilledProxy,
}

impl Access {
    pub(crate) fn is_tls(&self) -> bool {
        self.security != Security::Plain
    }
}

/// A parameter that is computed from the event, in the form that both flows and rules accept.
pub(crate) fn path(path: &str) -> Value {
    json!({"form": "JSONPATH", "value": path})
}
