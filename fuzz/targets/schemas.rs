//! The targets for Avro, Protobuf and JSON Schema: bodies with fixed schemas, and the schemas themselves.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use formats::{Codec, Decoder, Format, FormatKind, Framing};

use super::{Target, check_json, parts};

pub(super) const TARGETS: &[(&str, Target)] = &[
    ("avro", avro),
    ("avro_schema", avro_schema),
    ("subject", subject),
    ("protobuf", protobuf),
    ("protobuf_schema", protobuf_schema),
    ("protobuf_descriptors", protobuf_descriptors),
];

macro_rules! golden {
    ($name:literal) => {
        include_str!(concat!("../../proxy/events/formats/tests/golden/", $name))
    };
}

static PAYMENT: LazyLock<Decoder> = LazyLock::new(|| {
    let earlier = vec![golden!("payment-v1.avsc").to_owned()];
    compile(&Format { earlier, ..avro_format(golden!("payment.avsc")) })
});
static ORDER: LazyLock<Decoder> = LazyLock::new(|| {
    compile(&Format {
        message: Some("Order".to_owned()),
        ..protobuf_format(golden!("order.proto"))
    })
});
static LEGACY: LazyLock<Decoder> =
    LazyLock::new(|| compile(&protobuf_format(golden!("legacy.proto"))));

fn avro(body: &[u8]) -> bool {
    decode(&PAYMENT, body)
}

fn protobuf(body: &[u8]) -> bool {
    let is_order = decode(&ORDER, body);
    let is_legacy = decode(&LEGACY, body);
    is_order || is_legacy
}

/// The input is a schema and a body.
fn avro_schema(input: &[u8]) -> bool {
    let (text, body) = parts(input);
    avro_format(&String::from_utf8_lossy(text)).compile().is_ok_and(|it| decode(&it, body))
}

/// The input is a schema and a body with Confluent's prefix.
fn protobuf_schema(input: &[u8]) -> bool {
    let (text, body) = parts(input);
    let mut format = protobuf_format(&String::from_utf8_lossy(text));
    format.framing = Some(Framing::Confluent);
    format.compile().is_ok_and(|it| decode(&it, body))
}

fn protobuf_descriptors(input: &[u8]) -> bool {
    formats::read_descriptor_set(input).is_ok()
}

/// The input is a digit for the format, a schema of the registry, and JSON to encode.
fn subject(input: &[u8]) -> bool {
    let ([digit, text @ ..], json) = parts(input) else { return false };
    let text = String::from_utf8_lossy(text);
    let (kind, imports) = match digit {
        b'0' => (FormatKind::Avro, avro_format("").imports),
        b'1' => (FormatKind::Protobuf, protobuf_format("").imports),
        _ => (FormatKind::Json, BTreeMap::from([("a.json".to_owned(), text.to_string())])),
    };
    let Ok(codec) = Codec::new(kind, &text, &imports) else { return false };
    let stored = Codec::new(kind, codec.text(), &imports).expect("the stored text compiles");
    assert_eq!(stored.canonical(), codec.canonical());
    let message = Some("Order").filter(|it| codec.text().contains(it));
    drop((codec.mistakes(), codec.details(), codec.json_schema(message), codec.serialized()));
    codec.incompatibilities(Default::default(), &stored);
    let Ok(body) = codec.encode(1, &String::from_utf8_lossy(json), message) else { return false };
    codec.decode(&body[5..]).map(|json| check_json(&json)).is_ok()
}

fn avro_format(text: &str) -> Format {
    let imports = BTreeMap::from([("address".to_owned(), golden!("address.avsc").to_owned())]);
    Format { avro: Some(text.to_owned()), imports, ..Format::default() }
}

fn protobuf_format(text: &str) -> Format {
    let money = ("shop/money.proto".to_owned(), golden!("shop/money.proto").to_owned());
    Format {
        protobuf: Some(text.to_owned()),
        imports: BTreeMap::from([money]),
        ..Format::default()
    }
}

fn compile(format: &Format) -> Decoder {
    format.compile().expect("the golden schemas are valid")
}

fn decode(decoder: &Decoder, body: &[u8]) -> bool {
    let Ok(json) = decoder.decode(body) else { return false };
    check_json(&json);
    true
}
