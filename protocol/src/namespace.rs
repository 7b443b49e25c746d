//! Adds a namespace to the names of topics and groups, and removes it, as RocketMQ's clients do.

use crate::name::{DEAD_LETTER_PREFIX, RETRY_PREFIX};

/// The characters between the group and the topic in the two spellings of a pop retry topic.
pub const POP_SEPARATORS: [char; 2] = ['_', '+'];

/// Returns the full name of a topic or group. A pop retry topic needs [`pop_retry_topic`] instead.
pub fn add(namespace: Option<&str>, name: &str) -> String {
    let (prefix, rest) = split_prefix(name);
    namespace.map_or_else(|| name.to_owned(), |namespace| format!("{prefix}{namespace}%{rest}"))
}

/// Returns the name without the namespace, or `None` if it is not in this namespace.
pub fn remove(namespace: Option<&str>, full: &str) -> Option<String> {
    let Some(namespace) = namespace else { return Some(full.to_owned()) };
    let (prefix, rest) = split_prefix(full);
    let rest = rest.strip_prefix(namespace)?.strip_prefix('%')?;
    // A pop retry topic has the namespace before its group and before its topic.
    let of_pop = POP_SEPARATORS.iter().filter(|_| prefix == RETRY_PREFIX).find_map(|separator| {
        let (group, topic) = rest.split_once(&format!("{separator}{namespace}%"))?;
        Some(format!("{prefix}{group}{separator}{topic}"))
    });
    Some(of_pop.unwrap_or_else(|| format!("{prefix}{rest}")))
}

/// Returns the full name of the topic in which Apache RocketMQ keeps the retries of a group that pops.
pub fn pop_retry_topic(
    namespace: Option<&str>,
    group: &str,
    separator: char,
    topic: &str,
) -> String {
    format!("{RETRY_PREFIX}{}{separator}{}", add(namespace, group), add(namespace, topic))
}

fn split_prefix(name: &str) -> (&str, &str) {
    let prefix = [RETRY_PREFIX, DEAD_LETTER_PREFIX].into_iter().find(|it| name.starts_with(it));
    name.split_at(prefix.map_or(0, str::len))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_namespace_follows_the_prefix_of_retries_and_dead_letters() {
        for (name, full) in [("t", "n%t"), ("%RETRY%g_1", "%RETRY%n%g_1"), ("%DLQ%g", "%DLQ%n%g")] {
            assert_eq!(add(Some("n"), name), full);
            assert_eq!(remove(Some("n"), full).as_deref(), Some(name));
            assert_eq!(remove(Some("other"), full), None);
            assert_eq!((add(None, full), remove(None, full)), (full.into(), Some(full.into())));
        }
        assert_eq!(remove(Some("n"), "nn%t"), None);
    }

    #[test]
    fn a_pop_retry_topic_has_the_namespace_twice() {
        for separator in POP_SEPARATORS {
            let full = pop_retry_topic(Some("n"), "g_1", separator, "t_1");
            assert_eq!(full, format!("%RETRY%n%g_1{separator}n%t_1"));
            assert_eq!(remove(Some("n"), &full), Some(format!("%RETRY%g_1{separator}t_1")));
        }
    }
}
