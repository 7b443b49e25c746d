//! Encodes the JSON that a client publishes over HTTP with a schema of the registry.

use api::{Caller, Error, Result};
use bytes::Bytes;
use definitions::Definitions;
use events::rule::Invalid;
use formats::FormatKind;
use protocol::varint;
use registry::Encoder;

use crate::permissions::{may_read_subject, require_subject};
use crate::subjects::compiling;

/// The zero and the id.
const PREFIX_BYTES: usize = 5;

/// The newest version of the subject in a query parameter.
pub async fn subject_encoder(
    definitions: &Definitions,
    caller: &Caller,
    parameter: &str,
    subject: &str,
) -> Result<Encoder> {
    Box::pin(definitions.catch_up()).await;
    let registry = definitions.registry();
    let name = registry::name::canonical(subject);
    require_subject(&registry, caller, &name)?;

    if registry.subject(&name).and_then(registry::Subject::newest).is_none() {
        let reason = format!(
            "the parameter `{parameter}` names `{name:.200}`, but the registry has no such subject"
        );
        return Err(Error::invalid_parameter(parameter, reason));
    }
    Ok(compiling(move || registry.encoder(&name)).await?)
}

/// Encodes JSON with the schema that has this id. `message` selects a Protobuf message other than the first.
pub async fn encode_body(
    definitions: &Definitions,
    caller: &Caller,
    (id, message): (u32, Option<String>),
    has_prefix: bool,
    json: Bytes,
) -> Result<Bytes> {
    let find = || {
        let registry = definitions.registry();
        let is_readable =
            registry.subjects_with(id).any(|it| may_read_subject(&registry, caller, &it.name));
        Some((registry.schema(id).filter(|_| is_readable)?.clone(), registry))
    };
    let missing = || {
        Error::invalid_parameter(
            "schemaId",
            format!("no subject that you may read has a schema with the id {id}"),
        )
    };
    let (schema, registry) = definitions.find_current(find).await?.ok_or_else(missing)?;
    let encoded = compiling(move || {
        let codec = registry.codec(&schema)?;
        let text = std::str::from_utf8(&json).map_err(|it| it.to_string());
        let body = text.and_then(|it| codec.encode(id, it, message.as_deref()));
        let body =
            Bytes::from(body.map_err(|it| {
                Invalid::new("body", format!("does not fit the schema {id}: {it}"))
            })?);
        let start = match codec.kind() {
            _ if has_prefix => 0,
            // A count and that many indexes follow the id, as zigzag varints. They select the message.
            FormatKind::Protobuf => {
                let mut rest = &body[PREFIX_BYTES..];
                for _ in 0..varint::get_signed(&mut rest).unwrap_or(0) {
                    varint::get(&mut rest);
                }
                body.len() - rest.len()
            }
            _ => PREFIX_BYTES,
        };
        Ok(body.slice(start..))
    });
    Ok(encoded.await?)
}
