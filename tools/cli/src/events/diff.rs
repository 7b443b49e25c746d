//! Lists the fields or lines in which two versions of a resource differ.

use std::collections::BTreeMap;

use serde_json::Value;

use super::numbers::to_json;

/// The top-level fields that a proxy maintains.
const MAINTAINED: [&str; 5] = ["createdMs", "losses", "modifiedMs", "scheduledMs", "warnings"];

/// For each differing field, a line with `-` and the old value, and a line with `+` and the new value.
pub(super) fn lines(before: &Value, after: &Value) -> Vec<String> {
    let mut fields = BTreeMap::<String, [Option<&Value>; 2]>::new();
    for (side, value) in [before, after].into_iter().enumerate() {
        flatten("", value, &mut |path, value| {
            fields.entry(path.to_owned()).or_default()[side] = Some(value);
        });
    }
    fields.retain(|path, [old, new]| old != new && !MAINTAINED.contains(&path.as_str()));
    let mut lines = Vec::new();
    for (path, [old, new]) in fields {
        lines.extend(old.map(|value| format!("  - {path}: {}", to_json(value))));
        lines.extend(new.map(|value| format!("  + {path}: {}", to_json(value))));
    }
    lines
}

/// All lines of two texts, with `-` before those that only the first has, and `+` before those of only the second.
pub(super) fn of_texts(before: &str, after: &str) -> Vec<String> {
    /// After a difference, the texts are aligned at the nearest equal lines within this distance.
    const DISTANCE_MAX: usize = 200;
    let [before, after] = [before, after].map(|it| Vec::from_iter(it.lines()));
    let mut old = &before[..];
    let mut new = &after[..];
    let mut lines = Vec::new();
    while !old.is_empty() || !new.is_empty() {
        let mut skips = (0..DISTANCE_MAX).flat_map(|sum| (0..=sum).map(move |it| (it, sum - it)));
        // A single equal line, such as a closing bracket, can be a coincidence.
        let is_aligned = |&(a, b): &(usize, usize)| {
            a < old.len()
                && old.get(a) == new.get(b)
                && (a + b == 0 || old.get(a + 1) == new.get(b + 1))
        };
        let found = skips.find(is_aligned);
        let (removed, added) = found.unwrap_or((old.len(), new.len()));
        let same = usize::from(found.is_some());
        for (sign, part) in
            [('-', &old[..removed]), ('+', &new[..added]), (' ', &new[added..added + same])]
        {
            lines.extend(part.iter().map(|it| format!("{sign} {it}")));
        }
        (old, new) = (&old[removed + same..], &new[added + same..]);
    }
    lines
}

/// Visits the innermost values. The objects in a list are identified by their names, or else by their positions.
fn flatten<'v>(path: &str, value: &'v Value, visit: &mut impl FnMut(&str, &'v Value)) {
    match value {
        Value::Object(fields) if fields.len() == 1 && fields.contains_key("$number") => {
            visit(path, value)
        }
        Value::Object(fields) if !fields.is_empty() || path.is_empty() => {
            for (name, value) in fields {
                let dot = if path.is_empty() { "" } else { "." };
                flatten(&format!("{path}{dot}{name}"), value, visit);
            }
        }
        Value::Array(items) if !items.is_empty() && items.iter().all(Value::is_object) => {
            for (at, item) in items.iter().enumerate() {
                let name = item["name"].as_str().map_or_else(|| at.to_string(), str::to_owned);
                flatten(&format!("{path}[{name}]"), item, visit);
            }
        }
        _ => visit(path, value),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_changed_fields_are_listed() {
        let a = json!({"name": "a", "order": "key"});
        let b = json!({"name": "b"});
        let before = json!({"modifiedMs": 1, "pattern": {"type": ["x"]}, "targets": [a, b]});
        let after =
            json!({"modifiedMs": 2, "pattern": {"type": ["y"]}, "targets": [b, {"name": "a"}]});
        assert_eq!(
            lines(&before, &after),
            [
                r#"  - pattern.type: ["x"]"#,
                r#"  + pattern.type: ["y"]"#,
                r#"  - targets[a].order: "key""#
            ]
        );
        assert!(lines(&before, &before).is_empty());
    }
}
