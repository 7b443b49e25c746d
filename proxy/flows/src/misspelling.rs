//! Tells a misspelled field in a key or a URL from a field that is optional.

use std::borrow::Cow;

use events::event::DataForm;
use json::scan;

use crate::error::Failure;
use crate::expression::Expression;
use crate::path::{Path, View};

/// The paths into the data that a key needs. An expression with several paths may choose between them, so these do not
/// count.
pub(crate) fn needed_fields(key: &Expression) -> Vec<&Path> {
    match key {
        Expression::List(items) => items.iter().flat_map(needed_fields).collect(),
        Expression::Map(members) => {
            members.iter().flat_map(|(_, value)| needed_fields(value)).collect()
        }
        _ => match key.paths()[..] {
            [path] if path.reads_data() => vec![path],
            _ => Vec::new(),
        },
    }
}

/// Fails if the event lacks one of these fields, and has a field of nearly the same name instead.
pub(crate) fn check(fields: &[&Path], view: &View<'_>) -> Result<(), Failure> {
    for path in fields {
        if let Some(meant) = similar_field(path, view) {
            let path = path.text();
            return Err(Failure::new(format!(
                "the event has no `{path}`, but it has the field `{meant}`; correct the name, or set `onMissing` \
                 if the field is optional"
            )));
        }
    }
    Ok(())
}

/// The field of the data that has nearly the name of the first absent key of a path.
fn similar_field(path: &Path, view: &View<'_>) -> Option<String> {
    let DataForm::Json(mut json) = view.data() else { return None };
    for key in path.keys()?.strip_prefix(&["data"])? {
        json = Some(json.trim_ascii()).filter(|json| json.starts_with('{'))?;
        match scan::members(json).find(|member| member.has_key(key)) {
            Some(member) => json = member.value,
            None => {
                let mut names =
                    scan::members(json).filter_map(|member| scan::string(member.raw_key));
                return names.find(|name| is_misspelling(key, name)).map(Cow::into_owned);
            }
        }
    }
    None
}

/// Whether two names differ only in case, separators or a final `id`, or by one missing or swapped letter.
fn is_misspelling(written: &str, name: &str) -> bool {
    /// Shorter names, such as `from` and `form`, are often similar by chance.
    const LETTERS_MIN: usize = 6;
    let [first, second] = [written, name].map(|text| {
        let plain = text.replace(['_', '-'], "").to_lowercase();
        Vec::from_iter(plain.strip_suffix("id").unwrap_or(&plain).chars())
    });
    if first.len().max(second.len()) < LETTERS_MIN {
        return first == second;
    }

    let common = first.iter().zip(&second).take_while(|(left, right)| left == right).count();
    match (&first[common..], &second[common..]) {
        ([], []) => true,
        // `address` and `address2` are two fields.
        ([extra, rest @ ..], other) if rest == other => extra.is_alphabetic(),
        (other, [extra, rest @ ..]) if rest == other => extra.is_alphabetic(),
        ([a, b, rest @ ..], [c, d, other @ ..]) => (a, b, rest) == (d, c, other),
        _ => false,
    }
}
