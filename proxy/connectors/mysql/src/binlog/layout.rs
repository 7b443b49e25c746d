//! Reads one value of a row image, and returns the bytes that the snapshot's `SELECT` gets for it.

use std::borrow::Cow;

use super::cursor::{Cursor, Decoded, malformed};
use super::{json, packed};

/// The way in which a row image stores the values of a column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Layout {
    Signed(usize),
    Unsigned(usize),
    Year,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Bits(usize),
    Date,
    /// The times have this many fractional digits, at most six.
    Time(u8),
    DateTime(u8),
    Timestamp(u8),
    /// Bytes behind a length of `prefix` bytes. The log omits the zeros that fill a `BINARY` to its `width`.
    Bytes {
        prefix: usize,
        width: usize,
    },
    /// The same for MariaDB's `COMPRESSED`. A first byte of zero means that the others are not compressed.
    Compressed {
        prefix: usize,
    },
    Json {
        prefix: usize,
    },
    Enum {
        bytes: usize,
        labels: Vec<Vec<u8>>,
    },
    Set {
        bytes: usize,
        labels: Vec<Vec<u8>>,
        comma: &'static [u8],
    },
}

impl Layout {
    pub(crate) fn skip<'a>(&'a self, input: &mut Cursor<'a>) -> Decoded<()> {
        match self {
            Self::Compressed { prefix } | Self::Json { prefix } => {
                input.prefixed(*prefix).map(drop)
            }
            Self::Enum { bytes, .. } => input.take(*bytes).map(drop),
            _ => self.read(input).map(drop),
        }
    }

    pub(crate) fn read<'a>(&'a self, input: &mut Cursor<'a>) -> Decoded<Cow<'a, [u8]>> {
        let text = match self {
            Self::Signed(bytes) => input.signed(*bytes)?.to_string(),
            Self::Unsigned(bytes) => input.little(*bytes)?.to_string(),
            Self::Year => match input.little(1)? {
                0 => "0".to_owned(),
                year => (1900 + year).to_string(),
            },
            Self::Float => format!("{:e}", f64::from(f32::from_bits(input.little(4)? as u32))),
            Self::Double => format!("{:e}", f64::from_bits(input.little(8)?)),
            Self::Decimal { precision, scale } => packed::decimal(input, *precision, *scale)?,
            Self::Bits(bytes) => input.big(*bytes)?.to_string(),
            Self::Date => {
                let date = input.little(3)?;
                packed::date(date >> 9, date >> 5 & 15, date & 31)
            }
            Self::Time(digits) => time(input, *digits)?,
            Self::DateTime(digits) => {
                let seconds = input.big(5)? & ((1 << 39) - 1);
                packed::datetime(seconds << 24 | micros(input, *digits)?, *digits)
            }
            Self::Timestamp(digits) => {
                packed::timestamp(input.big(4)?, micros(input, *digits)?, *digits)?
            }
            Self::Json { prefix } => json::text(input.prefixed(*prefix)?)?,
            Self::Bytes { prefix, width } => {
                let mut bytes = Cow::Borrowed(input.prefixed(*prefix)?);
                if bytes.len() < *width {
                    bytes.to_mut().resize(*width, 0);
                }
                return Ok(bytes);
            }
            Self::Compressed { prefix } => {
                return match input.prefixed(*prefix)? {
                    [0, plain @ ..] => Ok(plain.into()),
                    stored => Cursor(stored).rest(!stored.is_empty()),
                };
            }
            Self::Enum { bytes, labels } => {
                // Zero is the empty string that replaces an invalid value outside strict mode.
                let Some(index) = (input.little(*bytes)? as usize).checked_sub(1) else {
                    return Ok(Cow::Borrowed(&[]));
                };
                return labels.get(index).map(|it| Cow::Borrowed(&it[..])).ok_or_else(malformed);
            }
            Self::Set { bytes, labels, comma } => {
                let bits = input.little(*bytes)?;
                let mut members = Vec::new();
                for (_, label) in (0..64).zip(labels).filter(|(bit, _)| bits >> bit & 1 == 1) {
                    if !members.is_empty() {
                        members.extend_from_slice(comma);
                    }
                    members.extend_from_slice(label);
                }
                return Ok(members.into());
            }
        };
        Ok(text.into_bytes().into())
    }
}

/// The number of bytes of a fraction, and the microseconds in one of its units.
fn fraction(digits: u8) -> (usize, u64) {
    let bytes = digits.div_ceil(2);
    (bytes.into(), 100_u64.pow(3 - u32::from(bytes)))
}

fn micros(input: &mut Cursor<'_>, digits: u8) -> Decoded<u64> {
    let (bytes, unit) = fraction(digits);
    Ok(input.big(bytes)? * unit)
}

/// The seconds and their fraction form one biased integer, so a negative time has to be negated as a whole.
fn time(input: &mut Cursor<'_>, digits: u8) -> Decoded<String> {
    let (bytes, unit) = fraction(digits);
    let bits = 8 * bytes;
    let value = input.big(3 + bytes)? as i64 - (0x80_0000_i64 << bits);
    let size = value.unsigned_abs();
    let packed = (size >> bits << 24 | ((size & ((1 << bits) - 1)) * unit)) as i64;
    Ok(packed::time(packed * value.signum(), digits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_select_returns_them() {
        let cases: [(Layout, &[u8], &[u8]); 9] = [
            (Layout::Signed(3), b"\xfb\xff\xff", b"-5"),
            (Layout::Unsigned(3), b"\xfb\xff\xff", b"16777211"),
            (Layout::Time(2), b"\x7f\xff\xfe\xf6", b"-00:00:01.10"),
            (Layout::Time(2), b"\x7f\xff\xff\xff", b"-00:00:00.01"),
            (Layout::Time(0), b"\xb4\x6e\xfb", b"838:59:59"),
            (Layout::Timestamp(1), b"\0\0\0\0\0", b"0000-00-00 00:00:00.0"),
            (Layout::DateTime(0), b"\x80\0\0\0\0", b"0000-00-00 00:00:00"),
            (Layout::Bytes { prefix: 1, width: 3 }, b"\x01a", b"a\0\0"),
            (
                Layout::Decimal { precision: 14, scale: 4 },
                b"\x7e\xf2\x04\xc7\x2d\xfb\x2d",
                b"-1234567890.1234",
            ),
        ];
        for (layout, image, text) in cases {
            let mut input = Cursor(image);
            assert_eq!(&*layout.read(&mut input).unwrap(), text, "{layout:?}");
            assert!(input.is_empty(), "{layout:?}");
            assert!(layout.read(&mut Cursor(&image[..image.len() - 1])).is_err(), "{layout:?}");
        }
    }
}
