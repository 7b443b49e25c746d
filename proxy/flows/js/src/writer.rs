//! Writes JavaScript values as JSON. Unlike `JSON.stringify`, it refuses values that JSON would lose.

use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use json::DEPTH_MAX;

use crate::engine::{Slot, Type, Value};
use crate::error::{Failure, Thrown};
use crate::reader::{SAFE_INTEGER_MAX, plain_prefix};

/// The innermost parts of a longer path are left out of an error.
const PATH_PARTS_MAX: usize = 8;

/// Writes at most `bytes_max` bytes. `name` is the start of the path in an error.
pub(crate) fn write(value: &Value<'_>, name: &str, bytes_max: usize) -> Result<Vec<u8>, Failure> {
    let mut writer = Writer { out: Vec::with_capacity(256), bytes_max };
    match writer.value(value, 0) {
        Ok(()) => Ok(writer.out),
        Err(Stop::Thrown) => Err(Failure::Thrown),
        Err(Stop::TooLarge) => Err(too_large(value.engine().meter().limits.result_bytes)),
        Err(Stop::Invalid { problem, path }) => {
            let path: String = path.into_iter().rev().take(PATH_PARTS_MAX).collect();
            Err(Failure::result(format!("`{name}{path}` {problem}")))
        }
    }
}

pub(crate) fn too_large(bytes_max: usize) -> Failure {
    Failure::result(format!(
        "the function's result is larger than the limit of {bytes_max} bytes; return less data"
    ))
}

enum Stop {
    Thrown,
    TooLarge,
    /// The path lists the innermost part first.
    Invalid {
        problem: &'static str,
        path: Vec<String>,
    },
}

impl Stop {
    fn invalid(problem: &'static str) -> Self {
        Self::Invalid { problem, path: Vec::new() }
    }

    fn inside(mut self, part: String) -> Self {
        if let Self::Invalid { path, .. } = &mut self {
            path.push(part);
        }
        self
    }
}

impl From<Thrown> for Stop {
    fn from(_: Thrown) -> Self {
        Self::Thrown
    }
}

struct Writer {
    out: Vec<u8>,
    bytes_max: usize,
}

impl Writer {
    fn value(&mut self, value: &Value<'_>, depth: usize) -> Result<(), Stop> {
        self.typed(value, value.kind(), depth)
    }

    fn typed(&mut self, value: &Value<'_>, kind: Type, depth: usize) -> Result<(), Stop> {
        match kind {
            Type::Undefined | Type::Null | Type::Symbol | Type::Function => self.push(b"null"),
            Type::Boolean(true) => self.push(b"true"),
            Type::Boolean(false) => self.push(b"false"),
            Type::Number(number) => self.number(number)?,
            Type::BigInt => self.push(&value.text()?),
            Type::String => self.string(&value.text()?),
            Type::Bytes => self.string(BASE64.encode(value.to_bytes()?).as_bytes()),
            Type::Promise => {
                return Err(Stop::invalid("is a promise; functions must be synchronous"));
            }
            Type::Collection => {
                return Err(Stop::invalid(
                    "is a Map or a Set, which JSON cannot hold; convert it with Object.fromEntries or Array.from",
                ));
            }
            Type::Array => self.array(value, deeper(depth)?)?,
            Type::Object => self.object(value, depth)?,
        }
        if self.out.len() > self.bytes_max { Err(Stop::TooLarge) } else { Ok(()) }
    }

    fn array(&mut self, array: &Value<'_>, depth: usize) -> Result<(), Stop> {
        self.out.push(b'[');
        for index in 0..array.length()? {
            if index > 0 {
                self.out.push(b',');
            }
            let element = array.element(index)?;
            self.value(&element, depth).map_err(|stop| stop.inside(format!("[{index}]")))?;
        }
        self.out.push(b']');
        Ok(())
    }

    fn object(&mut self, object: &Value<'_>, depth: usize) -> Result<(), Stop> {
        let to_json = object.get(c"toJSON")?;
        if to_json.kind() != Type::Function {
            return self.members(object, depth);
        }
        let replacement = to_json.call_on(object, [])?;
        match replacement.kind() {
            Type::Object => self.members(&replacement, depth),
            kind => self.typed(&replacement, kind, depth),
        }
    }

    fn members(&mut self, object: &Value<'_>, depth: usize) -> Result<(), Stop> {
        let engine = object.engine();
        if object.has_class_of(&engine.kept(Slot::RawJson)) {
            self.push(&object.get(c"rawJSON")?.text()?);
            return Ok(());
        }
        let depth = deeper(depth)?;
        self.out.push(b'{');
        let start = self.out.len();
        for property in object.properties()? {
            let (name, value) = property?;
            let kind = value.kind();
            if matches!(kind, Type::Undefined | Type::Symbol | Type::Function) {
                // Omitted properties do not count toward the size limit, so the time limit must bound them.
                engine.add_work(16)?;
                continue;
            }
            if self.out.len() > start {
                self.out.push(b',');
            }
            self.string(&name);
            self.out.push(b':');
            self.typed(&value, kind, depth).map_err(|stop| {
                stop.inside(format!(".{:.64}", name.lossy().escape_debug().to_string()))
            })?;
        }
        self.out.push(b'}');
        Ok(())
    }

    fn number(&mut self, number: f64) -> Result<(), Stop> {
        let integer = number as i64;
        if integer as f64 == number && integer.unsigned_abs() <= SAFE_INTEGER_MAX {
            self.push(itoa::Buffer::new().format(integer).as_bytes());
        } else if !number.is_finite() {
            return Err(Stop::invalid(
                "is NaN or infinite, which JSON cannot hold; check for a missing field or a division by zero",
            ));
        } else if number.fract() == 0.0 && number.abs() < 1e21 {
            write!(self.out, "{number}").expect("writing to a vector succeeds");
        } else {
            serde_json::to_writer(&mut self.out, &number).expect("writing to a vector succeeds");
        }
        Ok(())
    }

    fn string(&mut self, text: &[u8]) {
        self.out.push(b'"');
        let mut rest = text;
        let may_have_surrogates = !text.is_ascii();
        while may_have_surrogates
            && let Some(at) = rest.windows(3).position(|it| it[0] == 0xed && it[1] >= 0xa0)
        {
            self.escaped(&rest[..at]);
            self.unit(0xd000 | u16::from(rest[at + 1] & 63) << 6 | u16::from(rest[at + 2] & 63));
            rest = &rest[at + 3..];
        }
        self.escaped(rest);
        self.out.push(b'"');
    }

    fn escaped(&mut self, mut text: &[u8]) {
        loop {
            let (plain, rest) = text.split_at(plain_prefix(text));
            self.push(plain);
            let Some((&byte, rest)) = rest.split_first() else { return };
            match byte {
                b'"' | b'\\' => self.push(&[b'\\', byte]),
                b'\n' => self.push(b"\\n"),
                b'\r' => self.push(b"\\r"),
                b'\t' => self.push(b"\\t"),
                _ => self.unit(byte.into()),
            }
            if self.out.len() > self.bytes_max {
                return;
            }
            text = rest;
        }
    }

    fn unit(&mut self, unit: u16) {
        write!(self.out, "\\u{unit:04x}").expect("writing to a vector succeeds");
    }

    fn push(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }
}

fn deeper(depth: usize) -> Result<usize, Stop> {
    const _: () = assert!(DEPTH_MAX == 128, "the message states the limit");
    if depth < DEPTH_MAX {
        return Ok(depth + 1);
    }
    Err(Stop::invalid("contains itself, or is nested more than 128 levels deep"))
}
