//! Random schemas, data and patterns: what is said to be compatible, to never match or to fit holds for all data tried.

use events::event::Event;
use events::filter::{Filter, Language};
use events::pattern::{Dialect, Pattern};
use events::schema::impact::{Asks, broken};
use events::schema::infer::Sample;
use events::schema::{Checker, Compatibility, incompatibilities};
use serde_json::{Map, Value, json};

/// Names that every closed object has a word on, so that nothing is sent that a schema does not name.
const NAMES: [&str; 3] = ["a", "b", "c"];

struct Random(u64);

impl Random {
    fn new() -> (Self, u64) {
        let seed = std::env::var("FERROMQ_SEED").ok().and_then(|seed| seed.parse().ok());
        let seed = seed.unwrap_or(20_261_218);
        (Self(seed), seed)
    }

    fn below(&mut self, below: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % below
    }

    fn one<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())].clone()
    }

    fn scalar(&mut self) -> Value {
        self.one(&[
            json!(null),
            json!(true),
            json!(0),
            json!(1),
            json!(2),
            json!(3),
            json!(1.5),
            json!("a"),
            json!("ab"),
            json!("abc"),
        ])
    }

    fn data(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 2 } else { 5 }) {
            0 | 1 => self.scalar(),
            2 => (0..self.below(3)).map(|_| self.data(depth - 1)).collect(),
            _ => {
                let mut members = Map::new();
                for name in NAMES {
                    if self.below(3) > 0 {
                        members.insert(name.to_owned(), self.data(depth - 1));
                    }
                }
                Value::Object(members)
            }
        }
    }

    fn schema(&mut self, depth: usize) -> Value {
        let mut schema = Map::new();
        let mut put = |name: &str, value: Value| schema.insert(name.to_owned(), value);
        match self.below(if depth == 0 { 4 } else { 8 }) {
            0 => {
                put(
                    "type",
                    self.one(&[json!("integer"), json!("number"), json!(["integer", "null"])]),
                );
                let limit = self.one(&[
                    "minimum",
                    "maximum",
                    "exclusiveMinimum",
                    "exclusiveMaximum",
                    "multipleOf",
                ]);
                put(limit, (self.below(3) + 1).into());
            }
            1 => {
                put("type", json!("string"));
                let limit = self.one(&["minLength", "maxLength"]);
                put(limit, self.below(4).into());
            }
            2 => drop(put("enum", json!([self.scalar(), self.scalar(), self.scalar()]))),
            3 => drop(put(
                "type",
                self.one(&[
                    json!("string"),
                    json!(["number", "string", "boolean"]),
                    json!("null"),
                    json!(["object", "array"]),
                ]),
            )),
            4 => {
                put("type", json!("array"));
                put("items", self.schema(depth - 1));
                let limit = self.one(&["minItems", "maxItems"]);
                put(limit, self.below(3).into());
            }
            5 => {
                let list = self.one(&["anyOf", "allOf"]);
                put(list, json!([self.schema(depth - 1), self.schema(depth - 1)]));
            }
            _ => {
                put("type", json!("object"));
                let fields: Map<String, Value> =
                    NAMES.iter().map(|name| ((*name).to_owned(), self.schema(depth - 1))).collect();
                put("properties", fields.into());
                let required: Vec<&str> =
                    NAMES.iter().copied().filter(|_| self.below(3) == 0).collect();
                put("required", json!(required));
            }
        }
        Value::Object(schema)
    }
}

#[test]
fn data_of_the_old_version_fits_a_new_one_that_is_compatible() {
    let (mut random, seed) = Random::new();
    let mut compatible = 0;
    let mut tried = 0;
    for _ in 0..6000 {
        let old = random.schema(2);
        // Often a small change, seldom another schema.
        let mut new = if random.below(4) == 0 { random.schema(2) } else { old.clone() };
        if let Some(required) = new.get_mut("required").and_then(Value::as_array_mut) {
            required.pop();
        }
        for name in ["minimum", "maximum", "minLength", "maxLength"] {
            if new.get(name).is_some() {
                new[name] = random.below(4).into();
            }
        }
        if !incompatibilities(Compatibility::Backward, &old, &new).is_empty() {
            continue;
        }
        compatible += 1;
        let checkers = (Checker::new(&old).unwrap(), Checker::new(&new).unwrap());
        for _ in 0..60 {
            let data = random.data(2);
            if checkers.0.check_data(&data).is_empty() {
                tried += 1;
                let faults = checkers.1.check_data(&data);
                assert!(faults.is_empty(), "seed {seed}: {old} {new} {data}: {faults:?}");
            }
        }
    }
    assert!(compatible > 2000 && tried > 10_000, "{compatible} {tried}");
}

#[test]
fn a_rule_that_is_said_to_be_broken_matches_no_data_that_fits() {
    let (mut random, seed) = Random::new();
    let mut broke = 0;
    let mut fitting = 0;
    for _ in 0..6000 {
        let schema = random.schema(2);
        let names = (random.one(&NAMES), random.one(&NAMES));
        let alternative = match random.below(5) {
            0 => json!({"numeric": [random.one(&["<", ">", "<=", ">=", "="]), random.below(4)]}),
            1 => json!({"prefix": "ab"}),
            2 => json!({"anything-but": [random.scalar()]}),
            _ => random.scalar(),
        };
        let asked = if random.below(2) == 0 {
            json!({ (names.0): [alternative] })
        } else {
            json!({ (names.0): {(names.1): [alternative]} })
        };
        let text = json!({"type": ["t"], "data": asked}).to_string();
        let filter = Filter::parse(&text, Language::Pattern).unwrap();
        let asks = Asks { filter: &filter, fields: Vec::new() };
        if broken(None, &schema, "t", &asks).is_empty() {
            continue;
        }
        broke += 1;
        let pattern = Pattern::parse(&text, Dialect::Ferro).unwrap();
        let checker = Checker::new(&schema).unwrap();
        for _ in 0..200 {
            let data = random.data(3);
            if checker.check_data(&data).is_empty() {
                fitting += 1;
                let mut event = Event::new("1", "/s", "t");
                event.data = Some(data.to_string().into());
                assert!(!pattern.matches(&event), "seed {seed}: {schema} {text} {data}");
            }
        }
    }
    assert!(broke > 500 && fitting > 1000, "{broke} {fitting}");
}

#[test]
fn a_schema_made_from_events_fits_them_and_is_compatible_with_itself() {
    let (mut random, seed) = Random::new();
    for _ in 0..2000 {
        let events: Vec<Value> = (0..1 + random.below(6)).map(|_| random.data(3)).collect();
        let mut sample = Sample::default();
        events.iter().for_each(|data| sample.add(data));
        let schema = sample.schema();
        let checker = Checker::new(&schema).unwrap();
        for data in &events {
            let faults = checker.check_data(data);
            assert!(faults.is_empty(), "seed {seed}: {schema} {data}: {faults:?}");
        }
        let faults = incompatibilities(Compatibility::Full, &schema, &schema);
        assert!(faults.is_empty(), "seed {seed}: {schema}: {faults:?}");
    }
}

#[test]
fn a_made_schema_says_what_all_events_have() {
    let mut sample = Sample::default();
    for data in [
        json!({"id": "A1", "total": 5, "at": "2026-01-31T08:15:00Z", "items": [{"n": 1}, {"n": 2, "gift": true}]}),
        json!({"id": "A2", "total": 5.5, "at": "2026-02-01T00:00:00Z", "items": [], "note": null}),
    ] {
        sample.add(&data);
    }
    let expected = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema", "type": "object",
        "required": ["at", "id", "items", "total"],
        "properties": {
            "id": {"type": "string"}, "total": {"type": "number"}, "note": {"type": "null"},
            "at": {"type": "string", "format": "date-time"},
            "items": {"type": "array", "items": {"type": "object", "required": ["n"],
                "properties": {"n": {"type": "integer"}, "gift": {"type": "boolean"}}}}
        }
    });
    assert_eq!(sample.schema(), expected);
    // What has always other names is a table, no object with fields.
    let table: Map<String, Value> = (0..500).map(|id| (format!("user{id}"), json!(id))).collect();
    let mut sample = Sample::default();
    sample.add(&table.into());
    let schema = sample.schema();
    assert_eq!(schema["additionalProperties"], json!({"type": "integer"}), "{schema}");
    assert_eq!(schema.get("properties"), None);
}
