//! The target `grpc`, which makes a unary call for each event.

mod channel;
mod schema;

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use connector::{
    Address, CompiledTarget, Connector, Context, Delivery, Dialer, Finding, Outgoing, Parameter,
    Receipt, Settings, Sink, SinkError, ValueKind, check_header_name, check_header_value,
};
use events::event::Event;
use events::rule::{Auth, AuthKind, Invalid};
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue};
use prost_reflect::DynamicMessage;
use tonic::{Code, Status};

use self::channel::Client;
use self::schema::Method;
use crate::{singly, text};

pub const TARGET: Connector = Connector {
    name: "grpc",
    title: "gRPC",
    help: "Calls a unary gRPC method for each event.",
    page: "connectors/grpc.md",
    parameters: PARAMETERS,
    credentials: &[
        AuthKind::Basic,
        AuthKind::Bearer,
        AuthKind::ApiKey,
        AuthKind::Certificate,
        AuthKind::None,
    ],
    check: |target| Method::new(&Settings::new(PARAMETERS, &target.config)?).map(drop),
    open: |target, context| {
        let settings = target.settings()?;
        let server =
            address(settings.required("url")?).map_err(|why| Invalid::new("config.url", why))?;
        let method = Method::new(&settings)?;
        let client = Client::new(server);
        Ok(Box::new(Grpc { target, context, settings, method, client }))
    },
    ..Connector::DEFAULT
};

const PARAMETERS: &[Parameter] = &[
    Parameter::setting("url", ValueKind::Text, "The server: `https://HOST:PORT`, or `http://HOST:PORT` without TLS.")
        .required()
        .checked(|url| address(url).map(drop))
        .with_example("https://orders.example.com:8443"),
    Parameter::setting("method", ValueKind::Text, "The method, as `PACKAGE.SERVICE/METHOD`.")
        .required()
        .with_example("shop.Orders/Record"),
    Parameter::setting(
        "proto",
        ValueKind::LongText,
        "The text of a `.proto` file with the service. It can import only `google/protobuf/*.proto`.",
    ),
    Parameter::setting(
        "descriptorSet",
        ValueKind::LongText,
        "Instead of `proto`: the output of `protoc --include_imports --descriptor_set_out`, in Base64.",
    ),
    Parameter::new("body", "The request. Without it, the event's data is the request."),
    Parameter::setting(
        "encoding",
        ValueKind::Choice(&["json", "protobuf"]),
        "The format that the request has in the event.",
    )
    .with_default("json"),
    Parameter::setting(
        "unknownFields",
        ValueKind::Choice(&["refuse", "ignore"]),
        "What happens to an event with a JSON field that the request does not have.",
    )
    .with_default("refuse"),
    Parameter::new("metadata.NAME", "A metadata entry of the call.")
        .name_checked(check_metadata_name)
        .checked(check_header_value),
    Parameter::setting(
        "refuseOn",
        ValueKind::List(4),
        "Further status codes that make a dead letter: `NOT_FOUND`, `FAILED_PRECONDITION`, `ABORTED` or `UNKNOWN`.",
    )
    .checked(|name| match OPTIONAL_REFUSALS.iter().any(|(known, _)| *known == name) {
        true => Ok(()),
        false => Err("must be NOT_FOUND, FAILED_PRECONDITION, ABORTED or UNKNOWN".to_owned()),
    }),
];

/// Servers use these codes both for a bad request and for their own problems.
const OPTIONAL_REFUSALS: [(&str, Code); 4] = [
    ("NOT_FOUND", Code::NotFound),
    ("FAILED_PRECONDITION", Code::FailedPrecondition),
    ("ABORTED", Code::Aborted),
    ("UNKNOWN", Code::Unknown),
];

struct Grpc {
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
    settings: Settings,
    method: Method,
    client: Client,
}

impl Sink for Grpc {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(singly::write_each(batch, self.target.timeout(), |delivery| {
            Box::pin(self.call(delivery))
        }))
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let event = self.target.outgoing(delivery)?;
        let message = self.method.request(&self.target, &event)?;
        let message = DynamicMessage::decode(self.method.input.clone(), message);
        let body = serde_json::to_vec(&message.map_err(SinkError::refused)?);
        let metadata = self.metadata(delivery, &event)?;
        let headers = metadata.iter().map(|(name, value)| {
            (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned())
        });
        Ok(Outgoing {
            head: format!("gRPC {}{}", self.client.server, self.method.path),
            headers: headers.collect(),
            body: body.map_err(SinkError::refused)?.into(),
        })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async { Some(self.probe().await.err().map(Finding::error).into_iter().collect()) })
    }
}

impl Grpc {
    async fn call(&self, delivery: &Delivery<'_>) -> Result<(), SinkError> {
        let event = self.target.outgoing(delivery)?;
        let message = self.method.request(&self.target, &event)?;
        let mut metadata = self.metadata(delivery, &event)?;
        let dialer = self.context.dialer(self.target.target.connection.as_deref())?;
        authorize(&dialer, &mut metadata)?;
        let path = &self.method.path;
        let timeout = self.target.timeout();
        let result = self.client.call(&dialer, path, metadata, message, timeout).await?;
        result.map_err(|status| match is_refusal(&status, &self.settings.list("refuseOn")) {
            true => SinkError::refused(describe(&dialer, &status)),
            false => SinkError::retryable(describe(&dialer, &status)),
        })
    }

    /// Calls the standard health service. A server without it has still shown that it speaks gRPC.
    async fn probe(&self) -> Result<(), SinkError> {
        let dialer = self.context.dialer(self.target.target.connection.as_deref())?;
        let path = "/grpc.health.v1.Health/Check";
        let mut metadata = HeaderMap::new();
        authorize(&dialer, &mut metadata)?;
        match self.client.call(&dialer, path, metadata, Bytes::new(), self.target.timeout()).await?
        {
            Err(status)
                if !matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) =>
            {
                Err(SinkError::retryable(describe(&dialer, &status)))
            }
            _ => Ok(()),
        }
    }

    fn metadata(&self, delivery: &Delivery<'_>, event: &Event) -> Result<HeaderMap, SinkError> {
        let mut entries = self.target.prefixed("metadata.", event)?;
        entries.push(("eb-delivery-id", delivery.id.to_owned()));
        entries.extend(delivery.traceparent.map(|value| ("traceparent", value.to_owned())));
        let mut metadata = HeaderMap::new();
        for (name, value) in entries {
            let value = if name.ends_with("-bin") { BASE64.encode(value) } else { value };
            insert(&mut metadata, name, &value).ok_or_else(|| {
                SinkError::refused(format!(
                    "the metadata `{name}` must be printable ASCII; a name that ends with `-bin` takes any text"
                ))
            })?;
        }
        Ok(metadata)
    }
}

fn authorize(dialer: &Dialer, metadata: &mut HeaderMap) -> Result<(), SinkError> {
    let (name, value) = match dialer.auth() {
        Auth::Basic { username, password } => {
            ("authorization", format!("Basic {}", BASE64.encode(format!("{username}:{password}"))))
        }
        Auth::Bearer { token } => ("authorization", format!("Bearer {token}")),
        Auth::ApiKey { name, value } => (name.as_str(), value.clone()),
        _ => return Ok(()),
    };
    insert(metadata, name, &value)
        .ok_or_else(|| SinkError::retryable("the credentials must be printable ASCII"))
}

fn insert(metadata: &mut HeaderMap, name: &str, value: &str) -> Option<()> {
    let is_printable = value.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    let value = HeaderValue::from_str(value.trim()).ok().filter(|_| is_printable)?;
    metadata.insert(HeaderName::from_bytes(name.as_bytes()).ok()?, value);
    Some(())
}

fn is_refusal(status: &Status, further: &[String]) -> bool {
    match status.code() {
        Code::InvalidArgument | Code::OutOfRange | Code::AlreadyExists => true,
        // gRPC's libraries report a request that is too large with the code for overload.
        Code::ResourceExhausted => ["larger than max", "exceeds maximum size"]
            .iter()
            .any(|it| status.message().contains(it)),
        code => OPTIONAL_REFUSALS
            .iter()
            .any(|(name, known)| *known == code && further.iter().any(|it| it == name)),
    }
}

fn describe(dialer: &Dialer, status: &Status) -> String {
    text::quote(dialer, &format!("the server answered {:?}: {}", status.code(), status.message()))
}

fn address(url: &str) -> Result<Address, String> {
    let address = Address::parse(url, &[("http", 80), ("https", 443)])?;
    if !address.path.is_empty() || !address.query.is_empty() {
        return Err(
            "must not have a path or a query; the parameter `method` names the method".to_owned()
        );
    }
    Ok(address)
}

fn check_metadata_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.".contains(c);
    if !name.chars().all(is_allowed) || name.starts_with("grpc-") || name == "content-type" {
        return Err(
            "the name must consist of a-z, 0-9, `-`, `_` and `.`, and must not be reserved"
                .to_owned(),
        );
    }
    check_header_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_and_wrong_credentials_are_never_refusals() {
        let all = OPTIONAL_REFUSALS.map(|(name, _)| name.to_owned());
        for code in [1, 4, 7, 8, 12, 13, 14, 15, 16].map(Code::from_i32) {
            assert!(!is_refusal(&Status::new(code, ""), &all), "{code:?}");
        }
        assert!(is_refusal(&Status::invalid_argument(""), &[]));
        assert!(is_refusal(&Status::resource_exhausted("Received message larger than max"), &[]));
        assert!(
            is_refusal(&Status::not_found(""), &all) && !is_refusal(&Status::not_found(""), &[])
        );
    }
}
