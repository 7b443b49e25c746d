//! String literals of `.proto` text. Ids are derived from them, so their escapes must not change.

pub(super) fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|it| match it {
        '"' | '\\' => format!("\\{it}"),
        ..' ' => format!("\\{:03o}", it as u8),
        _ => it.to_string(),
    });
    format!("\"{}\"", String::from_iter(escaped))
}

pub(super) fn quoted_bytes(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}
