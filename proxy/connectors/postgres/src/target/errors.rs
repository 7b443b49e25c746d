//! Tells the errors that an event causes from those that every event would get.

use connector::SinkError;

use crate::client::Error;

pub(super) const FOREIGN_KEY_VIOLATION: &str = "23503";
pub(super) const UNIQUE_VIOLATION: &str = "23505";

/// Decides whether the data of an event has caused the error of a write.
pub(super) fn classify(error: Error) -> SinkError {
    let is_refusal = match (error.code.get(..2).unwrap_or_default(), error.code.as_str()) {
        // Equal keys in one statement, invalid values, constraints, and the check option of a view.
        ("21" | "22" | "23" | "44", _) => true,
        // A value that is too large for an index or too deeply nested, and `RAISE` or `ASSERT` in a trigger.
        (_, "54000" | "54001" | "P0001" | "P0004") => true,
        // Types such as `tsquery` and `ltree` report an invalid value as a syntax error.
        (_, "42601") => !error.has_position,
        _ => false,
    };
    if is_refusal { SinkError::refused(error.message) } else { error.into() }
}

#[test]
fn only_errors_of_data_are_refusals() {
    let is_refusal =
        |code: &str| classify(Error { code: code.into(), ..Error::default() }).is_refusal;
    assert!(["22003", "23505", "21000", "P0001"].into_iter().all(is_refusal));
    assert!(
        !["", "40P01", "42P01", "42501", "42703", "53100", "57014", "25006"]
            .into_iter()
            .any(is_refusal)
    );
}
