//! The step `edits`. It has the operations of a rule's edits and more.

use events::event::{DataForm, Event};
use events::transform::edit::EDITS_MAX;
use json::edit::{self, Change, Convert};
use json::scan;

use super::attributes::{self, REQUIRED};
use super::conversion::Conversion;
use crate::budget::OUTPUT_BYTES_MAX;
use crate::data;
use crate::error::Failure;
use crate::expression::Expression;
use crate::field::{Checked, Field};
use crate::path::{Found, View, not_json};

#[derive(Debug, Clone)]
pub(crate) struct Edits(Vec<Edit>);

#[derive(Debug, Clone)]
struct Edit {
    location: Location,
    operation: Operation,
}

#[derive(Debug, Clone)]
enum Operation {
    Insert(Expression),
    Update(Expression),
    Delete,
    Rename(String),
    Convert(Conversion),
}

/// A path of keys that names an attribute, the data, or a field of the data.
#[derive(Debug, Clone)]
pub(super) struct Location {
    text: String,
    /// The attribute, or `data`.
    root: String,
    fields: Vec<String>,
}

impl Edits {
    pub(crate) fn compile(field: &Field<'_>) -> Checked<Self> {
        field.items_up_to(EDITS_MAX)?.iter().map(Edit::compile).collect::<Checked<_>>().map(Self)
    }

    /// Each edit sees the result of the edits before it. A deletion gets only the edits that need no data.
    pub(crate) fn apply(&self, event: &Event) -> Result<Event, Failure> {
        let mut result = event.clone();
        // The edited data is known to be JSON, so it stays outside the event, where it would be validated again.
        let mut edited: Option<String> = None;
        let applies = |edit: &&Edit| !(data::is_deletion(event) && edit.uses_data());
        for Edit { location, operation } in self.0.iter().filter(applies) {
            let view = match &edited {
                Some(json) => View::with_json(&result, json),
                None => View::new(&result),
            };
            let value;
            let change = match operation {
                Operation::Insert(expression) | Operation::Update(expression) => {
                    let Some(found) = expression.evaluate(&view)? else { continue };
                    value = found.json().into_owned();
                    let inserts = matches!(operation, Operation::Insert(_));
                    if inserts { Change::Insert(&value) } else { Change::Update(&value) }
                }
                Operation::Delete => Change::Delete,
                Operation::Rename(to) => Change::Rename(to),
                Operation::Convert(conversion) => Change::Convert(conversion),
            };
            if location.root != "data" {
                location.change_attribute(&mut result, change)?;
            } else if location.fields.is_empty() {
                if let Some(json) = edited.take() {
                    data::set_json(&mut result, json);
                }
                location.change_data(&mut result, change)?;
            } else if let Some(json) = location.change_fields(&view, change)? {
                edited = Some(json);
            } else if edited.is_none() {
                // The format of the output must not depend on whether an event has the field.
                edited = result.decoded_json().map(str::to_owned);
            }
        }
        if let Some(json) = edited {
            data::set_json(&mut result, json);
        }
        Ok(result)
    }
}

impl Edit {
    fn uses_data(&self) -> bool {
        self.location.root == "data"
            || matches!(&self.operation, Operation::Insert(it) | Operation::Update(it) if it.reads_data())
    }

    fn compile(field: &Field<'_>) -> Checked<Self> {
        field.entries()?;
        let op = field.required("op")?;
        let path = field.required("path")?;
        let location = Location::compile(&path)?;
        let attribute = Some(&*location.root).filter(|root| *root != "data");
        let operation = match op.text()? {
            name @ ("insert" | "update") => {
                field.only(&["op", "path", "value"])?;
                let value = field.get_nullable("value").ok_or_else(|| field.missing("value"))?;
                let expression = Expression::compile(&value)?;
                if let (Some(attribute), "insert") = (attribute, name) {
                    attributes::check(attribute, Some(&expression)).map_err(|why| value.error(why))?;
                }
                if name == "insert" { Operation::Insert(expression) } else { Operation::Update(expression) }
            }
            "delete" => field.only(&["op", "path"]).map(|()| Operation::Delete)?,
            "rename" => {
                field.only(&["op", "path", "to"])?;
                let to = field.required("to")?;
                if to.text()?.starts_with("$.") {
                    return Err(to.error("must be the new key, not a path; the field stays in its object"));
                } else if attribute.is_some() {
                    attributes::check(to.text()?, None).map_err(|why| to.error(why))?;
                } else if location.fields.is_empty() {
                    return Err(path.error("`data` cannot be renamed"));
                }
                Operation::Rename(to.string()?)
            }
            name => Operation::Convert(Conversion::compile(name, field)?.ok_or_else(|| {
                op.error(
                    "must be one of `insert`, `update`, `delete`, `rename`, `mask`, `replace`, `cast`, `lower`, \
                     `upper`, `hash`",
                )
            })?),
        };
        let removes = matches!(operation, Operation::Delete | Operation::Rename(_));
        if removes && REQUIRED.contains(&&*location.root) {
            return Err(path.error("every event must have this attribute"));
        }
        Ok(Self { location, operation })
    }
}

impl Location {
    fn compile(field: &Field<'_>) -> Checked<Self> {
        let path = field.as_path()?;
        let keys = path.keys().ok_or_else(|| {
            field.error(
                "must consist only of keys; an array on the way is edited element by element",
            )
        })?;
        match &keys[..] {
            [] => Err(field.error("must refer to a field, not to the whole event")),
            ["specversion" | "data_base64"] => Err(field.error("this value cannot be changed")),
            [root, fields @ ..] => Ok(Self {
                text: path.text().to_owned(),
                root: (*root).to_owned(),
                fields: fields.iter().map(|key| (*key).to_owned()).collect(),
            }),
        }
    }

    /// Reads the field `into` of a step, which names the data or a field of the data.
    pub(super) fn compile_in_data(field: &Field<'_>) -> Checked<Self> {
        let location = Self::compile(field)?;
        if location.root != "data" {
            return Err(field.error("must be `$.data` or a field of it, such as `$.data.customer`"));
        }
        Ok(location)
    }

    /// A copy of the event with a JSON value at this location, which must be in the data.
    pub(super) fn store(&self, view: &View<'_>, json: &str) -> Result<Event, Failure> {
        if self.fields.is_empty() {
            return Ok(data::replaced(view.event, Found::Json(json.into())));
        }
        let changed = self.change_fields(view, Change::Insert(json))?.ok_or_else(|| {
            Failure::new(format!(
                "`{}` cannot be set, because its parent is not an object",
                self.text
            ))
        })?;
        let mut result = view.event.clone();
        data::set_json(&mut result, changed);
        Ok(result)
    }

    fn change_attribute(&self, event: &mut Event, change: Change<'_>) -> Result<(), Failure> {
        let name = &*self.root;
        let property = || event.others.iter().find(|(key, _)| key == name).map(|(_, it)| &**it);
        let old = event.attribute(name).or_else(property).map(str::to_owned);
        match (change, old) {
            (Change::Insert(json), _) | (Change::Update(json), Some(_)) => {
                attributes::assign(event, name, &Found::Json(json.into()))
            }
            (Change::Rename(_), None) => Ok(()),
            (_, None) => {
                event.forget_header(name);
                Ok(())
            }
            (Change::Delete, Some(_)) => attributes::remove(event, name),
            (Change::Rename(to), Some(old)) => {
                attributes::remove(event, name)?;
                attributes::assign(event, to, &Found::Text(&old))
            }
            (Change::Convert(conversion), Some(old)) => {
                let json = self.convert(conversion, &Found::Text(&old).json())?;
                attributes::assign(event, name, &Found::Json(json.into()))
            }
        }
    }

    fn change_data(&self, event: &mut Event, change: Change<'_>) -> Result<(), Failure> {
        match (change, View::new(event).data()) {
            (Change::Update(_) | Change::Convert(_), DataForm::None) | (Change::Rename(_), _) => {}
            (Change::Insert(json) | Change::Update(json), _) => {
                data::set(event, Found::Json(json.into()))
            }
            (Change::Delete, _) => event.data = None,
            (Change::Convert(conversion), DataForm::Json(json)) => {
                let json = self.convert(conversion, json)?;
                data::set_json(event, json);
            }
            (Change::Convert(conversion), DataForm::Text(text)) => {
                let json = self.convert(conversion, &Found::Text(text).json())?;
                match scan::string(&json) {
                    Some(text) => event.data = Some(text.into_owned().into()),
                    None => data::set_json(event, json),
                }
            }
            (Change::Convert(_), DataForm::Bytes(_)) => return Err(not_json(&self.text, event)),
        }
        Ok(())
    }

    fn convert(&self, conversion: &dyn Convert, json: &str) -> Result<String, Failure> {
        Ok(self.edit(json, Change::Convert(conversion))?.unwrap_or_default())
    }

    /// Returns the new data, or `None` if the change applies to no field.
    fn change_fields(
        &self,
        view: &View<'_>,
        change: Change<'_>,
    ) -> Result<Option<String>, Failure> {
        let json = match view.data() {
            DataForm::Json(json) => json,
            DataForm::None => "{}",
            // A field that should be masked or deleted must not pass because the data is malformed.
            DataForm::Text(_) | DataForm::Bytes(_) => return Err(not_json(&self.text, view.event)),
        };
        self.edit(json, change)
    }

    fn edit(&self, json: &str, change: Change<'_>) -> Result<Option<String>, Failure> {
        let mut out = String::new();
        let is_changed = edit::apply(json, &self.fields, change, OUTPUT_BYTES_MAX, &mut out)
            .map_err(|error| Failure::new(format!("`{}`: {error}", self.text)))?;
        Ok(is_changed.then_some(out))
    }
}
