//! Fields of an event inserted, changed, removed, renamed and masked before a target gets it.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::TransformError;
use super::path::Path;
use crate::event::{DataForm, Event};
use crate::json::{self, Json, Member, Value};

pub const EDITS_MAX: usize = 100;

/// One change to an event. A path consists only of keys, as in `$.data.customer.card`. If it leads through an array,
/// the change applies to each element.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
pub enum Edit {
    /// Sets a field, whether it is there or not.
    Insert {
        path: String,
        value: serde_json::Value,
    },
    /// Sets a field only where it is there.
    Update {
        path: String,
        value: serde_json::Value,
    },
    Delete {
        path: String,
    },
    /// Gives a field another key in the same object.
    Rename {
        path: String,
        to: String,
    },
    /// Writes stars in place of all characters but the last `keep`.
    Mask {
        path: String,
        #[serde(default)]
        keep: usize,
    },
}

/// Changes in their order.
#[derive(Debug, Clone)]
pub struct Edits(Vec<(Vec<Box<str>>, Edit)>);

impl Edits {
    pub fn parse(edits: &[Edit]) -> Result<Self, TransformError> {
        let wrong = |path: &str, what| TransformError::Edit { path: path.into(), what };
        if edits.len() > EDITS_MAX {
            return Err(wrong("$", "at most 100 edits are allowed"));
        }
        let mut read = Vec::with_capacity(edits.len());
        for edit in edits {
            let text = edit.path();
            let path = Path::parse(text)?;
            let keys = path
                .keys()
                .ok_or_else(|| wrong(text, "the path must consist only of object keys"))?;
            match (&keys[..], edit) {
                ([], _) => {
                    return Err(wrong(
                        text,
                        "the path must refer to a field, not to the whole event",
                    ));
                }
                (["specversion"], _) => {
                    return Err(wrong(text, "this attribute has a fixed value"));
                }
                (["id" | "source" | "type"], Edit::Delete { .. } | Edit::Rename { .. }) => {
                    return Err(wrong(text, "every event must have this attribute"));
                }
                ([attribute, _, ..], _) if *attribute != "data" => {
                    return Err(wrong(text, "only `$.data` has nested fields"));
                }
                (["data"], Edit::Rename { .. }) => {
                    return Err(wrong(text, "`data` cannot be renamed"));
                }
                _ => {}
            }
            read.push((keys.into_iter().map(Into::into).collect(), edit.clone()));
        }
        Ok(Self(read))
    }

    /// The event with the changes, which is the event itself if there are none.
    pub fn apply<'e>(&self, event: &'e Event) -> Result<Cow<'e, Event>, TransformError> {
        if self.0.is_empty() {
            return Ok(Cow::Borrowed(event));
        }
        let mut changed = event.clone();
        for (keys, edit) in self.0.iter().filter(|(keys, _)| *keys[0] != *"data") {
            attribute(&mut changed, &keys[0], edit)?;
        }
        let on_data: Vec<_> = self.0.iter().filter(|(keys, _)| *keys[0] == *"data").collect();
        if !on_data.is_empty() {
            data(event, &mut changed, &on_data)?;
        }
        changed.check()?;
        Ok(Cow::Owned(changed))
    }
}

impl Edit {
    fn path(&self) -> &str {
        match self {
            Self::Insert { path, .. }
            | Self::Update { path, .. }
            | Self::Delete { path }
            | Self::Rename { path, .. }
            | Self::Mask { path, .. } => path,
        }
    }
}

fn attribute(event: &mut Event, name: &str, edit: &Edit) -> Result<(), TransformError> {
    let old = event.attribute(name).map(str::to_owned);
    match edit {
        Edit::Insert { value, .. } => event.set(name, &plain(value))?,
        Edit::Update { value, .. } if old.is_some() => event.set(name, &plain(value))?,
        Edit::Update { .. } => {}
        Edit::Delete { .. } => event.unset(name),
        Edit::Rename { to, .. } => {
            if let Some(old) = old {
                event.unset(name);
                event.set(to, &old)?;
            }
        }
        Edit::Mask { keep, .. } => {
            if let Some(old) = old {
                event.set(name, &masked(&old, *keep))?;
            }
        }
    }
    Ok(())
}

fn plain(value: &serde_json::Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Reads the data once for all changes. Data that is no JSON can only be set or removed as a whole.
fn data(
    event: &Event,
    changed: &mut Event,
    edits: &[&(Vec<Box<str>>, Edit)],
) -> Result<(), TransformError> {
    // What was to be masked or removed must not pass because the data is malformed.
    if matches!(event.data_form(), DataForm::Text(_) | DataForm::Bytes(_))
        && let Some((_, edit)) = edits.first().filter(|(keys, _)| keys.len() > 1)
    {
        return Err(TransformError::Edit {
            path: edit.path().into(),
            what: "the data is not JSON",
        });
    }
    // Constants of the changes, kept as text for as long as the tree borrows from them.
    let constants: Vec<String> = edits
        .iter()
        .map(|(_, edit)| match edit {
            Edit::Insert { value, .. } | Edit::Update { value, .. } => value.to_string(),
            _ => String::new(),
        })
        .collect();
    let whole = |value| Json { at: 0, end: 0, value };
    let root = match event.data_form() {
        DataForm::Json(text) => json::parse(text.as_bytes()).ok(),
        DataForm::Text(text) => Some(whole(Value::Text(text.into()))),
        DataForm::Bytes(_) | DataForm::None => None,
    };
    let members = root.map(|value| Member { at: 0, key: "data".into(), value });
    let mut top = whole(Value::Object(members.into_iter().collect()));
    for ((keys, edit), constant) in edits.iter().zip(&constants) {
        let constant = json::parse(constant.as_bytes()).ok();
        field(&mut top, keys, edit, constant.as_ref());
    }
    let Value::Object(members) = &top.value else { return Ok(()) };
    changed.data = members.first().map(|data| match (&data.value.value, event.says_json()) {
        (Value::Text(text), false) => text.to_string().into(),
        _ => data.value.to_text().into(),
    });
    let was_json = matches!(event.data_form(), DataForm::Json(_) | DataForm::None);
    if !was_json && members.first().is_some_and(|data| !matches!(data.value.value, Value::Text(_)))
    {
        changed.datacontenttype = Some("application/json".into());
    }
    Ok(())
}

fn field<'a>(json: &mut Json<'a>, keys: &[Box<str>], edit: &'a Edit, constant: Option<&Json<'a>>) {
    let members = match &mut json.value {
        Value::Array(items) => {
            return items.iter_mut().for_each(|item| field(item, keys, edit, constant));
        }
        Value::Object(members) => members,
        _ => return,
    };
    let Some((key, rest)) = keys.split_first() else { return };
    let at = members.iter().position(|member| *member.key == **key);
    if !rest.is_empty() {
        let inserts = matches!(edit, Edit::Insert { .. });
        let at = at.or_else(|| {
            // Objects on the way to a new field are made.
            inserts.then(|| {
                let value = Json { at: 0, end: 0, value: Value::Object(Vec::new()) };
                members.push(Member { at: 0, key: key.to_string().into(), value });
                members.len() - 1
            })
        });
        if let Some(at) = at {
            field(&mut members[at].value, rest, edit, constant);
        }
        return;
    }
    match (edit, at, constant) {
        (Edit::Insert { .. } | Edit::Update { .. }, Some(at), Some(value)) => {
            members[at].value = value.clone();
        }
        (Edit::Insert { .. }, None, Some(value)) => {
            members.push(Member { at: 0, key: key.to_string().into(), value: value.clone() });
        }
        (Edit::Delete { .. }, Some(_), _) => members.retain(|member| *member.key != **key),
        (Edit::Rename { to, .. }, Some(at), _) => {
            let mut member = members.remove(at);
            member.key = to.as_str().into();
            members.retain(|other| other.key != member.key);
            members.insert(at.min(members.len()), member);
        }
        (Edit::Mask { keep, .. }, Some(_), _) => {
            let named = members.iter_mut().filter(|member| *member.key == **key);
            named.for_each(|member| mask(&mut member.value, *keep));
        }
        _ => {}
    }
}

/// Everything at or below a field.
fn mask(json: &mut Json<'_>, keep: usize) {
    match &mut json.value {
        Value::Null => {}
        Value::Array(items) => items.iter_mut().for_each(|item| mask(item, keep)),
        Value::Object(members) => members.iter_mut().for_each(|m| mask(&mut m.value, keep)),
        Value::Text(text) => *text = masked(text, keep).into(),
        value @ (Value::Bool(_) | Value::Number(_)) => {
            let mut text = String::new();
            value.write(&mut text);
            *value = Value::Text(masked(&text, keep).into());
        }
    }
}

fn masked(text: &str, keep: usize) -> String {
    let length = text.chars().count();
    // Who asks to see the end of a short text would see all of it.
    let hidden = if length > keep { length - keep } else { length };
    text.chars().enumerate().map(|(at, c)| if at < hidden { '*' } else { c }).collect()
}
