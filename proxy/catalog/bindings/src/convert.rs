//! Converts the schemas of a request into the model.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

use serde_json::Value;

use crate::error::{Budget, DEFINITIONS_MAX, Error, VISIT};
use crate::model::{Body, Definition, EventType, Field, Model, Type, Variant};
use crate::names::{Name, Scope};
use crate::request::Request;
use crate::schema::{
    ARRAY_KEYWORDS, Alternative, Conjunction, Document, Expansion, Kind, OBJECT_KEYWORDS,
    UNION_KEYWORDS, VALUE_KEYWORDS,
};

/// Limit (Code bindings): Values of an enumeration. With more, the value is a string.
///
/// Java's initializer could otherwise exceed its size limit.
const VALUES_MAX: usize = 2000;
/// Limit (Code bindings): Key of a field, or value of an enumeration. A field with a longer or an
/// empty key counts as unknown. An enumeration with a longer value is a string.
const LITERAL_BYTES_MAX: usize = 1024;
/// Limit (Code bindings): Lists and maps directly within each other. Deeper values are any JSON.
const NESTING_MAX: usize = 16;
/// The work that the code of one field, variant or value counts as.
const MEMBER: usize = 256;
const SAFE_INTEGER_MAX: f64 = 9_007_199_254_740_991.0;

/// Names that the generated code of some language defines or uses.
const RESERVED_TYPES: &str = "any arraylist attributes bigdecimal biginteger boolean box client \
    clientfromenvironment consumer err events eventtype false json jsoncreator jsoninclude jsonnode jsonproperty list \
    literal long map none notrequired number object ok option optional result self some string true typealias \
    typeddict typereference union vec";
const RESERVED_FIELDS: &str = "additionalproperties marshaljson unmarshaljson";
const RESERVED_VARIANTS: &str = "unrecognized";

pub(crate) fn model(request: &Request) -> Result<Model<'_>, Error> {
    let sorted: BTreeMap<_, _> = request.events.iter().map(|it| (&it.kind, it)).collect();
    let mut scope = Scope::new(RESERVED_TYPES);
    let mut budget = Budget::default();
    // Event types choose their names before nested types do.
    let roots: Vec<Name> = sorted.keys().map(|kind| scope.claim(&Name::of(kind))).collect();
    let constants: Vec<Name> = roots.iter().map(|root| scope.claim(&root.and("event"))).collect();
    let mut model = Model { request, events: Vec::new(), definitions: Vec::new(), scope };
    for ((source, root), constant) in sorted.into_values().zip(roots).zip(constants) {
        let document = Document::new(&source.schema)
            .map_err(|reason| Error::Schema { kind: source.kind.clone(), reason })?;
        budget.spend(source.description.len())?;
        let builder = Builder {
            model: &mut model,
            budget: &mut budget,
            document,
            root,
            known: HashMap::new(),
            pending: VecDeque::new(),
            containers: Vec::new(),
        };
        let data = builder.build(&source.schema)?;
        model.events.push(EventType { source, constant, data });
    }
    Ok(model)
}

/// The kind of a type (none for a union), and the subschemas that define it.
type Identity = (Option<Kind>, Vec<usize>);

/// A definition whose members are converted later. The delay ends recursion and keeps the stack short.
#[derive(Debug)]
enum Pending<'a> {
    Record(Conjunction<'a>),
    Union(Vec<Choice<'a>>),
}

/// An alternative, into which the other alternatives of the same scalar kind are merged.
#[derive(Debug)]
struct Choice<'a> {
    alternative: Alternative<'a>,
    merged: Vec<Conjunction<'a>>,
}

/// Converts the schema of one event type.
#[derive(Debug)]
struct Builder<'a, 'b> {
    model: &'b mut Model<'a>,
    budget: &'b mut Budget,
    document: Document<'a>,
    root: Name,
    known: HashMap<Identity, usize>,
    pending: VecDeque<(usize, Pending<'a>)>,
    /// The lists and maps whose elements are being converted.
    containers: Vec<Identity>,
}

impl<'a> Builder<'a, '_> {
    fn build(mut self, schema: &'a Value) -> Result<Type, Error> {
        let first = self.model.definitions.len();
        let root = self.root.clone();
        let schemas = self.document.conjunction(&[schema], self.budget)?;
        let data = self.convert(&schemas, &root)?;
        while let Some((index, pending)) = self.pending.pop_front() {
            let name = self.model.definitions[index].name.clone();
            self.model.definitions[index].body = match pending {
                Pending::Record(schemas) => self.record(&schemas, &name)?,
                Pending::Union(choices) => self.union(&choices, &name)?,
            };
        }
        mark_recursion(&mut self.model.definitions[first..], first, self.budget)?;
        Ok(data)
    }

    /// `place` names a new definition, unless a reference does.
    fn convert(&mut self, schemas: &Conjunction<'a>, place: &Name) -> Result<Type, Error> {
        let mut alternatives = match self.document.expand(schemas, self.budget)? {
            Expansion::Unrestricted => return Ok(Type::Any(None)),
            Expansion::TooMany => {
                return Ok(Type::Any(Some("The schema has too many alternatives for a type.")));
            }
            Expansion::Alternatives(alternatives) => alternatives,
        };
        let allows_null = alternatives.iter().any(|it| it.kind == Kind::Null);
        alternatives.retain(|it| it.kind != Kind::Null);
        let choices = merge(alternatives);
        let value = match &choices[..] {
            [] if allows_null => Type::Any(Some("The schema allows only null.")),
            [] => Type::Any(Some("The schema allows no value.")),
            [choice] => self.single(choice, schemas, place)?,
            _ => {
                let defining = schemas.with(UNION_KEYWORDS);
                let mut identity = defining.identity();
                identity
                    .extend(schemas.with(&[OBJECT_KEYWORDS, ARRAY_KEYWORDS].concat()).identity());
                self.define((None, identity), &defining, place, Some(Pending::Union(choices)))?
            }
        };
        Ok(if allows_null && !value.allows_null() { Type::Nullable(value.into()) } else { value })
    }

    /// `outer` has the subschemas that apply to all choices of the value.
    fn single(
        &mut self,
        choice: &Choice<'a>,
        outer: &Conjunction<'a>,
        place: &Name,
    ) -> Result<Type, Error> {
        let Alternative { kind, schemas, .. } = &choice.alternative;
        match kind {
            Kind::Boolean => Ok(Type::Boolean),
            Kind::Number => Ok(Type::Number),
            Kind::Integer => Ok(integer(&choice.merged)),
            Kind::String => self.string(choice, outer, place),
            Kind::Array => self.list(&schemas.with(ARRAY_KEYWORDS), place),
            Kind::Object if keys(schemas).next().is_none() => {
                self.map(&schemas.with(OBJECT_KEYWORDS), place)
            }
            Kind::Object => {
                let defining = schemas.with(OBJECT_KEYWORDS);
                let pending = Pending::Record(defining.clone());
                self.define((Some(*kind), defining.identity()), &defining, place, Some(pending))
            }
            Kind::Null => unreachable!("null is removed from the choices"),
        }
    }

    /// Returns the definition with this identity, and adds it with an empty body if it is new.
    fn define(
        &mut self,
        identity: Identity,
        defining: &Conjunction<'a>,
        place: &Name,
        pending: Option<Pending<'a>>,
    ) -> Result<Type, Error> {
        if let Some(index) = self.known.get(&identity) {
            return Ok(Type::Named(*index));
        }
        let index = self.model.definitions.len();
        if index >= DEFINITIONS_MAX {
            return Err(Error::TooManyDefinitions);
        }
        let name = match defining.origin() {
            _ if self.known.is_empty() && *place == self.root => self.root.clone(),
            Some(origin) => self.model.scope.claim(&self.root.and(origin)),
            None => self.model.scope.claim(place),
        };
        let description = defining.text("description").unwrap_or_default();
        self.budget.spend(MEMBER + description.len())?;
        let body = Body::Enumeration(Vec::new());
        self.model.definitions.push(Definition { name, description, body });
        self.known.insert(identity, index);
        self.pending.extend(pending.map(|pending| (index, pending)));
        Ok(Type::Named(index))
    }

    fn string(
        &mut self,
        choice: &Choice<'a>,
        outer: &Conjunction<'a>,
        place: &Name,
    ) -> Result<Type, Error> {
        let lists: Option<Vec<_>> = choice.merged.iter().map(Conjunction::values).collect();
        let Some(lists) = lists else { return Ok(Type::String) };
        let mut values: Vec<&str> = lists.into_iter().flatten().filter_map(Value::as_str).collect();
        if values.len() > VALUES_MAX || values.iter().any(|it| it.len() > LITERAL_BYTES_MAX) {
            return Ok(Type::String);
        }
        let identity = choice.merged.iter().flat_map(|it| it.with(VALUE_KEYWORDS).identity());
        let identity = (Some(Kind::String), identity.collect());
        if let Some(index) = self.known.get(&identity) {
            return Ok(Type::Named(*index));
        }
        let mut distinct = HashSet::new();
        values.retain(|value| distinct.insert(*value));
        self.budget.spend(values.iter().map(|value| MEMBER + value.len()).sum())?;
        let defining = match &choice.merged[..] {
            [only] => only.with(VALUE_KEYWORDS),
            _ => outer.with(UNION_KEYWORDS),
        };
        let named = self.define(identity, &defining, place, None)?;
        let definition = self.model.definitions.last_mut().expect("it was just added");
        definition.body = Body::Enumeration(values);
        Ok(named)
    }

    fn list(&mut self, schemas: &Conjunction<'a>, place: &Name) -> Result<Type, Error> {
        let items: Vec<_> = schemas.all("items").collect();
        let is_tuple =
            schemas.all("prefixItems").next().is_some() || items.iter().any(|it| it.is_array());
        let item = if is_tuple {
            Type::Any(Some("The schema gives each position its own type."))
        } else {
            self.element((Some(Kind::Array), schemas.identity()), &items, &place.and("item"))?
        };
        Ok(Type::List(item.into()))
    }

    fn map(&mut self, schemas: &Conjunction<'a>, place: &Name) -> Result<Type, Error> {
        let others: Vec<_> = schemas.all("additionalProperties").collect();
        let patterns = schemas.all("patternProperties").filter_map(Value::as_object);
        let patterns: Vec<_> = patterns.flat_map(|it| it.values()).take(2).collect();
        let is_closed = others.iter().any(|it| **it == false);
        let values = match patterns.len() {
            0 if is_closed => Vec::new(),
            0 => others,
            1 if is_closed => patterns,
            _ => {
                let note = "In the schema, the type of a value depends on its key.";
                return Ok(Type::Map(Type::Any(Some(note)).into()));
            }
        };
        let identity = (Some(Kind::Object), schemas.identity());
        Ok(Type::Map(self.element(identity, &values, &place.and("value"))?.into()))
    }

    fn element(
        &mut self,
        container: Identity,
        schemas: &[&'a Value],
        place: &Name,
    ) -> Result<Type, Error> {
        if self.containers.len() >= NESTING_MAX || self.containers.contains(&container) {
            return Ok(Type::Any(Some(
                "The schema nests lists or maps more deeply than this type.",
            )));
        }
        let schemas = self.document.conjunction(schemas, self.budget)?;
        self.containers.push(container);
        let element = self.convert(&schemas, place);
        self.containers.pop();
        element
    }

    fn record(&mut self, schemas: &Conjunction<'a>, owner: &Name) -> Result<Body<'a>, Error> {
        let mut fields = Vec::new();
        let mut scope = Scope::new(RESERVED_FIELDS);
        let required: HashSet<_> = required(schemas).collect();
        for key in keys(schemas).collect::<BTreeSet<_>>() {
            let field = self.property(schemas, key)?;
            if field.is_impossible {
                continue;
            }
            let title = field.text("title").filter(has_name);
            let title = title.filter(|it| it.is_ascii() && !key.is_ascii());
            let name = scope.claim(&Name::of(title.unwrap_or(key)));
            let description = field.text("description").unwrap_or_default();
            self.budget.spend(MEMBER + description.len())?;
            let value = self.convert(&field, &owner.join(&name))?;
            let is_required = required.contains(key);
            fields.push(Field { key, name, description, value, is_required, is_recursive: false });
        }
        let is_extensible = schemas.all("additionalProperties").any(|it| *it != false)
            || schemas.all("patternProperties").next().is_some();
        Ok(Body::Record { fields, is_extensible })
    }

    fn property(&mut self, schemas: &Conjunction<'a>, key: &str) -> Result<Conjunction<'a>, Error> {
        self.budget.spend(VISIT + key.len() + schemas.work())?;
        let parts: Vec<_> = schemas.all("properties").filter_map(|it| it.get(key)).collect();
        self.document.conjunction(&parts, self.budget)
    }

    fn union(&mut self, choices: &[Choice<'a>], owner: &Name) -> Result<Body<'a>, Error> {
        let mut variants = Vec::new();
        let mut scope = Scope::new(RESERVED_VARIANTS);
        for choice in choices {
            let Alternative { kind, schemas, label } = &choice.alternative;
            let mut conditions = Vec::new();
            let required = required(schemas).take_while(|_| *kind == Kind::Object);
            for key in required.collect::<BTreeSet<_>>() {
                let constant = match self.property(schemas, key)?.values() {
                    Some([Value::String(text)]) if text.len() <= LITERAL_BYTES_MAX => Some(&**text),
                    _ => None,
                };
                self.budget.spend(constant.map_or(0, str::len))?;
                conditions.push((key, constant));
            }
            self.budget.spend(MEMBER)?;
            let tag = conditions.iter().find_map(|(_, constant)| *constant);
            let label = label.filter(|_| choice.merged.len() == 1).or(tag);
            let name = scope.claim(&Name::of(label.unwrap_or_else(|| kind.name())));
            let value = self.single(choice, &Conjunction::default(), &owner.join(&name))?;
            let kind = if *kind == Kind::Integer { Kind::Number } else { *kind }.name();
            variants.push(Variant { name, value, kind, conditions, is_recursive: false });
        }
        Ok(Body::Union(variants))
    }
}

/// Merges the alternatives that need no distinct types.
fn merge(mut alternatives: Vec<Alternative<'_>>) -> Vec<Choice<'_>> {
    if alternatives.iter().any(|it| it.kind == Kind::Number) {
        alternatives.retain(|it| it.kind != Kind::Integer);
    }
    let mut choices = Vec::new();
    let mut positions = HashMap::new();
    for alternative in alternatives {
        let keywords = match alternative.kind {
            Kind::Object => OBJECT_KEYWORDS,
            Kind::Array => ARRAY_KEYWORDS,
            _ => &[],
        };
        let schemas = alternative.schemas.clone();
        let identity = (alternative.kind, schemas.with(keywords).identity());
        let position = *positions.entry(identity).or_insert_with(|| {
            choices.push(Choice { alternative, merged: Vec::new() });
            choices.len() - 1
        });
        choices[position].merged.push(schemas);
    }
    choices
}

/// Jackson cannot name a field with an empty key. Such a field is kept like an unknown one.
fn has_name(key: &&str) -> bool {
    (1..=LITERAL_BYTES_MAX).contains(&key.len())
}

fn required<'a>(schemas: &Conjunction<'a>) -> impl Iterator<Item = &'a str> {
    let lists = schemas.all("required").filter_map(Value::as_array);
    lists.flatten().filter_map(Value::as_str).filter(has_name)
}

/// The keys of the fields. A key can occur several times.
fn keys<'a>(schemas: &Conjunction<'a>) -> impl Iterator<Item = &'a str> {
    let listed = schemas.all("properties").filter_map(Value::as_object).flat_map(|it| it.keys());
    listed.map(String::as_str).filter(has_name).chain(required(schemas))
}

/// The type that holds the integers of all these alternatives.
fn integer(alternatives: &[Conjunction<'_>]) -> Type {
    let mut is_safe = true;
    for schemas in alternatives {
        let bound = |keywords: [&'static str; 2]| {
            keywords.into_iter().flat_map(|it| schemas.all(it)).find(|it| it.is_number())
        };
        let bounds =
            [bound(["minimum", "exclusiveMinimum"]), bound(["maximum", "exclusiveMaximum"])];
        let limits: Vec<&Value> = match schemas.values() {
            Some(values) => values.iter().filter(|it| it.is_number()).collect(),
            None => bounds.into_iter().flatten().collect(),
        };
        let exceeds = |limit: &Value, max: f64| limit.as_f64().is_some_and(|it| it.abs() > max);
        if limits.iter().any(|it| exceeds(it, i64::MAX as f64))
            || schemas.text("format") == Some("uint64")
        {
            return Type::BigInteger;
        }
        let is_bounded = schemas.values().is_some() || limits.len() == 2;
        is_safe &= schemas.text("format") == Some("int32")
            || (is_bounded && !limits.iter().any(|it| exceeds(it, SAFE_INTEGER_MAX)));
    }
    Type::Integer { is_safe }
}

/// Marks the members through which a definition contains itself. `first` is the index of the first definition.
fn mark_recursion(
    definitions: &mut [Definition<'_>],
    first: usize,
    budget: &mut Budget,
) -> Result<(), Error> {
    let mut containers = vec![Vec::new(); definitions.len()];
    for (owner, definition) in definitions.iter_mut().enumerate() {
        for member in definition.body.members().iter().filter_map(|(value, _)| value.embedded()) {
            containers[member - first].push(owner);
        }
    }
    for (owner, definition) in definitions.iter_mut().enumerate() {
        let mut reaching = HashSet::from([owner]);
        let mut pending = vec![owner];
        while let Some(next) = pending.pop() {
            budget.spend(1 + containers[next].len())?;
            pending.extend(containers[next].iter().filter(|it| reaching.insert(**it)));
        }
        for (value, is_recursive) in definition.body.members() {
            *is_recursive = value.embedded().is_some_and(|it| reaching.contains(&(it - first)));
        }
    }
    Ok(())
}
