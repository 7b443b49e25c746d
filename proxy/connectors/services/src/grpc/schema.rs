//! Finds a method in a Protobuf schema, and encodes its requests.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use connector::{CompiledTarget, Settings, SinkError};
use events::event::Event;
use events::rule::Invalid;
use json::{Json, Value};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, Kind, MessageDescriptor};

use crate::text;

const SCHEMA_BYTES_MAX: usize = 192 * 1024;
const FILE_NAME: &str = "service.proto";
/// From this number on, a float does not hold every integer.
const INEXACT_MIN: f64 = 9_007_199_254_740_992.0;

pub(super) struct Method {
    /// `/PACKAGE.SERVICE/METHOD`.
    pub(super) path: String,
    pub(super) input: MessageDescriptor,
    is_json: bool,
    refuses_unknown: bool,
}

impl Method {
    pub(super) fn new(settings: &Settings) -> Result<Self, Invalid> {
        let pool = pool(settings)?;
        let name = settings.required("method")?.trim_start_matches('/');
        let methods: Vec<_> =
            pool.services().flat_map(|it| it.methods().collect::<Vec<_>>()).collect();
        let names: Vec<String> = methods
            .iter()
            .map(|it| format!("{}/{}", it.parent_service().full_name(), it.name()))
            .collect();
        let Some(method) = names.iter().position(|known| known == name).map(|at| &methods[at])
        else {
            let known = names.join(", ");
            let reason =
                format!("the schema has no such method; it has: {}", text::prefix(&known, 1000));
            return Err(Invalid::new("config.method", reason));
        };
        if method.is_client_streaming() || method.is_server_streaming() {
            return Err(Invalid::new(
                "config.method",
                "must be unary, but this method has a stream",
            ));
        }
        Ok(Self {
            path: format!("/{name}"),
            input: method.input(),
            is_json: settings.text("encoding") != Some("protobuf"),
            refuses_unknown: settings.text("unknownFields") != Some("ignore"),
        })
    }

    pub(super) fn request(
        &self,
        target: &CompiledTarget,
        event: &Event,
    ) -> Result<Bytes, SinkError> {
        self.encode(&if self.is_json { target.document(event)? } else { target.payload(event)? })
    }

    pub(super) fn encode(&self, data: &Bytes) -> Result<Bytes, SinkError> {
        let unfit = |why: &dyn ToString| {
            let name = self.input.full_name();
            let why = why.to_string();
            SinkError::refused(format!(
                "the data is not a valid {name}: {}",
                text::prefix(&why, 500)
            ))
        };
        if !self.is_json {
            DynamicMessage::decode(self.input.clone(), data.clone()).map_err(|why| unfit(&why))?;
            return Ok(data.clone());
        }
        let parsed = json::parse(data).map_err(|why| unfit(&why))?;
        let mut quotes = Vec::new();
        let kind = Kind::Message(self.input.clone());
        inspect_numbers(&kind, &parsed, &mut quotes).map_err(|why| unfit(&why))?;
        let mut quoted = Vec::with_capacity(data.len() + quotes.len());
        let mut from = 0;
        for at in quotes {
            quoted.extend_from_slice(&data[from..at]);
            quoted.push(b'"');
            from = at;
        }
        quoted.extend_from_slice(&data[from..]);
        let options = DeserializeOptions::new().deny_unknown_fields(self.refuses_unknown);
        let mut reader = serde_json::Deserializer::from_slice(&quoted);
        let message =
            DynamicMessage::deserialize_with_options(self.input.clone(), &mut reader, &options);
        Ok(message.map_err(|why| unfit(&why))?.encode_to_vec().into())
    }
}

fn pool(settings: &Settings) -> Result<DescriptorPool, Invalid> {
    let (key, schema) = match (settings.text("proto"), settings.text("descriptorSet")) {
        (Some(schema), None) => ("config.proto", schema),
        (None, Some(schema)) => ("config.descriptorSet", schema),
        _ => return Err(Invalid::new("config.proto", "set either `proto` or `descriptorSet`")),
    };
    if schema.len() > SCHEMA_BYTES_MAX {
        return Err(Invalid::new(key, format!("must have at most {SCHEMA_BYTES_MAX} bytes")));
    }
    if key == "config.proto" {
        let pool = formats::compile_proto(FILE_NAME, schema, &BTreeMap::new());
        return pool.map_err(|why| Invalid::new(key, why));
    }
    let bytes = BASE64.decode(schema.replace(char::is_whitespace, ""));
    let bytes = bytes.map_err(|_| Invalid::new(key, "must be Base64"))?;
    formats::read_descriptor_set(&bytes).map_err(|why| Invalid::new(key, why))
}

/// Rejects a number such as `9007199254740993.0` in a 64-bit field, which the decoder would round through a float.
/// Rejects a large number that `google.protobuf.Struct` would round, because the schema does not show that float.
/// Collects the places for quotes around numbers in string fields, which are Protobuf's way to carry exact decimals.
fn inspect_numbers(kind: &Kind, parsed: &Json<'_>, quotes: &mut Vec<usize>) -> Result<(), String> {
    match (kind, &parsed.value) {
        (_, Value::Array(items)) => {
            items.iter().try_for_each(|item| inspect_numbers(kind, item, quotes))
        }
        (Kind::Message(message), Value::Object(members)) if is_untyped(message) => {
            members.iter().try_for_each(|member| inspect_numbers(kind, &member.value, quotes))
        }
        (Kind::Message(message), Value::Number(digits))
            if is_untyped(message) && is_rounded(digits) =>
        {
            Err(format!("{} would round {digits}; send it as a string", message.full_name()))
        }
        (Kind::Message(message), Value::Object(members)) => members.iter().try_for_each(|member| {
            let field = match message.is_map_entry() {
                true => Some(message.map_entry_value_field()),
                false => message
                    .get_field_by_json_name(&member.key)
                    .or_else(|| message.get_field_by_name(&member.key)),
            };
            field.map_or(Ok(()), |field| inspect_numbers(&field.kind(), &member.value, quotes))
        }),
        (Kind::Message(message), Value::Number(_)) if message.name().ends_with("Int64Value") => {
            inspect_numbers(&Kind::Int64, parsed, quotes)
        }
        (Kind::String, Value::Number(_)) => {
            quotes.extend([parsed.at, parsed.end]);
            Ok(())
        }
        (
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint64 | Kind::Fixed64,
            Value::Number(digits),
        ) if digits.parse::<i64>().is_err()
            && digits.parse::<u64>().is_err()
            && digits.parse::<f64>().is_ok_and(|it| it.abs() >= INEXACT_MIN) =>
        {
            Err(format!("{digits} must be written as an integer of at most 64 bits"))
        }
        _ => Ok(()),
    }
}

fn is_untyped(message: &MessageDescriptor) -> bool {
    let name = message.full_name().strip_prefix("google.protobuf.");
    matches!(name, Some("Struct" | "Value" | "ListValue"))
}

/// Whether a float alters the digits of a large number.
fn is_rounded(number: &str) -> bool {
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    let is_altered = |float: f64| digits(&format!("{float:e}")) != digits(number);
    number.parse().is_ok_and(|float: f64| float.abs() >= INEXACT_MIN && is_altered(float))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const PROTO: &str = r#"syntax = "proto3"; package p; import "google/protobuf/empty.proto";
        import "google/protobuf/struct.proto";
        message R { int64 n = 1; map<string, uint64> m = 2; google.protobuf.Struct s = 3; }
        service S { rpc One(R) returns (google.protobuf.Empty); rpc Many(stream R) returns (R); }"#;

    fn method(config: serde_json::Value) -> Result<Method, Invalid> {
        Method::new(&Settings::of(crate::grpc::TARGET.parameters, config).unwrap())
    }

    #[test]
    fn an_integer_is_exact_or_refused() {
        let method = method(json!({"proto": PROTO, "method": "p.S/One"})).unwrap();
        let encode = |text: &'static str| method.encode(&text.into());
        let bytes = encode(r#"{"n":1790000000000000001,"m":{"a":18446744073709551615}}"#).unwrap();
        let message = DynamicMessage::decode(method.input.clone(), bytes).unwrap();
        let expected = json!({"n": "1790000000000000001", "m": {"a": "18446744073709551615"}});
        assert_eq!(json!(message), expected);
        assert!(encode(r#"{"s":{"a":[1.5e300,0.1,9007199254740992]}}"#).is_ok());
        for bad in [
            r#"{"s":{"a":[{"b":1790000000000000001}]}}"#,
            r#"{"n":9007199254740993.0}"#,
            r#"{"n":-9223372036854775809}"#,
            r#"{"m":{"a":18446744073709551616}}"#,
            r#"{"other":1}"#,
            "{} {}",
        ] {
            assert!(encode(bad).unwrap_err().is_refusal, "{bad}");
        }
    }

    #[test]
    fn a_descriptor_set_can_replace_the_text() {
        let settings = Settings::of(crate::grpc::TARGET.parameters, json!({"proto": PROTO}));
        let set = BASE64.encode(pool(&settings.unwrap()).unwrap().encode_to_vec());
        let method = method(json!({"descriptorSet": set, "method": "/p.S/One"})).unwrap();
        assert_eq!(method.path, "/p.S/One");
    }

    #[test]
    fn a_schema_cannot_exhaust_the_stack() {
        let open = "{a:".repeat(40_000);
        let close = "}".repeat(40_000);
        let options = format!(
            r#"{PROTO} import "google/protobuf/descriptor.proto"; message N {{ N a = 1; }}
            extend google.protobuf.FileOptions {{ N n = 50000; }} option (n) = {open}{{}}{close};"#
        );
        assert!(method(json!({"proto": options, "method": "p.S/One"})).is_ok());
        let package = PROTO.replace("package p", &format!("package p{}", ".p".repeat(80_000)));
        let reason = method(json!({"proto": package, "method": "p.S/One"})).err().unwrap().reason;
        assert!(reason.contains("512 bytes"), "{reason}");
    }

    #[test]
    fn a_mistake_in_the_schema_is_explained() {
        for (proto, name, expected) in [
            (PROTO, "p.S/Two", "p.S/One"),
            (PROTO, "p.S/Many", "unary"),
            ("syntax = \"proto3\";\nmessage {", "p.S/One", ":2:"),
            ("syntax = \"proto3\";\nmessage A { B b = 1; }", "p.S/One", "'B' is not defined"),
            ("syntax = \"proto3\"; import \"Cargo.toml\";", "p.S/One", "not found"),
        ] {
            let reason = method(json!({"proto": proto, "method": name})).err().unwrap().reason;
            assert!(reason.contains(expected), "{reason}");
        }
    }
}
