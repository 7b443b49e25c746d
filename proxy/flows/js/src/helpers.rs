//! The functions for bytes, hashes and formatted times that scripts can call.

use jiff::Timestamp;
use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use md5::{Digest as _, Md5};
use ring::{digest, hmac};

use crate::engine::{Call, Native, Type, Value};
use crate::error::Thrown;

const FORMAT_BYTES_MAX: usize = 256;

pub(crate) const ALL: [(&str, Native); 6] = [
    ("encodeUtf8", |call| call.engine.bytes(&bytes(call, 0)?)),
    ("decodeUtf8", |call| call.engine.string(&*String::from_utf8_lossy(&bytes(call, 0)?))),
    ("hash", hash),
    ("hmac", sign),
    ("formatTime", format_time),
    ("parseTime", parse_time),
];

/// `hash(algorithm, data)`
fn hash<'a>(call: &Call<'a>) -> Result<Value<'a>, Thrown> {
    let data = bytes(call, 1)?;
    let algorithm = match &*text(call, 0)? {
        "md5" => return hex(call, &Md5::digest(&data)),
        "sha1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        "sha256" => &digest::SHA256,
        "sha512" => &digest::SHA512,
        _ => return Err(call.engine.throw("the algorithm must be md5, sha1, sha256 or sha512")),
    };
    hex(call, digest::digest(algorithm, &data).as_ref())
}

/// `hmac(algorithm, key, data)`
fn sign<'a>(call: &Call<'a>) -> Result<Value<'a>, Thrown> {
    let algorithm = match &*text(call, 0)? {
        "sha1" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        "sha256" => hmac::HMAC_SHA256,
        "sha512" => hmac::HMAC_SHA512,
        _ => return Err(call.engine.throw("the algorithm must be sha1, sha256 or sha512")),
    };
    let key = hmac::Key::new(algorithm, &bytes(call, 1)?);
    hex(call, hmac::sign(&key, &bytes(call, 2)?).as_ref())
}

/// `formatTime(milliseconds, format, zone)`
fn format_time<'a>(call: &Call<'a>) -> Result<Value<'a>, Thrown> {
    let time = match call.argument(0).kind() {
        Type::Number(ms) if ms.is_finite() => Timestamp::from_millisecond(ms as i64).ok(),
        _ => None,
    };
    let time = time.ok_or_else(|| call.engine.throw("the time is not a valid date"))?;
    let formatted = strtime::format(format(call)?, &time.to_zoned_datetime(zone(call)?));
    call.engine.string(formatted.map_err(|error| call.engine.throw(&error.to_string()))?)
}

/// `parseTime(text, format, zone)` returns milliseconds. An offset in the text overrides the zone.
fn parse_time<'a>(call: &Call<'a>) -> Result<Value<'a>, Thrown> {
    let zone = zone(call)?;
    let time = strtime::parse(format(call)?, text(call, 0)?).and_then(|parsed| {
        parsed.to_timestamp().or_else(|_| zone.to_timestamp(parsed.to_datetime()?))
    });
    let time = time.map_err(|error| call.engine.throw(&error.to_string()))?;
    Ok(call.engine.number(time.as_millisecond() as f64))
}

fn format(call: &Call<'_>) -> Result<String, Thrown> {
    let format = text(call, 1)?;
    if format.len() > FORMAT_BYTES_MAX {
        return Err(call
            .engine
            .throw(&format!("the format is longer than {FORMAT_BYTES_MAX} bytes")));
    }
    Ok(format)
}

fn zone(call: &Call<'_>) -> Result<TimeZone, Thrown> {
    let name = text(call, 2)?;
    TimeZone::get(&name).map_err(|_| {
        call.engine
            .throw(&format!("unknown time zone `{name:.64}`; use a name such as Asia/Shanghai"))
    })
}

fn text(call: &Call<'_>, index: usize) -> Result<String, Thrown> {
    Ok(String::from_utf8_lossy(&bytes(call, index)?).into_owned())
}

/// Returns the contents of a `Uint8Array`, or the text of a string or number in UTF-8.
fn bytes(call: &Call<'_>, index: usize) -> Result<Vec<u8>, Thrown> {
    let value = call.argument(index);
    let bytes = match value.kind() {
        Type::Bytes => value.to_bytes()?,
        Type::String | Type::Number(_) | Type::BigInt => value.text()?.lossy().as_bytes().to_vec(),
        Type::Object if value.get(c"rawJSON")?.kind() == Type::String => {
            value.get(c"rawJSON")?.text()?.to_vec()
        }
        _ => {
            let message =
                format!("argument {} must be a string, a number or a Uint8Array", index + 1);
            return Err(call.engine.throw(&message));
        }
    };
    call.engine.add_work(bytes.len())?;
    Ok(bytes)
}

fn hex<'a>(call: &Call<'a>, bytes: &[u8]) -> Result<Value<'a>, Thrown> {
    call.engine.string(const_hex::encode(bytes))
}
