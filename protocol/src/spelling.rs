//! Suggests the known name that a user has misspelled.

/// The end of an error message that suggests the closest known key. It is empty if no key is close.
pub fn suggestion<'k>(known: impl Iterator<Item = &'k str>, key: &str) -> String {
    closest(known, key).map(|meant| format!("; did you mean `{meant}`?")).unwrap_or_default()
}

/// The known key with the smallest edit distance from `key`, if that distance is small.
pub fn closest<'k>(known: impl Iterator<Item = &'k str>, key: &str) -> Option<&'k str> {
    const KEY_CHARS_MAX: usize = 128;
    let wanted: Vec<char> = key.chars().take(KEY_CHARS_MAX).flat_map(char::to_lowercase).collect();
    let (distance, best) = known.map(|known| (distance(&wanted, known), known)).min()?;
    (distance <= (best.len() / 3).max(2)).then_some(best)
}

/// The case-insensitive Levenshtein distance. `wanted` must already be in lower case.
pub fn distance(wanted: &[char], known: &str) -> usize {
    let known: Vec<char> = known.chars().flat_map(char::to_lowercase).collect();
    let mut row: Vec<usize> = (0..=known.len()).collect();
    for (at, wanted) in wanted.iter().enumerate() {
        let mut diagonal = row[0];
        row[0] = at + 1;
        for (column, known) in known.iter().enumerate() {
            let changed = diagonal + usize::from(wanted != known);
            diagonal = row[column + 1];
            row[column + 1] = changed.min(row[column] + 1).min(diagonal + 1);
        }
    }
    row[known.len()]
}
