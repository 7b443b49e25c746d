//! Suggests the known name that a user has misspelled.

/// The end of an error message that suggests the closest known key. It is empty if no key is close.
pub fn suggestion<'k>(known: impl Iterator<Item = &'k str>, key: &str) -> String {
    closest(known, key).map(|meant| format!("; did you mean `{meant}`?")).unwrap_or_default()
}

/// The known key with the smallest edit distance from `key`, if that distance is small.
pub fn closest<'k>(known: impl Iterator<Item = &'k str>, key: &str) -> Option<&'k str> {
    const KEY_CHARS_MAX: usize = 128;
    let wanted: String = key.chars().take(KEY_CHARS_MAX).flat_map(char::to_lowercase).collect();
    let distance = |known: &str| strsim::levenshtein(&wanted, &known.to_lowercase());
    let (distance, best) = known.map(|known| (distance(known), known)).min()?;
    (distance <= (best.len() / 3).max(2)).then_some(best)
}
