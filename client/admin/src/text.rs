//! Parts of the sentences that people read.

use std::fmt::Display;

/// A number with its noun, such as `1 queue`, `2 queues`, `2 buses` or `2 retries`.
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    let (stem, ending) = match noun.strip_suffix('y') {
        _ if count == "1" => (noun, ""),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => (stem, "ies"),
        _ if noun.ends_with('s') => (noun, "es"),
        _ => (noun, "s"),
    };
    format!("{count} {stem}{ending}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_noun_agrees_with_its_number() {
        for (count, noun, expected) in [
            (0, "queue", "0 queues"),
            (1, "retry", "1 retry"),
            (2, "retry", "2 retries"),
            (2, "day", "2 days"),
            (2, "bus", "2 buses"),
        ] {
            assert_eq!(counted(count, noun), expected);
        }
    }
}
