//! Finds the special bytes of JSON strings, eight bytes at a time. Header strings are too short for a call of `memchr`.

const ONES: u64 = u64::from_le_bytes([1; 8]);
const HIGH_BITS: u64 = ONES << 7;

/// The position of the first quote or backslash.
#[inline(always)]
pub(super) fn quote_or_backslash(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    while let Some(word) = text[at..].first_chunk() {
        let found = delimiters(u64::from_le_bytes(*word));
        if found != 0 {
            return Some(at | (found.trailing_zeros() as usize / 8));
        }
        at += 8;
    }
    in_last_bytes(text, at)
}

#[cold]
fn in_last_bytes(text: &[u8], from: usize) -> Option<usize> {
    (from..text.len()).find(|at| matches!(text[*at], b'"' | b'\\'))
}

/// Whether the text is ASCII and needs no escape.
#[inline(always)]
pub(super) fn is_plain_ascii(text: &[u8]) -> bool {
    let is_plain = |word: &[u8; 8]| {
        let word = u64::from_le_bytes(*word);
        (word & HIGH_BITS) | below(word, b' ') | delimiters(word) == 0
    };
    match text.last_chunk() {
        Some(last) => is_plain(last) && text[..text.len() - 1].as_chunks().0.iter().all(is_plain),
        None => {
            text.iter().all(|byte| (b' '..0x80).contains(byte) && !matches!(byte, b'"' | b'\\'))
        }
    }
}

#[inline]
fn delimiters(word: u64) -> u64 {
    below(word ^ (ONES * u64::from(b'"')), 1) | below(word ^ (ONES * u64::from(b'\\')), 1)
}

/// Returns 0 if no byte is less than `limit`. Otherwise the lowest set bit is in the first such byte.
#[inline]
fn below(word: u64, limit: u8) -> u64 {
    word.wrapping_sub(ONES * u64::from(limit)) & !word & HIGH_BITS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pair_of_bytes_is_classified_correctly_at_every_position() {
        for (pair, at) in (0..=u16::MAX).flat_map(|pair| (0..10).map(move |at| (pair, at))) {
            let mut text = [b'a'; 11];
            text[at..at + 2].copy_from_slice(&pair.to_le_bytes());
            let first = text.iter().position(|byte| matches!(byte, b'"' | b'\\'));
            assert_eq!(quote_or_backslash(&text), first, "{text:?}");
            let is_plain = first.is_none() && text.iter().all(|byte| (32..128).contains(byte));
            assert_eq!(is_plain_ascii(&text), is_plain, "{text:?}");
            assert_eq!(is_plain_ascii(&text[at..at + 2]), is_plain, "{text:?}");
        }
    }
}
