//! Formats the ids and names that are made for each message.

use std::fmt::{Arguments, Write as _};

/// Like `format!`, with room for `usual_bytes`. `format!` reserves room only for the literal parts of its text, and
/// then moves the text each time that it grows.
pub fn formatted(usual_bytes: usize, arguments: Arguments<'_>) -> String {
    let mut text = String::with_capacity(usual_bytes);
    text.write_fmt(arguments).expect("writing to a string does not fail");
    text
}
