//! Finds a method in a Protobuf schema, and encodes its requests.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use connector::{CompiledTarget, Settings, SinkError};
use events::event::Event;
use events::rule::Invalid;
use formats::MessageEncoder;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};

use crate::text;

const SCHEMA_BYTES_MAX: usize = 192 * 1024;
const FILE_NAME: &str = "service.proto";

pub(super) struct Method {
    /// `/PACKAGE.SERVICE/METHOD`.
    pub(super) path: String,
    pub(super) input: MessageDescriptor,
    /// `None` if the events hold encoded requests.
    from_json: Option<MessageEncoder>,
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

        let input = method.input();
        let is_json = settings.text("encoding") != Some("protobuf");
        let ignores_unknown = settings.text("unknownFields") == Some("ignore");
        let from_json = is_json.then(|| MessageEncoder::new(&input, ignores_unknown));
        Ok(Self { path: format!("/{name}"), input, from_json })
    }

    pub(super) fn request(
        &self,
        target: &CompiledTarget,
        event: &Event,
    ) -> Result<Bytes, SinkError> {
        let is_json = self.from_json.is_some();
        let data = if is_json { target.document(event)? } else { target.payload(event)? };
        self.encode(&data)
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

        match &self.from_json {
            Some(encoder) => encoder.encode(data).map(Bytes::from).map_err(|why| unfit(&why)),
            None => {
                DynamicMessage::decode(self.input.clone(), data.clone())
                    .map_err(|why| unfit(&why))?;
                Ok(data.clone())
            }
        }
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

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use prost_reflect::DeserializeOptions;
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
            r#"{"n":9007199254740993.5}"#,
            r#"{"n":-9223372036854775809}"#,
            r#"{"m":{"a":18446744073709551616}}"#,
            r#"{"other":1}"#,
            "{} {}",
        ] {
            assert!(encode(bad).unwrap_err().is_refusal, "{bad}");
        }
    }

    const ALL_TYPES: &str = r#"syntax = "proto3"; package p;
        import "google/protobuf/any.proto"; import "google/protobuf/duration.proto";
        import "google/protobuf/empty.proto"; import "google/protobuf/field_mask.proto";
        import "google/protobuf/struct.proto"; import "google/protobuf/timestamp.proto";
        import "google/protobuf/wrappers.proto";
        enum Color { NONE = 0; RED = 1; }
        message R {
            int64 big_id = 1; sint32 small = 2; double wide = 3; float narrow = 4;
            string note = 5; bytes raw = 6; Color color = 7; repeated Color colors = 8;
            map<int32, Color> by_id = 9; R child = 10; oneof choice { bool a = 11; bool b = 12; }
            google.protobuf.Timestamp at = 13; google.protobuf.Duration lasts = 14;
            google.protobuf.FieldMask mask = 15; google.protobuf.Any any = 16;
            google.protobuf.Value value = 17; google.protobuf.UInt64Value wrapped = 18;
            google.protobuf.Empty empty = 19; google.protobuf.NullValue nothing = 20;
        }
        service S { rpc One(R) returns (R); }"#;

    #[test]
    fn no_number_is_rounded_inside_an_any() {
        let method = method(json!({"proto": ALL_TYPES, "method": "p.S/One"})).unwrap();
        let encode = |text: &'static str| method.encode(&text.into());
        let plain = encode(r#"{"any":{"@type":"x/p.R","bigId":9007199254740993}}"#).unwrap();
        assert_eq!(
            encode(r#"{"any":{"@type":"x/p.R","bigId":9007199254740993.0}}"#).unwrap(),
            plain
        );

        let untyped = r#"{"any":{"@type":"x/google.protobuf.Value","value":1790000000000000001}}"#;
        assert!(encode(untyped).unwrap_err().is_refusal);
    }

    /// Inputs on which the encoder must agree with `prost-reflect`, whether they are valid or not.
    const INPUTS: &[&str] = &[
        r#"{"bigId":"9223372036854775807","small":-3}"#,
        r#"{"big_id":"+007","small":1e2}"#,
        r#"{"big_id":"1e2"}"#,
        r#"{"small":1.5}"#,
        r#"{"small":2147483648}"#,
        r#"{"wide":9007199254740993,"narrow":0.123456789}"#,
        r#"{"wide":"1.5","narrow":"-Infinity"}"#,
        r#"{"narrow":1e39}"#,
        r#"{"raw":"-_8"}"#,
        r#"{"raw":"+/8="}"#,
        r#"{"raw":"+_8="}"#,
        r#"{"color":"RED","colors":[1,"NONE",7]}"#,
        r#"{"color":"BLUE","colors":["BLUE","RED"],"byId":{"1":"BLUE","2":"RED"}}"#,
        r#"{"byId":{"1":"RED","01":"NONE"}}"#,
        r#"{"small":1,"small":0,"colors":[1],"colors":[0],"note":"a","note":null}"#,
        r#"{"child":{"small":1},"child":{"note":"a"}}"#,
        r#"{"a":true,"b":null}"#,
        r#"{"a":true,"b":true}"#,
        r#"{"child":null,"colors":null,"byId":null,"wrapped":null,"value":null}"#,
        r#"{"colors":[null]}"#,
        r#"{"other":{"a":[1]},"small":1}"#,
        r#"{"at":"2026-12-28T09:30:00.1234567891+01:30","lasts":"-01.5000000009s"}"#,
        r#"{"at":"2016-12-31T23:59:60Z"}"#,
        r#"{"at":"2026-12-28T09:30:00"}"#,
        r#"{"at":{"seconds":1}}"#,
        r#"{"lasts":"315576000001s"}"#,
        r#"{"mask":"bigId,,child.byId"}"#,
        r#"{"mask":"big_id"}"#,
        r#"{"value":{"a":[null,0.1,"b",false,{}]},"wrapped":"0"}"#,
        r#"{"empty":{},"nothing":"NULL_VALUE"}"#,
        r#"{"empty":{"a":1}}"#,
        r#"{"any":{"small":1,"@type":"x/p.R"}}"#,
        r#"{"any":{"@type":"x/p.R","bigId":1e18}}"#,
        r#"{"any":{"@type":"x/google.protobuf.Empty","value":{}}}"#,
        r#"{"any":{"@type":"x/google.protobuf.Duration","value":"1s","other":1}}"#,
        r#"{"any":{"@type":"x/p.Unknown","value":""}}"#,
        r#"{"any":{"@type":"p.R"}}"#,
        r#"{"any":{}}"#,
        "[]",
    ];

    #[test]
    fn requests_follow_the_json_mapping_of_protobuf() {
        for unknown in ["refuse", "ignore"] {
            let config = json!({"proto": ALL_TYPES, "method": "p.S/One", "unknownFields": unknown});
            let method = method(config).unwrap();
            let options = DeserializeOptions::new().deny_unknown_fields(unknown == "refuse");
            let decode =
                |bytes: Bytes| json!(DynamicMessage::decode(method.input.clone(), bytes).unwrap());

            for input in INPUTS {
                let mut reader = serde_json::Deserializer::from_str(input);
                let descriptor = method.input.clone();
                let expected =
                    DynamicMessage::deserialize_with_options(descriptor, &mut reader, &options);
                let expected = expected.ok().map(|message| decode(message.encode_to_vec().into()));

                let found = method.encode(&Bytes::from_static(input.as_bytes())).ok().map(decode);
                assert_eq!(found, expected, "{input} with `{unknown}`");
            }
        }
    }

    #[test]
    fn a_number_in_a_string_field_keeps_its_digits() {
        let method = method(json!({"proto": ALL_TYPES, "method": "p.S/One"})).unwrap();
        assert_eq!(method.encode(&r#"{"note":1.50}"#.into()).unwrap(), b"\x2a\x041.50"[..]);
    }

    #[test]
    fn a_well_known_type_needs_its_fields_but_not_its_file() {
        let encode = |fields: &str, input: &'static str| {
            let proto = format!(
                "syntax = 'proto3'; package google.protobuf; message Duration {{ {fields} }}
                service S {{ rpc One(Duration) returns (Duration); }}"
            );
            let method = method(json!({"proto": proto, "method": "google.protobuf.S/One"}));
            method.unwrap().encode(&input.into()).ok()
        };

        let usual = "int64 seconds = 1; int32 nanos = 2;";
        assert_eq!(encode(usual, r#""3s""#), Some(Bytes::from_static(b"\x08\x03")));
        assert_eq!(encode("", r#""3s""#), None);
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
