//! PEM files as editors and operating systems save them.

/// The text of a PEM file, which may have been joined from files that were saved in different ways.
///
/// A PEM parser skips a block unless its first line starts with `-----BEGIN`. PEM is ASCII, so this function turns
/// byte-order marks into line ends, drops the zero bytes of UTF-16, and adds the line end that a part lacked.
pub fn pem(bytes: &[u8]) -> String {
    let letters = bytes.iter().filter(|byte| **byte != 0);
    let text: String =
        letters.map(|&it| if it.is_ascii() { char::from(it) } else { '\n' }).collect();
    text.replace("----------BEGIN ", "-----\n-----BEGIN ")
}

/// The content of the file that the variable `SSL_CERT_FILE` names, as [`pem`] returns it, or an empty text. The loader
/// of the system's authorities reads this file too, but skips a certificate behind a byte-order mark.
pub fn pem_of_ssl_cert_file() -> String {
    let file = std::env::var_os("SSL_CERT_FILE").and_then(|path| std::fs::read(path).ok());
    pem(&file.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_block_of_a_joined_pem_file_starts_a_line() {
        let block = "-----BEGIN X-----\r\nAAAA\r\n-----END X-----";
        let wide = format!("\u{feff}{block}\r\n");
        let wide: Vec<u8> = wide.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let joined = [format!("\u{feff}{block}\n\u{feff}{block}{block}").into_bytes(), wide];
        let text = pem(&joined.concat());
        assert_eq!(text.lines().filter(|it| *it == "-----BEGIN X-----").count(), 4, "{text}");
    }
}
