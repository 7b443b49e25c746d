//! Checks whether data that is valid under one version of a schema is valid under another, and reports where not.
//!
//! Fields that a version does not name are taken as not sent, unless its `additionalProperties` says that there are any:
//! otherwise no field could ever be added. What is not understood here is compatible only if it did not change.

use std::collections::{HashMap, HashSet};

use json::decimal::Decimal;
use serde_json::{Map, Value, json};
use validator::Validator;

use super::check::push_key;
use super::document::{Document, is_remark};
use super::{Compatibility, FAULTS_MAX, Fault};

/// Pairs of parts that one comparison looks at.
const STEPS_MAX: usize = 20_000;
/// Steps into the data and choices, one inside the other.
const DEPTH_MAX: usize = 100;

/// What a new version breaks of what it has to keep; nothing if it is compatible.
pub fn faults(compatibility: Compatibility, old: &Value, new: &Value) -> Vec<Fault> {
    let old = (old, "the old version");
    let new = (new, "the new version");
    let mut faults = match compatibility {
        Compatibility::None => Vec::new(),
        Compatibility::Backward | Compatibility::BackwardTransitive => compare(new, old),
        Compatibility::Forward | Compatibility::ForwardTransitive => compare(old, new),
        Compatibility::Full | Compatibility::FullTransitive => {
            [compare(new, old), compare(old, new)].concat()
        }
    };
    faults.truncate(FAULTS_MAX);
    faults
}

/// Where data that fits `writer` does not fit `reader`.
fn compare(reader: (&Value, &'static str), writer: (&Value, &'static str)) -> Vec<Fault> {
    let mut comparison = Comparison {
        reader: Side { document: Document::new(reader.0), name: reader.1 },
        writer: Side { document: Document::new(writer.0), name: writer.1 },
        seen: HashSet::new(),
        patterns: Patterns::default(),
        steps: 0,
        faults: Vec::new(),
    };
    let compared =
        validator::within_budget(|| comparison.values(&[reader.0], &[writer.0], "data", 0));
    if let Err(limit) = compared {
        return vec![Fault { path: "data".to_owned(), error: limit.to_string() }];
    }
    comparison.faults
}

struct Side<'a> {
    document: Document<'a>,
    /// For people.
    name: &'static str,
}

type Keywords = Map<String, Value>;

/// Everything that is said of one value.
#[derive(Debug, Clone, Default)]
struct Said<'a> {
    /// These hold together.
    all: Vec<&'a Keywords>,
    /// Of each of these one holds.
    choices: Vec<&'a [Value]>,
    never: bool,
    /// Only values of this type are meant.
    only: Option<&'static str>,
    /// What could not be followed.
    unclear: Option<&'a str>,
    /// What was added already: said twice it means the same.
    met: HashSet<*const Value>,
}

/// What is said on both sides, and of which type of values.
type Pair = (Vec<*const Keywords>, Vec<*const Keywords>, Option<&'static str>);

struct Comparison<'r, 'w> {
    reader: Side<'r>,
    writer: Side<'w>,
    /// Pairs that fit, or are being compared further up.
    seen: HashSet<Pair>,
    patterns: Patterns,
    steps: usize,
    faults: Vec<Fault>,
}

/// The regular expressions of `patternProperties`, each compiled once.
#[derive(Default)]
struct Patterns(HashMap<String, Option<Validator>>);

impl Patterns {
    fn matches(&mut self, pattern: &str, name: &str) -> bool {
        let compile = || Validator::new(&json!({ "pattern": pattern })).ok();
        let compiled = self.0.entry(pattern.to_owned()).or_insert_with(compile);
        compiled.as_ref().is_some_and(|compiled| compiled.fits(&name.into()))
    }
}

impl<'a> Said<'a> {
    fn of(document: &Document<'a>, schemas: &[&'a Value]) -> Self {
        let mut said = Self::default();
        schemas.iter().for_each(|schema| said.add(document, schema, 0));
        said
    }

    fn add(&mut self, document: &Document<'a>, schema: &'a Value, depth: usize) {
        if !self.met.insert(std::ptr::from_ref(schema)) {
            return;
        }
        let Value::Object(members) = schema else {
            self.never |= *schema == Value::Bool(false);
            return;
        };
        if let Some(reference) = members.get("$ref").and_then(Value::as_str) {
            match document.find(members, reference).filter(|_| depth < DEPTH_MAX) {
                Some(schema) => self.add(document, schema, depth + 1),
                None => self.unclear = Some(reference),
            }
            if document.is_alone(members) {
                return;
            }
        }
        let list = |name: &str| members.get(name).and_then(Value::as_array);
        for schema in list("allOf").into_iter().flatten() {
            self.add(document, schema, depth + 1);
        }
        self.choices.extend(["anyOf", "oneOf"].into_iter().filter_map(list).map(Vec::as_slice));
        let alone = ["$ref", "allOf", "anyOf", "oneOf"];
        if members.keys().any(|key| !is_remark(key) && !alone.contains(&key.as_str())) {
            self.all.push(members);
        }
    }

    fn get<'s>(&'s self, keyword: &'s str) -> impl Iterator<Item = &'a Value> {
        self.all.iter().filter_map(move |members| members.get(keyword))
    }

    /// The types a value may have.
    fn types(&self) -> Vec<&'static str> {
        const ALL: [&str; 7] =
            ["null", "boolean", "integer", "number", "string", "array", "object"];
        let mut types = ALL.to_vec();
        for one in self.get("type") {
            let has = |name: &str| match one {
                Value::Array(any) => any.iter().any(|one| one == name),
                one => one == name,
            };
            types.retain(|name| has(name) || *name == "integer" && has("number"));
        }
        if let Some(only) = self.only {
            types.retain(|name| is_of(name, only));
        }
        if let Some(values) = self.values() {
            types.retain(|name| values.iter().any(|value| kind(value) == *name));
        }
        types
    }

    /// The values that are listed, if they are.
    fn values(&self) -> Option<Vec<&'a Value>> {
        let one = self.get("const").map(std::slice::from_ref);
        let mut lists =
            self.get("enum").filter_map(|list| list.as_array().map(Vec::as_slice)).chain(one);
        let first = lists.next()?.iter();
        let rest: Vec<&[Value]> = lists.collect();
        let meant = |value: &Value| self.only.is_none_or(|only| is_of(kind(value), only));
        let listed = |value: &Value| rest.iter().all(|list| list.contains(value));
        Some(first.filter(|value| meant(value) && listed(value)).collect())
    }

    fn required(&self) -> HashSet<&'a str> {
        let lists = self.get("required").filter_map(Value::as_array);
        lists.flatten().filter_map(Value::as_str).collect()
    }

    /// The fields that it knows of.
    fn names(&self) -> Vec<&'a str> {
        let named = self.get("properties").filter_map(Value::as_object);
        let mut names: Vec<&str> = named.flat_map(Map::keys).map(String::as_str).collect();
        names.extend(self.required());
        names.sort_unstable();
        names.dedup();
        names
    }

    /// The schemas that apply to a field.
    fn field(&self, name: &str, patterns: &mut Patterns) -> Vec<&'a Value> {
        let mut schemas = Vec::new();
        for &members in &self.all {
            let before = schemas.len();
            schemas.extend(members.get("properties").and_then(|named| named.get(name)));
            let by_pattern = members.get("patternProperties").and_then(Value::as_object);
            for (pattern, schema) in by_pattern.into_iter().flatten() {
                if patterns.matches(pattern, name) {
                    schemas.push(schema);
                }
            }
            if schemas.len() == before {
                schemas.extend(members.get("additionalProperties"));
            }
        }
        if schemas.is_empty() { self.get("unevaluatedProperties").collect() } else { schemas }
    }

    /// Whether producers may send fields that the schema does not list by name.
    fn allows_unlisted_fields(&self) -> bool {
        let keywords = ["patternProperties", "additionalProperties", "unevaluatedProperties"];
        keywords.into_iter().any(|keyword| self.get(keyword).any(|it| *it != Value::Bool(false)))
    }

    /// What is said of an element: at a place, or of those behind all such places.
    fn element(&self, at: Option<usize>) -> Vec<&'a Value> {
        let of = |members: &&'a Keywords| {
            let (first, rest) = match (members.get("prefixItems"), members.get("items")) {
                (Some(Value::Array(first)), rest) => (&first[..], rest),
                (_, Some(Value::Array(first))) => (&first[..], members.get("additionalItems")),
                (_, rest) => (&[] as &[Value], rest),
            };
            at.and_then(|at| first.get(at)).or(rest)
        };
        let schemas: Vec<&Value> = self.all.iter().filter_map(of).collect();
        if schemas.is_empty() && self.get("contains").next().is_none() {
            return self.get("unevaluatedItems").collect();
        }
        schemas
    }

    fn positions(&self) -> usize {
        let lists = self.get("prefixItems").chain(self.get("items")).filter_map(Value::as_array);
        lists.map(Vec::len).max().unwrap_or(0)
    }
}

/// Whether values of one type are of another one: integers are numbers.
fn is_of(name: &str, other: &str) -> bool {
    name == other || name == "integer" && other == "number"
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) => {
            let number = Decimal::parse(&number.to_string());
            if number.is_some_and(|number| number.is_whole()) { "integer" } else { "number" }
        }
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

impl<'r, 'w> Comparison<'r, 'w> {
    fn fault(&mut self, path: &str, error: String) {
        let fault = Fault { path: path.to_owned(), error };
        if !self.faults.contains(&fault) {
            self.faults.push(fault);
        }
    }

    fn values(&mut self, reader: &[&'r Value], writer: &[&'w Value], path: &str, depth: usize) {
        let reader = Said::of(&self.reader.document, reader);
        let writer = Said::of(&self.writer.document, writer);
        self.said(reader, writer, path, depth);
    }

    fn said(&mut self, mut reader: Said<'r>, mut writer: Said<'w>, path: &str, depth: usize) {
        self.steps += 1;
        if self.faults.len() >= FAULTS_MAX || writer.never {
            return;
        }
        if self.steps > STEPS_MAX || depth > DEPTH_MAX {
            return self.fault(path, "is too complex to compare".to_owned());
        }
        if let Some(reference) = reader.unclear.or(writer.unclear) {
            return self.fault(
                path,
                format!("cannot be compared, because `{reference}` cannot be resolved"),
            );
        }
        if reader.never {
            let here = self.reader.name;
            return self.fault(path, format!("is not allowed in {here}"));
        }
        // Whatever the writer chooses has to fit one choice of the reader.
        if let Some(choices) = writer.choices.pop() {
            for choice in choices {
                let mut writer = writer.clone();
                writer.add(&self.writer.document, choice, 0);
                self.said(reader.clone(), writer, path, depth + 1);
            }
            return;
        }
        if !reader.choices.is_empty() && writer.only.is_none() {
            let mut types = writer.types();
            types.retain(|name| *name != "integer" || !writer.types().contains(&"number"));
            for only in types {
                let writer = Said { only: Some(only), ..writer.clone() };
                self.said(reader.clone(), writer, path, depth + 1);
            }
            return;
        }
        if let Some(choices) = reader.choices.pop() {
            let before = std::mem::take(&mut self.faults);
            let mut fewest: Option<Vec<Fault>> = None;
            for choice in choices {
                let mut reader = reader.clone();
                reader.add(&self.reader.document, choice, 0);
                self.said(reader, writer.clone(), path, depth + 1);
                let faults = std::mem::take(&mut self.faults);
                if fewest.as_ref().is_none_or(|fewest| faults.len() < fewest.len()) {
                    fewest = Some(faults);
                }
                if fewest.as_ref().is_some_and(Vec::is_empty) {
                    break;
                }
            }
            self.faults = before;
            self.faults.extend(fewest.unwrap_or_default());
            return;
        }
        let pointers = |all: &[&Keywords]| all.iter().map(|one| std::ptr::from_ref(*one)).collect();
        let pair = (pointers(&reader.all), pointers(&writer.all), writer.only);
        if self.seen.insert(pair.clone()) {
            let before = self.faults.len();
            self.keywords(&reader, &writer, path, depth + 1);
            if self.faults.len() > before {
                self.seen.remove(&pair);
            }
        }
    }

    fn keywords(&mut self, reader: &Said<'r>, writer: &Said<'w>, path: &str, depth: usize) {
        let taken = reader.types();
        let given = writer.types();
        let fits =
            |name: &&str| taken.contains(name) || **name == *"integer" && taken.contains(&"number");
        let lost: Vec<&str> = given.iter().copied().filter(|name| !fits(name)).collect();
        if !lost.is_empty() {
            let here = self.reader.name;
            let there = self.writer.name;
            let lost = lost.join(" or ");
            return self.fault(path, format!("can be {lost} in {there}, but not in {here}"));
        }
        self.limits(reader, writer, &given, path);
        if given.contains(&"object") && writer.values().is_none() {
            self.fields(reader, writer, path, depth);
        }
        if given.contains(&"array") && writer.values().is_none() {
            for at in 0..reader.positions().max(writer.positions()) {
                let reader = reader.element(Some(at));
                let writer = writer.element(Some(at));
                self.values(&reader, &writer, &format!("{path}[{at}]"), depth);
            }
            self.values(&reader.element(None), &writer.element(None), &format!("{path}[*]"), depth);
        }
    }

    fn fields(&mut self, reader: &Said<'r>, writer: &Said<'w>, path: &str, depth: usize) {
        let inside = |name: &str| {
            let mut path = path.to_owned();
            push_key(&mut path, name);
            path
        };
        let here = self.reader.name;
        let there = self.writer.name;
        let sent = writer.required();
        let mut wanted: Vec<&str> = reader.required().difference(&sent).copied().collect();
        wanted.sort_unstable();
        for name in wanted {
            self.fault(&inside(name), format!("is required in {here}, but not in {there}"));
        }
        let names = writer.names();
        let added = reader.names().into_iter().filter(|name| names.binary_search(name).is_err());
        let added: Vec<&str> = added.collect();
        for (at, name) in names.iter().chain(&added).enumerate() {
            if self.faults.len() >= FAULTS_MAX {
                return;
            }
            let given = writer.field(name, &mut self.patterns);
            // A field that the writer neither lists nor describes in another way is not sent.
            if at < names.len() || !given.is_empty() {
                let taken = reader.field(name, &mut self.patterns);
                self.values(&taken, &given, &inside(name), depth);
            }
        }
        let others: Vec<&Value> = writer.get("additionalProperties").collect();
        if !others.is_empty() {
            let taken: Vec<&Value> = reader.get("additionalProperties").collect();
            self.values(&taken, &others, &format!("{path}.*"), depth);
        }
    }

    /// Every other keyword of the reader has to follow from one of the writer.
    fn limits(&mut self, reader: &Said<'r>, writer: &Said<'w>, given: &[&str], path: &str) {
        const DONE: &[&str] = &[
            "$ref",
            "additionalItems",
            "additionalProperties",
            "allOf",
            "anyOf",
            "items",
            "oneOf",
            "prefixItems",
            "properties",
            "required",
            "type",
        ];
        let values = writer.values();
        for members in &reader.all {
            let counts = |key: &&String| !is_remark(key) && !DONE.contains(&key.as_str());
            for keyword in members.keys().filter(counts) {
                let types = concerns(keyword);
                if !given.iter().any(|name| types.is_none_or(|types| types.contains(name))) {
                    continue;
                }
                let follows = match &values {
                    Some(values) => self.takes_each(keyword, members, values),
                    None => self.follows(keyword, members, writer),
                };
                if !follows {
                    let here = self.reader.name;
                    let there = self.writer.name;
                    let old = writer.get(keyword).next().map_or_else(|| "none".to_owned(), brief);
                    let new = brief(&members[keyword]);
                    let error = format!("has `{keyword}` {new} in {here}, but {old} in {there}");
                    self.fault(path, error);
                }
            }
        }
    }

    /// Whether each of the listed values passes a keyword.
    fn takes_each(&self, keyword: &str, members: &Keywords, values: &[&Value]) -> bool {
        let mut schema = Map::new();
        for name in [keyword, "minimum", "maximum", "if", "then", "else"] {
            if let Some(value) = members.get(name) {
                schema.insert(name.to_owned(), value.clone());
            }
        }
        if let Some(draft) = self.reader.document.root().get("$schema") {
            schema.insert("$schema".to_owned(), draft.clone());
        }
        // What refers to other parts of the document cannot be read by itself.
        let checker = super::Checker::new(&Value::Object(schema));
        checker.is_ok_and(|checker| values.iter().all(|value| checker.check_data(value).is_empty()))
    }

    fn follows(&self, keyword: &str, members: &Keywords, writer: &Said<'_>) -> bool {
        let number = |value: &Value| match value {
            Value::Number(number) => Decimal::parse(&number.to_string()),
            _ => None,
        };
        let value = &members[keyword];
        let reader = number(value);
        let mut same = writer.get(keyword);
        match keyword {
            "minimum" | "exclusiveMinimum" | "maximum" | "exclusiveMaximum" => {
                let lower = keyword.ends_with("inimum");
                let Some((limit, open)) = bound(members, lower) else { return true };
                writer.all.iter().filter_map(|members| bound(members, lower)).any(
                    |(other, strict)| {
                        let inside = if lower { other > limit } else { other < limit };
                        inside || other == limit && (strict || !open)
                    },
                )
            }
            "minLength" | "minItems" | "minProperties" => {
                reader == Decimal::parse("0") || same.any(|other| number(other) >= reader)
            }
            "maxLength" | "maxItems" | "maxProperties" => {
                same.filter_map(number).any(|other| Some(other) <= reader)
            }
            "uniqueItems" if *value == Value::Bool(false) => true,
            _ if is_looser(keyword, members, writer) => true,
            "dependencies" | "dependentRequired" | "dependentSchemas" => {
                let mut entries = value.as_object().into_iter().flatten();
                let is_kept = |(name, wanted): (&String, &Value)| {
                    let mut given = writer.get(keyword).filter_map(|all| all.get(name));
                    given.any(|given| match (wanted, given) {
                        (Value::Array(wanted), Value::Array(given)) => {
                            wanted.iter().all(|field| given.contains(field))
                        }
                        _ => wanted == given,
                    })
                };
                entries.all(is_kept) && self.refers_to_the_same(value)
            }
            _ => same.any(|other| other == value) && self.refers_to_the_same(value),
        }
    }

    /// Whether equal parts of both versions mean the same.
    fn refers_to_the_same(&self, part: &Value) -> bool {
        let reader = self.reader.document.root();
        let writer = self.writer.document.root();
        let same = |name: &str| reader.get(name) == writer.get(name);
        !part.to_string().contains("Ref\":") && !part.to_string().contains("$ref\":")
            || same("$defs") && same("definitions")
    }
}

/// Whether a keyword of the reader accepts all values of the writer, even if the writer's keyword is different.
fn is_looser(keyword: &str, members: &Keywords, writer: &Said<'_>) -> bool {
    let value = &members[keyword];
    match keyword {
        "multipleOf" => Validator::new(&json!({ "multipleOf": value }))
            .is_ok_and(|multiple| writer.get(keyword).any(|other| multiple.fits(other))),
        "minContains" | "maxContains" => writer.all.iter().any(|other| {
            let counts = other.get(keyword).and_then(Value::as_u64).zip(value.as_u64());
            other.get("contains") == members.get("contains")
                && counts.is_some_and(|(given, taken)| match keyword {
                    "minContains" => given >= taken,
                    _ => given <= taken,
                })
        }),
        // Each listed field is compared with the patterns that match its name.
        "patternProperties" => !writer.allows_unlisted_fields(),
        // The reader must exclude only values that the writer excludes. The comparison makes assumptions about the
        // fields of objects that do not hold under negation, so it is used only for simple schemas.
        "not" => {
            let is_simple = |schema: &Value| {
                let is_known = |key: &String| matches!(key.as_str(), "type" | "enum" | "const");
                schema.as_object().is_some_and(|members| members.keys().all(is_known))
            };
            writer.get(keyword).next().is_some_and(|other| {
                is_simple(value) && is_simple(other) && compare((other, ""), (value, "")).is_empty()
            })
        }
        _ => false,
    }
}

/// The types of values that a keyword looks at; all if none are named.
fn concerns(keyword: &str) -> Option<&'static [&'static str]> {
    Some(match keyword {
        "minimum" | "exclusiveMinimum" | "maximum" | "exclusiveMaximum" | "multipleOf" => {
            &["integer", "number"]
        }
        "minLength" | "maxLength" | "pattern" | "contentEncoding" | "contentMediaType" => {
            &["string"]
        }
        "minItems" | "maxItems" | "uniqueItems" | "contains" | "minContains" | "maxContains"
        | "unevaluatedItems" => &["array"],
        "minProperties"
        | "maxProperties"
        | "patternProperties"
        | "propertyNames"
        | "dependencies"
        | "dependentRequired"
        | "dependentSchemas"
        | "unevaluatedProperties" => &["object"],
        _ => return None,
    })
}

/// The lowest or highest number that is let through, and whether it is itself left out.
fn bound(members: &Keywords, lower: bool) -> Option<(Decimal, bool)> {
    let (closed, open) =
        if lower { ("minimum", "exclusiveMinimum") } else { ("maximum", "exclusiveMaximum") };
    let number = |name: &str| match members.get(name) {
        Some(Value::Number(number)) => Decimal::parse(&number.to_string()),
        _ => None,
    };
    // In draft 4 the second is a truth value beside the first.
    let strict = members.get(open) == Some(&Value::Bool(true));
    match (number(closed), number(open)) {
        (Some(closed), Some(open)) if (open < closed) == lower && open != closed => {
            Some((closed, false))
        }
        (_, Some(open)) => Some((open, true)),
        (closed, None) => closed.map(|closed| (closed, strict)),
    }
}

/// A value as a fault shows it.
fn brief(value: &Value) -> String {
    const BYTES_MAX: usize = 80;
    let mut text = value.to_string();
    if text.len() > BYTES_MAX {
        text.truncate(json::boundary(&text, BYTES_MAX));
        text.push('…');
    }
    text
}
