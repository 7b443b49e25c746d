//! Describes one key in the `config` of a source or a target. Validation, the manual, the OpenAPI schema and the form in
//! the console are derived from this description.

/// One key of a `config`.
#[derive(Debug, Clone, Copy)]
pub struct Parameter {
    /// The key. A name with a dot, such as `header.NAME`, stands for all keys that have the same prefix up to the dot.
    pub name: &'static str,
    /// A description. It does not repeat the default or the choices.
    pub help: &'static str,
    pub kind: ValueKind,
    pub required: bool,
    /// The value that applies if the key is absent.
    pub default: Option<&'static str>,
    /// A typical value, which forms show in an empty field.
    pub example: Option<&'static str>,
    /// Whether the value must be the same for all events. Every parameter of a source is.
    pub is_constant: bool,
    /// Checks a constant value when a user saves it.
    pub check: fn(&str) -> Result<(), String>,
    /// Checks the part of a key after the dot, when a user saves it.
    pub check_name: fn(&str) -> Result<(), String>,
    /// Whether events with different values of this parameter must be written in separate batches.
    pub splits_batch: bool,
}

/// The values that a parameter accepts. [`Settings`](crate::Settings) reads them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    Text,
    /// Text that can have several lines.
    LongText,
    Boolean,
    /// An integer within these bounds, inclusive.
    Integer(i64, i64),
    /// A duration such as `30s`, within these bounds in milliseconds, inclusive.
    Duration(u64, u64),
    Choice(&'static [&'static str]),
    /// One text, or a list of at most this many texts.
    List(usize),
    /// A JSON object or array.
    Json,
}

impl Parameter {
    /// An optional parameter that accepts any text, which may be computed from the event.
    pub const fn new(name: &'static str, help: &'static str) -> Self {
        Self {
            name,
            help,
            kind: ValueKind::Text,
            required: false,
            default: None,
            example: None,
            is_constant: false,
            check: |_| Ok(()),
            check_name: |_| Ok(()),
            splits_batch: false,
        }
    }

    /// An optional parameter whose value is the same for all events.
    pub const fn setting(name: &'static str, kind: ValueKind, help: &'static str) -> Self {
        Self { kind, is_constant: true, ..Self::new(name, help) }
    }

    pub const fn of_kind(self, kind: ValueKind) -> Self {
        Self { kind, ..self }
    }

    pub const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    pub const fn with_default(self, default: &'static str) -> Self {
        Self { default: Some(default), ..self }
    }

    pub const fn with_example(self, example: &'static str) -> Self {
        Self { example: Some(example), ..self }
    }

    pub const fn checked(self, check: fn(&str) -> Result<(), String>) -> Self {
        Self { check, ..self }
    }

    pub const fn name_checked(self, check_name: fn(&str) -> Result<(), String>) -> Self {
        Self { check_name, ..self }
    }

    pub const fn splitting(self) -> Self {
        Self { splits_batch: true, ..self }
    }

    /// Finds the parameter that describes a key. The error lists the names of all parameters.
    pub(crate) fn find<'p>(all: &'p [Self], key: &str) -> Result<&'p Self, String> {
        let found = all.iter().find(|parameter| match parameter.prefix() {
            Some(prefix) => key.len() > prefix.len() && key.starts_with(prefix),
            None => key == parameter.name,
        });
        found.ok_or_else(|| {
            let names = Vec::from_iter(all.iter().map(|it| it.name));
            let meant = protocol::spelling::suggestion(names.iter().copied(), key);
            format!("{}{meant}", names.join(", "))
        })
    }

    /// The part of the name up to and including the dot, if the name has one.
    pub fn prefix(&self) -> Option<&'static str> {
        self.name.find('.').map(|dot| &self.name[..=dot])
    }
}
