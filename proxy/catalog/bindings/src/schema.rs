//! Expands a JSON Schema into alternatives, each of which allows one kind of JSON value.

use std::collections::HashSet;
use std::ptr;

use serde_json::{Map, Value};
use validator::References;

use crate::error::{Budget, Error, VISIT};

/// Limit (Code bindings): Alternatives of one value. With more, the value is any JSON.
const ALTERNATIVES_MAX: usize = 256;
const CHOICES: [&str; 2] = ["oneOf", "anyOf"];
pub(crate) const OBJECT_KEYWORDS: &[&str] =
    &["properties", "required", "additionalProperties", "patternProperties"];
pub(crate) const ARRAY_KEYWORDS: &[&str] = &["items", "prefixItems"];
pub(crate) const VALUE_KEYWORDS: &[&str] = &["enum", "const"];
pub(crate) const UNION_KEYWORDS: &[&str] = &["type", "enum", "const", "oneOf", "anyOf"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Object,
    Array,
    String,
    Integer,
    Number,
    Boolean,
    Null,
}

/// One subschema.
#[derive(Debug, Clone, Copy)]
struct Node<'a> {
    keywords: &'a Map<String, Value>,
    /// The last part of the outermost reference that led here.
    origin: Option<&'a str>,
}

/// Subschemas that all apply to one value.
#[derive(Debug, Clone, Default)]
pub(crate) struct Conjunction<'a> {
    nodes: Vec<Node<'a>>,
    /// One of the subschemas is `false`.
    pub(crate) is_impossible: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Alternative<'a> {
    pub(crate) kind: Kind,
    pub(crate) schemas: Conjunction<'a>,
    /// The reference or the title of the branch of `oneOf` or `anyOf`.
    pub(crate) label: Option<&'a str>,
}

#[derive(Debug)]
pub(crate) enum Expansion<'a> {
    Unrestricted,
    TooMany,
    Alternatives(Vec<Alternative<'a>>),
}

/// The schema of one event type.
#[derive(Debug)]
pub(crate) struct Document<'a> {
    references: References<'a>,
    /// Up to draft 7, the keywords beside `$ref` have no effect.
    ignores_siblings: bool,
}

impl Kind {
    const ALL: [Self; 7] = [
        Self::Object,
        Self::Array,
        Self::String,
        Self::Integer,
        Self::Number,
        Self::Boolean,
        Self::Null,
    ];

    pub(crate) fn name(self) -> &'static str {
        ["object", "array", "string", "integer", "number", "boolean", "null"][self as usize]
    }

    fn of(value: &Value) -> Self {
        match value {
            Value::Object(_) => Self::Object,
            Value::Array(_) => Self::Array,
            Value::String(_) => Self::String,
            Value::Number(number) if number.is_i64() => Self::Integer,
            Value::Number(_) => Self::Number,
            Value::Bool(_) => Self::Boolean,
            Value::Null => Self::Null,
        }
    }
}

impl<'a> Conjunction<'a> {
    /// The values of a keyword in all subschemas.
    pub(crate) fn all(&self, keyword: &str) -> impl Iterator<Item = &'a Value> {
        self.nodes.iter().filter_map(move |node| node.keywords.get(keyword))
    }

    pub(crate) fn text(&self, keyword: &str) -> Option<&'a str> {
        self.all(keyword).find_map(Value::as_str)
    }

    /// The subschemas that have one of these keywords.
    pub(crate) fn with(&self, keywords: &[&str]) -> Self {
        let has_one = |node: &Node<'_>| keywords.iter().any(|it| node.keywords.contains_key(*it));
        Self { nodes: self.nodes.iter().copied().filter(has_one).collect(), ..*self }
    }

    /// Equal for conjunctions of the same subschemas.
    pub(crate) fn identity(&self) -> Vec<usize> {
        let mut addresses: Vec<_> =
            self.nodes.iter().map(|node| ptr::from_ref(node.keywords).addr()).collect();
        addresses.sort_unstable();
        addresses.dedup();
        addresses
    }

    /// The name of the reference through which all subschemas were reached.
    pub(crate) fn origin(&self) -> Option<&'a str> {
        let origin = self.nodes.first()?.origin;
        origin.filter(|_| self.nodes.iter().all(|node| node.origin == origin))
    }

    /// The values of the shortest `enum` or `const`.
    pub(crate) fn values(&self) -> Option<&'a [Value]> {
        let lists = self.all("enum").filter_map(Value::as_array).map(Vec::as_slice);
        self.all("const").map(std::slice::from_ref).chain(lists).min_by_key(|it| it.len())
    }

    /// The work to look at each subschema once.
    pub(crate) fn work(&self) -> usize {
        self.nodes.len() + self.values().map_or(0, <[_]>::len)
    }

    /// The kinds that the subschemas allow, or `None` if they allow all.
    fn kinds(&self) -> Option<Vec<Kind>> {
        let values = self.values();
        if values.is_none() && self.all("type").next().is_none() {
            // Authors often omit `type` when other keywords make it obvious.
            let implied = [(Kind::Object, OBJECT_KEYWORDS), (Kind::Array, ARRAY_KEYWORDS)];
            let implied = implied.iter().filter(|(_, words)| !self.with(words).nodes.is_empty());
            return Some(implied.map(|(kind, _)| *kind).collect::<Vec<_>>())
                .filter(|kinds| !kinds.is_empty());
        }
        let is_allowed = |kind: &Kind| {
            let is_it =
                |name: &Value| name == kind.name() || (*kind == Kind::Integer && name == "number");
            let allows = |names: &Value| match names {
                Value::Array(names) => names.iter().any(is_it),
                name => is_it(name),
            };
            let has_kind = |value: &Value| {
                Kind::of(value) == *kind || (*kind == Kind::Integer && value.is_number())
            };
            self.all("type").all(allows) && values.is_none_or(|it| it.iter().any(has_kind))
        };
        Some(Kind::ALL.into_iter().filter(is_allowed).collect())
    }

    /// Whether the subschemas affect the type, unlike a branch that only requires a field or sets a bound.
    fn has_shape(&self) -> bool {
        let groups = [UNION_KEYWORDS, ARRAY_KEYWORDS, &["properties"]];
        groups.iter().any(|keywords| !self.with(keywords).nodes.is_empty())
    }
}

impl<'a> Document<'a> {
    pub(crate) fn new(root: &'a Value) -> Result<Self, String> {
        let is_old = root["$schema"].as_str().is_some_and(|draft| draft.contains("/draft-0"));
        let ignores_siblings = is_old || validator::implies_draft_7(root);
        Ok(Self { references: validator::references(root)?, ignores_siblings })
    }

    /// Follows the references and `allOf` of some schemas.
    pub(crate) fn conjunction(
        &self,
        schemas: &[&'a Value],
        budget: &mut Budget,
    ) -> Result<Conjunction<'a>, Error> {
        let mut found = Conjunction::default();
        let mut visited = HashSet::new();
        let mut pending: Vec<_> = schemas.iter().rev().map(|schema| (*schema, None)).collect();
        while let Some((schema, origin)) = pending.pop() {
            budget.spend(VISIT)?;
            found.is_impossible |= *schema == false;
            let Some(keywords) = schema.as_object() else { continue };
            if !visited.insert(ptr::from_ref(keywords)) {
                continue;
            }
            if !(self.ignores_siblings && keywords.contains_key("$ref")) {
                found.nodes.push(Node { keywords, origin });
                let parts = schema["allOf"].as_array().into_iter().flatten();
                pending.extend(parts.rev().map(|part| (part, origin)));
            }
            // A dynamic reference with several possible targets restricts nothing here.
            if let Some([target]) = self.references.get(&ptr::from_ref(keywords)).map(Vec::as_slice)
            {
                let reference = schema["$ref"].as_str().unwrap_or_default();
                budget.spend(reference.len())?;
                let name = reference.rsplit(['/', '#']).next();
                let name = name.map(|it| it.trim_end_matches(".json")).filter(|it| !it.is_empty());
                pending.push((*target, origin.or(name)));
            }
        }
        Ok(found)
    }

    /// Multiplies out `oneOf`, `anyOf` and lists of types.
    pub(crate) fn expand(
        &self,
        schemas: &Conjunction<'a>,
        budget: &mut Budget,
    ) -> Result<Expansion<'a>, Error> {
        let mut alternatives = Vec::new();
        let mut pending = vec![(schemas.clone(), HashSet::new(), None)];
        while let Some((schemas, mut decided, label)) = pending.pop() {
            budget.spend(VISIT + schemas.work())?;
            if schemas.is_impossible {
                continue;
            }
            let choices = CHOICES.iter().flat_map(|keyword| schemas.all(keyword));
            let open = choices.filter_map(Value::as_array).find(|it| decided.insert(it.as_ptr()));
            let Some(branches) = open else {
                let Some(kinds) = schemas.kinds() else { return Ok(Expansion::Unrestricted) };
                let alternative = |kind| Alternative { kind, schemas: schemas.clone(), label };
                alternatives.extend(kinds.into_iter().map(alternative));
                if alternatives.len() > ALTERNATIVES_MAX {
                    return Ok(Expansion::TooMany);
                }
                continue;
            };
            let branches = branches.iter().map(|branch| self.conjunction(&[branch], budget));
            let branches = branches.collect::<Result<Vec<_>, _>>()?;
            if !branches.iter().any(Conjunction::has_shape) {
                pending.push((schemas, decided, label));
                continue;
            }
            for branch in branches.into_iter().rev() {
                budget.spend(VISIT * (schemas.nodes.len() + decided.len()))?;
                let origin = branch.with(&[OBJECT_KEYWORDS, UNION_KEYWORDS].concat()).origin();
                let label = origin.or_else(|| branch.text("title"));
                let nodes = [&schemas.nodes[..], &branch.nodes].concat();
                pending.push((Conjunction { nodes, ..branch }, decided.clone(), label));
            }
        }
        Ok(Expansion::Alternatives(alternatives))
    }
}
