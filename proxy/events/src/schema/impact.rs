//! Finds conflicts between rules and a schema: fields that the schema does not name, and comparisons that never hold.

use std::cell::Cell;

use json::decimal::Decimal;
use serde_json::{Map, Value};

use super::Fault;
use super::check::push_key;
use super::document::Document;
use super::webhook::{REQUEST_FIELDS, field_names};
use super::work::{elements, reference};
use crate::event::Event;
use crate::filter::Filter;
use crate::pattern::Pattern;
use crate::pattern::predicate::{Predicate, Relation, Scalar};
use crate::pattern::tree::Term;

/// Schemas that are looked at for one question, and how many of them inside one another.
const STEPS_MAX: usize = 10_000;
const DEPTH_MAX: usize = 100;

/// What a rule asks of the data of events, and takes of it for its targets, each by its keys.
#[derive(Debug)]
pub struct Asks<'a> {
    pub filter: &'a Filter,
    pub fields: Vec<Vec<&'a str>>,
}

/// What a new version of a schema takes from a rule. One that names the type is told everything that events of this type do
/// not have; one that is for any type, only what they had before.
pub fn broken(old: Option<&Value>, new: &Value, kind: &str, asks: &Asks<'_>) -> Vec<Fault> {
    let Missed { named, mut faults } = missed(new, kind, asks);
    // A sender's schema says nothing about the parts of a webhook request around the body.
    faults.retain(|fault| {
        let mut keys = fault.path.split(['.', '[']).skip(1);
        let Some(first) = keys.next().filter(|it| REQUEST_FIELDS.contains(it)) else { return true };
        matches!(first, "Body" | "Form") && keys.next().is_some()
            || old
                .into_iter()
                .chain([new])
                .flat_map(field_names)
                .any(|it| REQUEST_FIELDS.contains(&it))
    });
    if !named {
        match old {
            Some(old) => {
                let before = missed(old, kind, asks).faults;
                faults.retain(|fault| !before.contains(fault));
            }
            None => faults.clear(),
        }
    }
    faults
}

/// What events of a type do not have that a rule asks for.
#[derive(Debug, Default)]
struct Missed {
    /// The rule names the type, so that it is meant for these events.
    named: bool,
    faults: Vec<Fault>,
}

fn missed(schema: &Value, kind: &str, asks: &Asks<'_>) -> Missed {
    let (mut missed, matches) = match asks.filter {
        Filter::Pattern(pattern) => of_pattern(schema, kind, pattern),
        Filter::Tags(tags) => {
            let event = Event::new("-", "-", kind);
            let named = !tags.is_everything();
            (Missed { named, faults: Vec::new() }, tags.matches(&event))
        }
        Filter::Expr(expr) => (of_expr(schema, expr), true),
        // They see attributes alone, of which a schema says nothing.
        Filter::Cesql(_) | Filter::Sql(_) => (Missed::default(), true),
    };
    for keys in asks.fields.iter().filter(|_| matches) {
        if let Found::Unknown = find(&Document::new(schema), keys) {
            let mut path = "data".to_owned();
            keys.iter().for_each(|key| push_key(&mut path, key));
            let error = "is used by a target, but is not in the schema".to_owned();
            missed.faults.push(Fault { path, error });
        }
    }
    missed
}

/// The fields of the data that an expression reads, and that the schema does not have.
fn of_expr(schema: &Value, expr: &crate::sql::Sql) -> Missed {
    let mut missed = Missed::default();
    let document = Document::new(schema);
    for fields in expr.paths().into_iter().filter_map(|path| path.syntax().fields()) {
        let ["data", keys @ ..] = &fields[..] else { continue };
        let mut path = "data".to_owned();
        keys.iter().for_each(|key| push_key(&mut path, key));

        let fault = Fault { path, error: "is not in the schema".to_owned() };
        if matches!(find(&document, keys), Found::Unknown) && !missed.faults.contains(&fault) {
            missed.faults.push(fault);
        }
    }
    missed
}

/// The same of a pattern, and whether it can match events of this type at all.
fn of_pattern(schema: &Value, kind: &str, pattern: &Pattern) -> (Missed, bool) {
    let mut missed = Missed::default();
    let document = Document::new(schema);
    let combinations = combinations(pattern, kind);
    let is_aws = pattern.dialect() == crate::pattern::Dialect::Aws;
    for terms in &combinations {
        missed.named |= terms.iter().any(is_type);
        for term in terms {
            let Term::Is(field) = term else { continue };
            let Some(("data", keys)) =
                field.path.split_first().map(|(first, keys)| (&**first, keys))
            else {
                continue;
            };
            let keys: Vec<&str> = keys.iter().map(|key| &**key).collect();
            let error = match find(&document, &keys) {
                Found::Anything => continue,
                Found::Unknown if is_aws && has_dotted_key(&document, &keys) => continue,
                Found::Unknown => "is not in the schema".to_owned(),
                Found::Schemas(schemas) => {
                    let mut asking = Asking { document: document.clone(), steps: 0, depth: 0 };
                    let mut any = field.any.iter();
                    if any.any(|one| schemas.iter().any(|schema| asking.may_hold(one, schema))) {
                        continue;
                    }
                    format!("can never match {} under this schema", field.wanted())
                }
            };
            let fault = Fault { path: field.shown().to_owned(), error };
            if !missed.faults.contains(&fault) {
                missed.faults.push(fault);
            }
        }
    }
    (missed, !combinations.is_empty())
}

/// The ways to match that events of this type may take.
fn combinations(pattern: &Pattern, kind: &str) -> Vec<Vec<Term>> {
    let fits = |term: &Term| match term {
        Term::Is(field) if is_type(term) => {
            field.any.iter().any(|one| one.holds(Scalar::Text(kind)))
        }
        _ => true,
    };
    let mut all = pattern.combinations();
    all.retain(|terms| terms.iter().all(fits));
    all
}

/// Whether the schema has the path if adjacent keys are joined with dots, as Amazon's patterns allow.
fn has_dotted_key(document: &Document<'_>, keys: &[&str]) -> bool {
    const KEYS_MAX: usize = 16;
    let is_known = |from: usize, to: usize| {
        let joined = keys[from..to].join(".");
        let path = [&keys[..from], &[joined.as_str()], &keys[to..]].concat();
        !matches!(find(document, &path), Found::Unknown)
    };
    let count = keys.len().min(KEYS_MAX);
    (0..count).any(|from| (from + 2..=count).any(|to| is_known(from, to)))
}

fn is_type(term: &Term) -> bool {
    matches!(term, Term::Is(field) if matches!(&*field.path, [one] if **one == *"type"))
}

/// What stands at a path.
enum Found<'a> {
    /// The schema says nothing of what is there.
    Anything,
    /// It names other fields, and not this one.
    Unknown,
    /// It fits one of these.
    Schemas(Vec<&'a Value>),
}

fn find<'a>(document: &Document<'a>, keys: &[&str]) -> Found<'a> {
    let keys = match keys {
        [first @ ("Body" | "Form"), rest @ ..]
            if !rest.is_empty() && !field_names(document.root()).contains(first) =>
        {
            rest
        }
        _ => keys,
    };
    let mut here = vec![document.root()];
    for key in keys {
        let mut step = Step {
            document: document.clone(),
            steps: Cell::new(0),
            found: Vec::new(),
            names: false,
            open: false,
            free: false,
        };
        here.iter().for_each(|schema| step.enter(schema, key, 0));
        // Where one choice says nothing of fields, there may be any.
        if step.free || here.iter().any(|schema| is_free(document, schema, 0, &step.steps)) {
            return Found::Anything;
        }
        if !step.found.is_empty() {
            here = step.found;
        } else if step.names && !step.open {
            return Found::Unknown;
        } else {
            return Found::Anything;
        }
    }
    Found::Schemas(here)
}

/// One key further.
struct Step<'a> {
    document: Document<'a>,
    steps: Cell<usize>,
    found: Vec<&'a Value>,
    /// Some fields are named.
    names: bool,
    /// Fields of other names are meant to be there, or it is not known which.
    open: bool,
    /// One choice says nothing of fields.
    free: bool,
}

impl<'a> Step<'a> {
    fn enter(&mut self, schema: &'a Value, key: &str, depth: usize) {
        self.steps.set(self.steps.get() + 1);
        let Some(members) = schema.as_object() else { return };
        if self.steps.get() > STEPS_MAX || depth > DEPTH_MAX {
            self.open = true;
            return;
        }
        match reference(members).map(|reference| self.document.find(members, reference)) {
            Some(Some(schema)) => self.enter(schema, key, depth + 1),
            Some(None) => self.open = true,
            None => {}
        }
        if self.document.is_alone(members) {
            return;
        }
        if let Some(named) = members.get("properties").and_then(Value::as_object) {
            self.names = true;
            self.found.extend(named.get(key));
        }
        self.open |= members.contains_key("patternProperties");
        self.open |=
            members.get("additionalProperties").is_some_and(|more| *more != Value::Bool(false));
        // What holds under a condition says nothing of the other case.
        let conditions = ["then", "else", "dependentSchemas", "dependencies"];
        self.open |= conditions.iter().any(|name| members.contains_key(*name));
        let list = |name: &str| members.get(name).and_then(Value::as_array).into_iter().flatten();
        for choice in list("anyOf").chain(list("oneOf")) {
            let free = is_free(&self.document, choice, 0, &self.steps);
            self.free |= free;
            self.enter(choice, key, depth + 1);
        }
        // A pattern looks into arrays by itself.
        let inside = list("allOf").chain(elements(members, None));
        inside.for_each(|schema| self.enter(schema, key, depth + 1));
    }
}

/// Whether a value that fits may be an object, or have one among its elements, of whose fields nothing is said.
fn is_free(document: &Document<'_>, schema: &Value, depth: usize, steps: &Cell<usize>) -> bool {
    let Value::Object(members) = schema else { return *schema != Value::Bool(false) };
    steps.set(steps.get() + 1);
    if steps.get() > STEPS_MAX || depth > DEPTH_MAX {
        return true;
    }
    let free = |schema: &Value| is_free(document, schema, depth + 1, steps);
    if let Some(found) = reference(members).and_then(|reference| document.find(members, reference))
        && !free(found)
    {
        return false;
    }
    if document.is_alone(members) {
        return true;
    }
    let list = |name: &str| members.get(name).and_then(Value::as_array);
    let may_be = |name: &str| match members.get("type") {
        Some(Value::Array(any)) => any.iter().any(|one| one == name),
        Some(one) => one == name,
        None => true,
    };
    let listed = members.get("enum").and_then(Value::as_array).map(Vec::as_slice);
    let listed = listed.or_else(|| members.get("const").map(std::slice::from_ref));
    let elements: Vec<&Value> = elements(members, None).collect();
    // Who names fields and no type means objects.
    let names = members.contains_key("properties");
    let by_type = may_be("object") && !names
        || may_be("array")
            && (!names || members.contains_key("type"))
            && (elements.is_empty() || elements.into_iter().any(free));
    by_type
        && listed.is_none_or(|all| all.iter().any(|one| one.is_object() || one.is_array()))
        && list("allOf").is_none_or(|all| all.iter().all(free))
        && ["anyOf", "oneOf"].iter().all(|name| list(name).is_none_or(|any| any.iter().any(free)))
}

/// Whether a predicate can hold for a value that fits a schema. In doubt it can.
struct Asking<'a> {
    document: Document<'a>,
    steps: usize,
    depth: usize,
}

impl Asking<'_> {
    fn may_hold(&mut self, predicate: &Predicate, schema: &Value) -> bool {
        let Value::Object(members) = schema else { return *schema != Value::Bool(false) };
        self.steps += 1;
        if self.steps > STEPS_MAX || self.depth > DEPTH_MAX {
            return true;
        }
        self.depth += 1;
        let may = self.may_hold_by(predicate, members);
        self.depth -= 1;
        may
    }

    fn may_hold_by(&mut self, predicate: &Predicate, members: &Map<String, Value>) -> bool {
        if let Some(reference) = reference(members)
            && let Some(schema) = self.document.find(members, reference)
            && !self.may_hold(predicate, schema)
        {
            return false;
        }
        if self.document.is_alone(members) {
            return true;
        }
        let list = |name: &str| members.get(name).and_then(Value::as_array);
        let all =
            list("allOf").is_none_or(|all| all.iter().all(|one| self.may_hold(predicate, one)));
        all && ["anyOf", "oneOf"].into_iter().all(|name| {
            list(name).is_none_or(|any| any.iter().any(|one| self.may_hold(predicate, one)))
        }) && self.fits(predicate, members)
    }

    /// The same by the keywords of one schema.
    fn fits(&mut self, predicate: &Predicate, members: &Map<String, Value>) -> bool {
        let values = members.get("enum").and_then(Value::as_array).map(Vec::as_slice);
        let values = values.or_else(|| members.get("const").map(std::slice::from_ref));
        if let Some(values) = values {
            return values.iter().any(|value| holds(predicate, value));
        }
        let types: Option<Vec<&str>> = match members.get("type") {
            Some(Value::String(one)) => Some(vec![one]),
            Some(Value::Array(any)) => Some(any.iter().filter_map(Value::as_str).collect()),
            _ => None,
        };
        let is = |name: &str| types.as_ref().is_none_or(|types| types.contains(&name));
        if is("array") {
            let elements: Vec<&Value> = elements(members, None).collect();
            if elements.is_empty() || elements.iter().any(|one| self.may_hold(predicate, one)) {
                return true;
            }
        }
        match predicate {
            Predicate::All(all) => all.iter().all(|one| self.fits(one, members)),
            Predicate::Exists | Predicate::AnythingBut(_) => {
                ["null", "boolean", "integer", "number", "string"].into_iter().any(is)
            }
            Predicate::Null => is("null"),
            Predicate::Bool(_) => is("boolean"),
            Predicate::Number(number) => {
                (is("number") || is("integer") && number.is_whole())
                    && within(members, &[(Relation::Equal, *number)])
            }
            Predicate::Numeric { bounds, reads_text } => {
                *reads_text && is("string")
                    || (is("number") || is("integer")) && within(members, bounds)
            }
            _ => is("string"),
        }
    }
}

/// Whether a predicate holds for a value or, of an array, for an element.
fn holds(predicate: &Predicate, value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| holds(predicate, item)),
        Value::Object(_) => false,
        Value::Null => predicate.holds(Scalar::Null),
        Value::Bool(truth) => predicate.holds(Scalar::Bool(*truth)),
        Value::String(text) => predicate.holds(Scalar::Text(text)),
        Value::Number(number) => Decimal::parse(&number.to_string())
            .is_none_or(|number| predicate.holds(Scalar::Number(number))),
    }
}

/// Whether there is a number between the bounds of a schema that is also within those of a rule.
fn within(members: &Map<String, Value>, asked: &[(Relation, Decimal)]) -> bool {
    let limit = |name: &str| match members.get(name) {
        Some(Value::Number(number)) => Decimal::parse(&number.to_string()),
        _ => None,
    };
    // In draft 4 `exclusiveMinimum` is a truth value beside `minimum`.
    let strict = |name: &str| members.get(name) == Some(&Value::Bool(true));
    let least = limit("minimum");
    let most = limit("maximum");
    let lowest = [(least, strict("exclusiveMinimum")), (limit("exclusiveMinimum"), true)];
    let highest = [(most, strict("exclusiveMaximum")), (limit("exclusiveMaximum"), true)];
    let keep = |(limit, strict): (Option<Decimal>, bool)| Some((limit?, strict));
    let mut lowest: Vec<(Decimal, bool)> = lowest.into_iter().filter_map(keep).collect();
    let mut highest: Vec<(Decimal, bool)> = highest.into_iter().filter_map(keep).collect();
    for (relation, bound) in asked {
        match relation {
            Relation::Equal => {
                lowest.push((*bound, false));
                highest.push((*bound, false));
            }
            Relation::Less | Relation::LessOrEqual => {
                highest.push((*bound, *relation == Relation::Less));
            }
            Relation::Greater | Relation::GreaterOrEqual => {
                lowest.push((*bound, *relation == Relation::Greater));
            }
            Relation::Unequal => {}
        }
    }
    lowest.iter().all(|(low, open)| {
        highest.iter().all(|(high, closed)| low < high || low == high && !open && !closed)
    })
}
