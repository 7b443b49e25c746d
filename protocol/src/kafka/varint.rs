//! Kafka's integers of variable length, and the byte strings of a record, whose lengths are such integers.

/// Appends a signed integer in zigzag form.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, value: i64) {
    put_unsigned(out, ((value << 1) ^ (value >> 63)) as u64);
}

#[inline]
pub fn put_unsigned(out: &mut Vec<u8>, mut rest: u64) {
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Appends a key, a value or a part of a header. Null has the length -1.
#[inline]
pub fn put_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    put_varint(out, field.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(field.unwrap_or_default());
}

/// Returns the integer at the start of `bytes`, and its size.
#[inline]
pub fn unsigned(bytes: &[u8]) -> Option<(u64, usize)> {
    let mut value = 0;
    for (index, byte) in bytes.iter().copied().take(10).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some((value, index + 1));
        }
    }
    None
}

/// Converts an integer from zigzag form.
#[inline]
pub fn signed(zigzag: u64) -> i64 {
    (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64)
}

/// Removes a field from the start of `bytes`. The outer `None` means that the field is incomplete.
pub(super) fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let (length, size) = unsigned(bytes)?;
    *bytes = &bytes[size..];

    let Ok(length) = usize::try_from(signed(length)) else { return Some(None) };
    bytes.split_off(..length).map(Some)
}
