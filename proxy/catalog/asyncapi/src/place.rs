//! A value of a document, with its position.

use std::fmt;

use serde_json::Value;

use crate::schema::dialect::Dialect;

/// Longer positions are shortened. They are only shown.
const POINTER_BYTES_MAX: usize = 300;

#[derive(Debug, Clone)]
pub(crate) struct Place<'a> {
    pub(crate) value: &'a Value,
    pub(crate) file: &'a str,
    /// The key of the value, or the name of its file. An item of a list has none.
    pub(crate) key: &'a str,
    /// The nearest enclosing value that has an `$id`.
    pub(crate) resource: Option<&'a Value>,
    /// The dialect that the nearest `$schema` or `schemaFormat` selects.
    pub(crate) dialect: Option<Dialect>,
    pointer: String,
}

impl<'a> Place<'a> {
    pub(crate) fn root(file: &'a str, value: &'a Value) -> Self {
        let name = file.rsplit('/').next().unwrap_or(file);
        let key = name.rsplit_once('.').map_or(name, |it| it.0);
        // The schemas of an OpenAPI 3.0 file keep their dialect when another document refers to them.
        let version = &value["openapi"];
        let is_3_0 = version.as_str().is_some_and(|it| it.starts_with("3.0")) || *version == 3.0;
        let dialect = is_3_0.then_some(Dialect::OpenApi30);
        Self { value, file, key, resource: None, dialect, pointer: String::new() }.entered()
    }

    fn entered(mut self) -> Self {
        self.resource = self.text("$id").map(|_| self.value).or(self.resource);
        self.dialect = self.text("$schema").and_then(Dialect::of_uri).or(self.dialect);
        self
    }

    fn child(&self, step: &str, key: &'a str, value: &'a Value) -> Self {
        let mut child = Self { value, key, ..self.clone() };
        if child.pointer.len() < POINTER_BYTES_MAX {
            let step: String = step.chars().take(POINTER_BYTES_MAX).collect();
            child.pointer.extend(["/", &step.replace('~', "~0").replace('/', "~1")]);
        } else if !child.pointer.ends_with('…') {
            child.pointer.push('…');
        }
        if let Some(format) = self.text("schemaFormat").filter(|_| key == "schema") {
            (child.key, child.dialect) = (self.key, Dialect::of_format(format));
        }
        child.entered()
    }

    /// A member that is not null.
    pub(crate) fn get(&self, key: &str) -> Option<Self> {
        let (key, value) = self.value.as_object()?.get_key_value(key)?;
        (!value.is_null()).then(|| self.child(key, key, value))
    }

    /// A member that is a string and not empty.
    pub(crate) fn text(&self, key: &str) -> Option<&'a str> {
        self.value.get(key)?.as_str().filter(|it| !it.is_empty())
    }

    /// The members of an object or the items of a list.
    pub(crate) fn children(&self) -> Vec<Self> {
        match self.value {
            Value::Object(members) => {
                members.iter().map(|(key, it)| self.child(key, key, it)).collect()
            }
            Value::Array(items) => items
                .iter()
                .enumerate()
                .map(|(at, it)| self.child(&at.to_string(), "", it))
                .collect(),
            _ => Vec::new(),
        }
    }

    /// The children of a member.
    pub(crate) fn all(&self, key: &str) -> Vec<Self> {
        self.get(key).map(|it| it.children()).unwrap_or_default()
    }

    /// Follows a JSON Pointer.
    pub(crate) fn at(&self, pointer: &str) -> Option<Self> {
        let mut steps = pointer.split('/');
        steps.next().filter(|it| it.is_empty())?;
        steps.try_fold(self.clone(), |place, step| match place.value {
            Value::Array(items) => {
                Some(place.child(step, "", items.get(step.parse::<usize>().ok()?)?))
            }
            _ => place.get(&step.replace("~1", "/").replace("~0", "~")),
        })
    }

    /// The same for all places of one value.
    pub(crate) fn identity(&self) -> usize {
        std::ptr::from_ref(self.value).addr()
    }

    /// Visits this value and all values within it.
    pub(crate) fn walk(&self, visit: &mut dyn FnMut(&Self)) {
        visit(self);
        for (key, member) in self.value.as_object().into_iter().flatten() {
            self.child(key, key, member).walk(visit);
        }
        for (at, item) in self.value.as_array().into_iter().flatten().enumerate() {
            self.child(&at.to_string(), "", item).walk(visit);
        }
    }
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.file, self.pointer)
    }
}
