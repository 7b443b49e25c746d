//! Bytes as hexadecimal digits.

/// Two large digits for each byte, as ids and checksums of the protocol have them.
pub fn upper(bytes: &[u8]) -> String {
    digits(bytes, b"0123456789ABCDEF")
}

pub fn lower(bytes: &[u8]) -> String {
    digits(bytes, b"0123456789abcdef")
}

fn digits(bytes: &[u8], digits: &[u8; 16]) -> String {
    let pair = |byte: &u8| [digits[usize::from(byte >> 4)], digits[usize::from(byte & 15)]];
    let pairs: Vec<[u8; 2]> = bytes.iter().map(pair).collect();
    String::from_utf8(pairs.into_flattened()).expect("the digits are ASCII")
}

/// The bytes that pairs of digits stand for, large or small; nothing where anything else stands among them.
pub fn read(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|value| value as u8);
    let pairs = text.as_bytes().chunks(2);
    pairs.map(|pair| Some(digit(pair[0])? << 4 | digit(*pair.get(1)?)?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_back_from_their_digits() {
        let bytes = [0, 0x1F, 0xA0, 0xFF];
        assert_eq!((&*upper(&bytes), &*lower(&bytes)), ("001FA0FF", "001fa0ff"));
        for (text, expected) in [
            ("001fA0FF", Some(&bytes[..])),
            ("", Some(&[])),
            ("0", None),
            ("0g", None),
            ("é", None),
        ] {
            assert_eq!(read(text).as_deref(), expected, "{text}");
        }
    }
}
