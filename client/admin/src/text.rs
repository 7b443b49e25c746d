//! Parts of the sentences that people read.

use std::fmt::Display;

/// A number with its noun, such as `1 queue`, `2 queues` or `2 buses`.
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let ending = match count.as_str() {
        "1" => "",
        _ if noun.ends_with('s') => "es",
        _ => "s",
    };
    format!("{count} {noun}{ending}")
}
