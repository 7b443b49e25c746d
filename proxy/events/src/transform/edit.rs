//! The edits of a rule's target: they insert, update, delete, rename and mask the fields of an event.

use std::borrow::Cow;
use std::collections::BTreeMap;

use json::edit::{self, Change, Convert, mask};
use json::path::{Path, Selector, Step};
use json::{Exact, scan};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use super::{OUTPUT_BYTES_MAX, TransformError};
use crate::event::{DataForm, Event};
use crate::expression::{Expression, is_computed};
use crate::path::View;

/// Limit (Values): Edits of one target, or in one list of a flow's step.
pub const EDITS_MAX: usize = 100;

/// One change to an event. A path consists only of keys, as in `$.data.customer.card`. If it leads through an array,
/// the change applies to each element. A last key after `..`, as in `$..email`, is found at any depth.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
pub enum Edit {
    /// Sets a field, whether it is there or not.
    Insert {
        path: String,
        #[serde(deserialize_with = "rounded")]
        value: Exact,
        /// Whether `value` has paths or expressions. The proxy sets this field.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        computed: bool,
    },
    /// Sets a field only where it is there.
    Update {
        path: String,
        #[serde(deserialize_with = "rounded")]
        value: Exact,
        /// Whether `value` has paths or expressions. The proxy sets this field.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        computed: bool,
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

/// Serde buffers the fields of a tagged enum, which rounds their numbers. [`read_exactly`] restores them.
fn rounded<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Exact, D::Error> {
    serde_json::Value::deserialize(deserializer).map(Exact::from)
}

/// Deserializes a list of edits with every digit of their values.
pub(crate) fn read_exactly<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Edit>, D::Error> {
    let read = |given: &Exact| -> serde_json::Result<Edit> {
        let mut edit = given.read()?;
        if let Edit::Insert { value, .. } | Edit::Update { value, .. } = &mut edit
            && given.long_text().is_some()
            && let Some(exact) = given.read::<BTreeMap<String, Exact>>()?.remove("value")
        {
            *value = exact;
        }
        Ok(edit)
    };
    let given = Vec::<Exact>::deserialize(deserializer)?;
    given.iter().map(|it| read(it).map_err(serde::de::Error::custom)).collect()
}

/// Validated edits, in their order.
#[derive(Debug, Clone)]
pub struct Edits(Vec<Compiled>);

#[derive(Debug, Clone)]
struct Compiled {
    edit: Edit,
    /// The attribute or `data`, followed by the keys of a field.
    keys: Vec<String>,
    /// The last key is found at any depth.
    is_deep: bool,
    /// The value to insert or update, as JSON.
    value: String,
    /// Computes the value for each event, in the place of `value`.
    expression: Option<Expression>,
}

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
            let (mut keys, is_deep) = keys_of(&path).ok_or_else(|| {
                wrong(text, "the path must consist only of object keys, and only the last one may follow `..`")
            })?;
            if is_deep && matches!(edit, Edit::Insert { .. }) {
                return Err(wrong(text, "an insertion cannot use `..`; use `update`"));
            }
            let (value, expression) = match edit {
                Edit::Insert { value, computed, .. } | Edit::Update { value, computed, .. } => {
                    let json = value.to_string();
                    let expression = computed.then(|| Expression::from_json(&json)).transpose();
                    (json, expression.map_err(TransformError::Expression)?)
                }
                _ => (String::new(), None),
            };
            let compiled =
                Compiled { edit: edit.clone(), keys: Vec::new(), is_deep, value, expression };
            // `$..email` covers the data and an extension, but `$..id` must not change the identity of the event.
            if let (true, &[name]) = (is_deep, &keys[..]) {
                let of_extension = Compiled { keys: vec![name.to_owned()], ..compiled.clone() };
                read.extend((name != "data").then_some(of_extension));
                keys.insert(0, "data");
            }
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
            let keys = keys.into_iter().map(Into::into).collect();
            read.push(Compiled { keys, ..compiled });
        }
        Ok(Self(read))
    }

    /// The event with the changes, which is the event itself if there are none.
    pub fn apply<'e>(&self, event: &'e Event) -> Result<Cow<'e, Event>, TransformError> {
        let mut changed = Cow::Borrowed(event);
        // A computed value sees the results of the edits before it.
        let are_constant =
            |one: &Compiled, next: &Compiled| one.expression.is_none() && next.expression.is_none();
        for edits in self.0.chunk_by(are_constant) {
            changed = Cow::Owned(match &edits[0].expression {
                Some(expression) => {
                    Self::apply_all(edits[0].resolved(expression, &changed)?.as_slice(), &changed)?
                }
                None => Self::apply_all(edits, &changed)?,
            });
        }
        if !self.0.is_empty() {
            changed.check()?;
        }
        Ok(changed)
    }

    fn apply_all(edits: &[Compiled], event: &Event) -> Result<Event, TransformError> {
        let mut changed = event.clone();
        for Compiled { edit, keys, is_deep, value, .. } in
            edits.iter().filter(|it| it.keys[0] != "data")
        {
            if !is_deep || changed.extensions.iter().any(|(name, _)| *name == keys[0]) {
                attribute(&mut changed, &keys[0], edit, value)?;
            }
        }
        Self::change_data(edits, event, &mut changed)?;
        Ok(changed)
    }

    /// Data that is not JSON can only be changed as a whole.
    fn change_data(
        edits: &[Compiled],
        event: &Event,
        changed: &mut Event,
    ) -> Result<(), TransformError> {
        let mut edits = edits.iter().filter(|it| it.keys[0] == "data").peekable();
        let Some(first) = edits.peek() else { return Ok(()) };
        let event = event.decoded();
        if matches!(event, Cow::Owned(_)) {
            changed.datacontenttype.clone_from(&event.datacontenttype);
        }
        let form = event.data_form();
        let was_json = matches!(form, DataForm::Json(_) | DataForm::None);
        // A field that should be masked or deleted must not pass because the data is malformed.
        if !was_json && first.keys.len() > 1 {
            event.readable_data().map_err(TransformError::Undecodable)?;
            let path = first.edit.path().into();
            return Err(TransformError::Edit { path, what: "the data is not JSON" });
        }
        // The empty string stands for absent data.
        let mut data = match form {
            DataForm::Json(text) => json::compact(text),
            DataForm::Text(text) => json::quoted(text),
            DataForm::Bytes(_) | DataForm::None => String::new(),
        };
        let bytes_max = data.len() + OUTPUT_BYTES_MAX;
        let mut next = String::new();
        for Compiled { edit, keys, is_deep, value, .. } in edits {
            let change = match edit {
                Edit::Delete { .. } if keys.len() == 1 => {
                    data.clear();
                    continue;
                }
                Edit::Insert { .. } => Change::Insert(value),
                _ if data.is_empty() => continue,
                Edit::Update { .. } => Change::Update(value),
                Edit::Delete { .. } => Change::Delete,
                Edit::Rename { to, .. } => Change::Rename(to),
                Edit::Mask { keep, .. } => Change::Convert(&Mask { keep: *keep }),
            };
            let old = if data.is_empty() { "{}" } else { &data };
            let apply = if *is_deep { edit::apply_at_any_depth } else { edit::apply };
            apply(old, &keys[1..], change, bytes_max, &mut next)
                .map_err(|_| TransformError::TooLong)?;
            std::mem::swap(&mut data, &mut next);
        }
        if !was_json && !data.is_empty() && !data.starts_with('"') {
            changed.datacontenttype = Some("application/json".into());
        }
        let text = if event.says_json() { None } else { scan::string(&data).map(Cow::into_owned) };
        changed.data = (!data.is_empty()).then(|| text.unwrap_or(data).into());
        Ok(())
    }
}

impl Compiled {
    /// This edit with its value for one event. As in flows, an absent value changes nothing, and null removes an attribute.
    fn resolved(
        &self,
        expression: &Expression,
        event: &Event,
    ) -> Result<Option<Self>, TransformError> {
        let Some(found) = expression.evaluate(&View::new(event))? else { return Ok(None) };
        let path = || self.edit.path().to_owned();
        let edit = match self.keys[0].as_str() {
            name if name == "data" || !found.is_null() => self.edit.clone(),
            "id" | "source" | "type" => {
                let what = "the value is null, and every event must have this attribute";
                return Err(TransformError::Edit { path: path(), what });
            }
            _ => Edit::Delete { path: path() },
        };
        let value = found.json().into_owned();
        Ok(Some(Self {
            edit,
            keys: self.keys.clone(),
            is_deep: self.is_deep,
            value,
            expression: None,
        }))
    }
}

impl Edit {
    /// The edit to store for one that a user has written.
    pub fn interpreted(&self) -> Self {
        let mut edit = self.clone();
        if let Self::Insert { value, computed, .. } | Self::Update { value, computed, .. } =
            &mut edit
        {
            *computed = is_computed(value);
        }
        edit
    }

    /// The reverse of [`Self::interpreted`]. A constant that looks like a path is escaped.
    pub fn as_written(&self) -> Self {
        let mut edit = self.clone();
        if let Self::Insert { value, computed, .. } | Self::Update { value, computed, .. } =
            &mut edit
        {
            if !*computed && is_computed(value) {
                let escaped = format!(r#"{{"form":"CONSTANT","value":{value}}}"#);
                *value = Exact::parse(escaped.as_bytes()).unwrap_or_else(|_| value.clone());
            }
            *computed = false;
        }
        edit
    }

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

/// The keys of a path, and whether the last one follows `..`. Returns `None` if the path has any other step.
fn keys_of(path: &Path) -> Option<(Vec<&str>, bool)> {
    let [parents @ .., Step { deep: true, selectors }] = path.steps() else {
        return path.keys().map(|keys| (keys, false));
    };
    let [Selector::Key(last)] = &selectors[..] else { return None };
    Some((parents.iter().map(Step::key).chain([Some(&**last)]).collect::<Option<_>>()?, true))
}

fn attribute(event: &mut Event, name: &str, edit: &Edit, json: &str) -> Result<(), TransformError> {
    let value = scan::string(json).unwrap_or(Cow::Borrowed(json));
    let old = event.attribute(name).map(str::to_owned);
    if old.is_some() || !matches!(edit, Edit::Rename { .. }) {
        event.forget_header(name);
    }

    match edit {
        Edit::Insert { .. } => event.set(name, &value)?,
        Edit::Update { .. } if old.is_some() => event.set(name, &value)?,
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
                event.set(name, &mask(&old, *keep))?;
            }
        }
    }
    Ok(())
}

#[derive(Debug)]
struct Mask {
    keep: usize,
}

impl Convert for Mask {
    fn write(&self, scalar: &str, out: &mut String) -> Result<(), String> {
        json::write_text(&mask(scan::string(scalar).as_deref().unwrap_or(scalar), self.keep), out);
        Ok(())
    }
}
