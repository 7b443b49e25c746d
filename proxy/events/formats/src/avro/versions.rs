//! Reads a body that has no schema id with all versions that may have written it.

use super::decode;
use super::schema::Schema;

const SINGLE_OBJECT_MARKER: [u8; 2] = [0xc3, 0x01];
const TWO_READINGS: &str = "several versions of the Avro schema read the body differently, and the body does not \
    identify its version; register the writer's schema and send its id in Confluent's prefix, or remove the \
    versions that wrote no stored message";

/// The JSON on which all versions that can read a body agree. If none can, the error is that of the first.
pub fn one_reading(
    mut readings: impl Iterator<Item = Result<String, String>>,
) -> Result<String, String> {
    let mut result = readings.next().ok_or("the schema has no version")?;
    for json in readings.flatten() {
        if result.is_ok_and(|it| it != json) {
            return Err(TWO_READINGS.to_owned());
        }
        result = Ok(json);
    }
    result
}

pub(super) fn readings(
    schemas: &[Schema],
    bytes: &[u8],
) -> impl Iterator<Item = Result<String, String>> {
    schemas.iter().map(move |it| decode::to_json(it, bytes))
}

/// Decodes a body with the schemas whose fingerprint it has, or else as a plain value.
pub(super) fn plain(schemas: &[Schema], body: &[u8]) -> Result<String, String> {
    let header = body.strip_prefix(&SINGLE_OBJECT_MARKER).and_then(<[u8]>::split_first_chunk);
    if let Some((fingerprint, rest)) = header {
        // A fingerprint ignores logical types, so versions with different scales share one.
        let named = schemas.iter().filter(|it| it.fingerprint.to_le_bytes() == *fingerprint);
        if named.clone().next().is_some() {
            return one_reading(named.map(|it| decode::to_json(it, rest)));
        }
        if readings(schemas, body).all(|it| it.is_err()) {
            return Err(
                "the body has the fingerprint of another schema; add that schema to the subject, \
                        or to the format's `earlier`"
                    .to_owned(),
            );
        }
    }
    one_reading(readings(schemas, body))
}
