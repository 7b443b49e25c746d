//! Byte strings with a length prefix, from which internal records are built.

use bytes::{Buf as _, BufMut as _, Bytes};

pub(crate) fn put(buffer: &mut Vec<u8>, part: &[u8]) {
    buffer.put_u32(u32::try_from(part.len()).expect("no part has 4 GiB"));
    buffer.extend_from_slice(part);
}

/// Removes the next byte string from a buffer. Returns `None` if the buffer ends early.
pub(crate) fn take<'a>(buffer: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = buffer.try_get_u32().ok()? as usize;
    buffer.split_off(..length)
}

/// Cuts bytes into parts of at most `bytes_max` bytes. No part is empty.
pub(crate) fn parts(bytes: &Bytes, bytes_max: usize) -> impl Iterator<Item = Bytes> {
    bytes.chunks(bytes_max).map(|part| bytes.slice_ref(part))
}
