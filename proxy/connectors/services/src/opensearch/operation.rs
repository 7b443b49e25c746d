//! Converts an event to operations on documents.

use cdc::{Change, Field, Op, field, parse_row, row_to_json};
use connector::{CompiledTarget, Delivery, Settings, SinkError};
use events::event::Event;
use serde_json::json;

use crate::text;

/// The limits of the server.
const ID_BYTES_MAX: usize = 512;
const INDEX_BYTES_MAX: usize = 255;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Writes a document unless the server has a newer version.
    Index,
    /// Writes a document unless its id exists.
    Create,
    /// Like `Upsert`, but the document must exist.
    Update,
    /// Sets fields. If the server has a newer version, only the fields that it lacks are added.
    Upsert,
    Delete,
    /// Deletes all earlier documents of the index.
    Truncate,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Operation {
    /// The index of the event in its batch.
    pub(super) event: usize,
    pub(super) action: Action,
    pub(super) index: String,
    pub(super) id: String,
    pub(super) version: i64,
    /// A JSON object on one line. It is empty for deletions.
    pub(super) document: String,
    /// The id of the stored document that supplies the fields which `document` lacks.
    pub(super) base: Option<String>,
}

impl Operation {
    /// The operations of one event. `version` applies unless the target computes its own.
    pub(super) fn of(
        target: &CompiledTarget,
        settings: &Settings,
        delivery: &Delivery<'_>,
        at: usize,
        version: i64,
    ) -> Result<Vec<Self>, SinkError> {
        let refused = |key: &str, why: String| SinkError::refused(format!("`{key}` {why}"));
        let mode = settings.text("mode").unwrap_or_default();
        if mode == "cdc" && cdc::changes_no_row(delivery.event) {
            return Ok(Vec::new());
        }
        let event = target.outgoing(delivery)?;
        let payload = target.document(&event)?;
        let changes = if mode == "cdc" { Change::parse(&payload) } else { Ok(Vec::new()) };
        let mut changes = changes.map_err(SinkError::refused)?;
        changes.retain(|change| change.op != Op::Truncate || settings.flag("truncate"));
        if mode == "cdc" && changes.is_empty() {
            return Ok(Vec::new());
        }
        let index = target.required("index", &event)?;
        check_index(&index).map_err(|why| refused("index", why))?;
        if index.starts_with('.') && settings.text("index").is_none() {
            return Err(refused("index", "must not begin with a dot if it is computed".to_owned()));
        }
        let version = match target.text("version", &event)? {
            None => version,
            Some(text) => text.parse().ok().filter(|it: &i64| *it >= 0).ok_or_else(|| {
                refused("version", format!("must be an integer from 0 to {}", i64::MAX))
            })?,
        };
        let action = Action::Truncate;
        let id = String::new();
        let document = String::new();
        let blank = Self { event: at, action, index, id, version, document, base: None };
        if mode == "cdc" {
            let key = settings.list("key");
            let mut all = Vec::new();
            for change in &changes {
                let found = blank.of_change(change, &key, &event);
                all.extend(found.map_err(SinkError::refused)?);
            }
            return Ok(all);
        }
        let id =
            target.identifier("id", &event)?.unwrap_or_else(|| text::hash(delivery.id.as_bytes()));
        check_id(&id).map_err(|why| refused("id", why))?;
        let (action, base) = match mode {
            "create" => (Action::Create, None),
            "update" => (Action::Update, Some(id.clone())),
            "upsert" => (Action::Upsert, Some(id.clone())),
            _ => (Action::Index, None),
        };
        Ok(vec![Self { action, id, base, document: text::object_line(&payload)?, ..blank }])
    }

    fn of_change(
        &self,
        change: &Change<'_>,
        key: &[String],
        event: &Event,
    ) -> Result<Vec<Self>, String> {
        if change.op == Op::Truncate {
            return Ok(vec![self.clone()]);
        }
        let mut columns: Vec<&str> = key.iter().map(String::as_str).collect();
        if columns.is_empty() {
            columns.extend(change.key.iter().map(|name| &**name));
        }
        let (id, old_id) = if columns.is_empty() {
            let id = cdc::key_values(event).map(|values| id_of(&values));
            (id.ok_or("the event does not name the key of its row; set the parameter `key`")?, None)
        } else {
            let old = change.before.as_ref().and_then(|row| id_of_row(row, &columns).ok());
            (id_of_row(change.row(), &columns)?, old)
        };
        check_id(&id).map_err(|why| format!("the key of the row {why}"))?;
        let deletion = |id| Self { action: Action::Delete, id, ..self.clone() };
        let Some(after) = &change.after else { return Ok(vec![deletion(id)]) };
        let old_id = old_id.filter(|old| *old != id && check_id(old).is_ok());
        let base = change.is_partial.then(|| old_id.as_ref().unwrap_or(&id).clone());
        let document = row_to_json(after).replace(['\r', '\n'], " ");
        let write = Self { action: Action::Index, id, document, base, ..self.clone() };
        Ok([write].into_iter().chain(old_id.map(deletion)).collect())
    }

    /// The index and the id of the document.
    pub(super) fn key(&self) -> (&str, &str) {
        (&self.index, &self.id)
    }

    /// Whether the document takes fields from a document with another id, because its row's key has changed.
    pub(super) fn moves(&self) -> bool {
        self.base.as_ref().is_some_and(|base| *base != self.id)
    }

    /// Appends the lines of a bulk request. A truncation appears only in previews.
    pub(super) fn write(&self, version: i64, document: &str, out: &mut String) {
        let mut head = json!({"_index": self.index, "_id": self.id});
        let name = match self.action {
            Action::Create => "create",
            Action::Delete => "delete",
            Action::Truncate => return out.push_str(&format!("(truncate {})\n", self.index)),
            Action::Index | Action::Update | Action::Upsert => "index",
        };
        if self.action != Action::Create {
            head["version"] = version.into();
            head["version_type"] = "external_gte".into();
        }
        out.push_str(&format!("{{\"{name}\":{head}}}\n"));
        if self.action != Action::Delete {
            out.extend([document, "\n"]);
        }
    }
}

/// The fields of `newer`, and the fields of `earlier` that it lacks. All numbers keep their digits.
pub(super) fn merge(earlier: &str, newer: &str) -> Result<String, String> {
    let mut row = parse_row(earlier.as_bytes())?;
    let newer = parse_row(newer.as_bytes())?;
    let names: std::collections::HashSet<&str> = newer.iter().map(|it| &*it.name).collect();
    row.retain(|it| !names.contains(&*it.name));
    row.extend(newer.iter().cloned());
    Ok(row_to_json(&row).replace(['\r', '\n'], " "))
}

fn id_of_row(row: &[Field<'_>], columns: &[&str]) -> Result<String, String> {
    let mut values = Vec::new();
    for name in columns {
        let value = field(row, name).and_then(|field| field.value.text());
        values.push(
            value.ok_or_else(|| format!("the row has no value in the key column `{name}`"))?.into(),
        );
    }
    Ok(id_of(&values))
}

/// One value is the id itself. Several values become a JSON array of strings, so that different keys never collide.
fn id_of(values: &[String]) -> String {
    match values {
        [value] => value.clone(),
        values => json!(values).to_string(),
    }
}

pub(super) fn check_id(id: &str) -> Result<(), String> {
    if id.is_empty() || id.len() > ID_BYTES_MAX {
        return Err(format!("must have 1 to {ID_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// Accepts only the name of one index, and no pattern, list, date expression or name of another cluster.
pub(super) fn check_index(name: &str) -> Result<(), String> {
    let is_forbidden = |c: char| c.is_control() || c.is_uppercase() || "\\/*?\"<>| ,#:".contains(c);
    if matches!(name, "" | "." | "..")
        || name.len() > INDEX_BYTES_MAX
        || name.starts_with(['_', '-', '+'])
        || name.contains(is_forbidden)
    {
        return Err(format!(
            "must have 1 to {INDEX_BYTES_MAX} bytes, must not begin with `_`, `-` or `+`, and must not contain \
             capital letters, spaces or any of \\/*?\"<>|,#:"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merge_keeps_absent_fields_and_all_digits() {
        let merged = merge(r#"{"a":12345678901234567890.123,"b":1}"#, r#"{"b":null,"c":[1.10]}"#);
        assert_eq!(merged.unwrap(), r#"{"a":12345678901234567890.123,"b":null,"c":[1.10]}"#);
    }

    #[test]
    fn an_id_is_one_value_or_an_array_of_strings() {
        let row = parse_row(br#"{"n":1790000000000000001,"s":"a:\",b"}"#).unwrap();
        assert_eq!(id_of_row(&row, &["n"]).unwrap(), "1790000000000000001");
        assert_eq!(id_of_row(&row, &["n", "s"]).unwrap(), r#"["1790000000000000001","a:\",b"]"#);
    }

    #[test]
    fn an_index_name_cannot_select_other_indexes() {
        for name in ["a,b", "a*", "_all", "<a-{now}>", "far:a", "../a", "..", "A", "a\nb", ""] {
            assert!(check_index(name).is_err(), "{name}");
        }
        assert_eq!(check_index("it's-名;`x`"), Ok(()));
    }
}
