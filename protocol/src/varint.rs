//! Integers of variable length (LEB128), as Protobuf, Avro, Kafka and our stored formats have them.
//!
//! Each byte holds seven bits, the lowest first. Its high bit says that another byte follows. A
//! signed integer is first put into zigzag form, so that a small negative number is short too.

/// The size of the longest integer.
pub const BYTES_MAX: usize = 10;

/// Appends an unsigned integer.
#[inline]
pub fn put(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends a signed integer.
#[inline]
pub fn put_signed(out: &mut Vec<u8>, value: i64) {
    put(out, to_zigzag(value));
}

/// Removes an unsigned integer from the start of `input`.
///
/// Returns `None` if the integer does not end within `input` or within [`BYTES_MAX`] bytes. Padding
/// with zeros is accepted, and bits beyond the 64th are dropped.
#[inline]
pub fn get(input: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for index in 0..BYTES_MAX {
        let byte = *input.split_off_first()?;
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Like [`get`], for a signed integer.
#[inline]
pub fn get_signed(input: &mut &[u8]) -> Option<i64> {
    get(input).map(from_zigzag)
}

/// The number of bytes that [`put`] appends.
#[inline]
pub fn size(value: u64) -> usize {
    (value | 1).ilog2() as usize / 7 + 1
}

/// The number of bytes that [`put_signed`] appends.
#[inline]
pub fn signed_size(value: i64) -> usize {
    size(to_zigzag(value))
}

/// Maps 0, -1, 1, -2, … to 0, 1, 2, 3, ….
#[inline]
pub fn to_zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

/// The inverse of [`to_zigzag`].
#[inline]
pub fn from_zigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsigned_integer_has_seven_bits_in_each_byte() {
        for (value, bytes) in [
            (0, &b"\x00"[..]),
            (127, b"\x7f"),
            (128, b"\x80\x01"),
            (300, b"\xac\x02"),
            (16_383, b"\xff\x7f"),
            (16_384, b"\x80\x80\x01"),
            (u64::MAX, b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        ] {
            let mut out = Vec::new();
            put(&mut out, value);

            assert_eq!(out, bytes, "{value}");
            assert_eq!(size(value), bytes.len(), "{value}");
            assert_eq!(get(&mut &out[..]), Some(value));
        }
    }

    #[test]
    fn a_signed_integer_is_in_zigzag_form() {
        for (value, bytes) in [
            (0, &b"\x00"[..]),
            (-1, b"\x01"),
            (1, b"\x02"),
            (-64, b"\x7f"),
            (64, b"\x80\x01"),
            (i64::MAX, b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
            (i64::MIN, b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        ] {
            let mut out = Vec::new();
            put_signed(&mut out, value);

            assert_eq!(out, bytes, "{value}");
            assert_eq!(signed_size(value), bytes.len(), "{value}");
            assert_eq!(get_signed(&mut &out[..]), Some(value));
        }
    }

    #[test]
    fn reading_stops_at_the_last_byte_or_after_ten() {
        for (mut input, value, unread) in [
            (&b""[..], None, 0),
            (b"\x80", None, 0),
            (b"\x01\x02", Some(1), 1),
            (b"\x81\x80\x00", Some(1), 0),
            (b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x7f", Some(u64::MAX), 0),
            (b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x80\x00", None, 1),
        ] {
            assert_eq!(get(&mut input), value);
            assert_eq!(input.len(), unread);
        }
    }
}
