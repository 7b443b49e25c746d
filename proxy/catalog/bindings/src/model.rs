//! The types that all languages print.

use std::collections::HashSet;

use crate::names::{Name, Scope};
use crate::request::{Event, Request};

#[derive(Debug)]
pub(crate) struct Model<'a> {
    pub(crate) request: &'a Request,
    /// Sorted by event type.
    pub(crate) events: Vec<EventType<'a>>,
    pub(crate) definitions: Vec<Definition<'a>>,
    /// The names of the definitions and of the constants.
    pub(crate) scope: Scope,
}

#[derive(Debug)]
pub(crate) struct EventType<'a> {
    pub(crate) source: &'a Event,
    pub(crate) constant: Name,
    pub(crate) data: Type,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Type {
    /// Any JSON value. If the schema says more, the note tells why the type does not.
    Any(Option<&'static str>),
    Boolean,
    /// A signed integer of 64 bits. It is safe if the schema keeps it within 2^53.
    Integer {
        is_safe: bool,
    },
    Number,
    /// An integer for which the schema allows more than 64 bits.
    BigInteger,
    String,
    List(Box<Type>),
    Map(Box<Type>),
    /// Never contains `Any` or `Nullable`.
    Nullable(Box<Type>),
    /// An index into the definitions.
    Named(usize),
}

#[derive(Debug)]
pub(crate) struct Definition<'a> {
    pub(crate) name: Name,
    pub(crate) description: &'a str,
    pub(crate) body: Body<'a>,
}

#[derive(Debug)]
pub(crate) enum Body<'a> {
    /// Every record keeps unknown fields. It is extensible if its schema also declares them.
    Record {
        /// Sorted by key.
        fields: Vec<Field<'a>>,
        is_extensible: bool,
    },
    Enumeration(Vec<&'a str>),
    Union(Vec<Variant<'a>>),
}

#[derive(Debug)]
pub(crate) struct Field<'a> {
    pub(crate) key: &'a str,
    pub(crate) name: Name,
    pub(crate) description: &'a str,
    pub(crate) value: Type,
    pub(crate) is_required: bool,
    /// The value can contain its own record without a list or map in between, so it needs a pointer.
    pub(crate) is_recursive: bool,
}

#[derive(Debug)]
pub(crate) struct Variant<'a> {
    pub(crate) name: Name,
    pub(crate) value: Type,
    /// `object`, `array`, `string`, `number` or `boolean`.
    pub(crate) kind: &'static str,
    /// The required fields of an object, each with its value if that is a constant string.
    pub(crate) conditions: Vec<(&'a str, Option<&'a str>)>,
    pub(crate) is_recursive: bool,
}

impl Type {
    /// The type within all lists, maps and nulls.
    pub(crate) fn element(&self) -> &Self {
        match self {
            Self::List(inner) | Self::Map(inner) | Self::Nullable(inner) => inner.element(),
            _ => self,
        }
    }

    /// The definition that a value of this type contains directly.
    pub(crate) fn embedded(&self) -> Option<usize> {
        match self {
            Self::Named(index) => Some(*index),
            Self::Nullable(inner) => inner.embedded(),
            _ => None,
        }
    }

    pub(crate) fn allows_null(&self) -> bool {
        matches!(self, Self::Any(_) | Self::Nullable(_))
    }
}

impl Body<'_> {
    /// The type of each field or variant, with its flag `is_recursive`.
    pub(crate) fn members(&mut self) -> Vec<(&Type, &mut bool)> {
        match self {
            Self::Record { fields, .. } => {
                fields.iter_mut().map(|it| (&it.value, &mut it.is_recursive)).collect()
            }
            Self::Union(variants) => {
                variants.iter_mut().map(|it| (&it.value, &mut it.is_recursive)).collect()
            }
            Self::Enumeration(_) => Vec::new(),
        }
    }
}

impl Model<'_> {
    pub(crate) fn name(&self, index: usize) -> String {
        self.definitions[index].name.pascal()
    }

    /// The indexes of the enumerations whose only value identifies a variant of a union.
    pub(crate) fn discriminators(&self) -> HashSet<usize> {
        let mut found = HashSet::new();
        for definition in &self.definitions {
            let Body::Union(variants) = &definition.body else { continue };
            for Variant { value, conditions, .. } in variants {
                let Type::Named(index) = value else { continue };
                let Body::Record { fields, .. } = &self.definitions[*index].body else { continue };
                for (key, _) in conditions.iter().filter(|(_, constant)| constant.is_some()) {
                    let position = fields.binary_search_by_key(key, |field| field.key).ok();
                    found.extend(position.and_then(|at| fields[at].value.embedded()));
                }
            }
        }
        found
    }
}
