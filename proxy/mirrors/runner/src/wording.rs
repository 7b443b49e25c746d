//! Lists of names in the blockers and warnings of a switch.

/// The number of names in one list.
pub(crate) const NAMES_MAX: usize = 5;

/// Lists the first names, and counts the others.
pub(crate) fn list(names: &[String]) -> String {
    let shown: Vec<String> = names.iter().take(NAMES_MAX).map(|name| format!("`{name}`")).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
