//! Infers a schema from existing events: fields that all of them have are required, and their types are merged.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::event::is_timestamp;

/// Events that one schema is made from.
pub const EVENTS_MAX: usize = 10_000;
/// Names of one object; with more of them they are data, as ids are, and no fields.
const NAMES_MAX: usize = 200;
/// Fields of all objects together. What is beyond is not described.
const FIELDS_MAX: usize = 2000;
const DEPTH_MAX: usize = 24;

/// What was seen of the data of events.
#[derive(Debug, Default)]
pub struct Sample {
    data: Shape,
    fields: usize,
}

/// What was seen at one place.
#[derive(Debug, Default)]
struct Shape {
    seen: u64,
    nulls: u64,
    truths: u64,
    integers: u64,
    numbers: u64,
    texts: u64,
    times: u64,
    arrays: u64,
    objects: u64,
    fields: BTreeMap<String, Shape>,
    /// What stands under names that are data.
    any_field: Option<Box<Shape>>,
    items: Option<Box<Shape>>,
}

impl Sample {
    pub fn add(&mut self, data: &Value) {
        self.data.add(data, 0, &mut self.fields);
    }

    pub fn events(&self) -> u64 {
        self.data.seen
    }

    /// The schema that all of them fit.
    pub fn schema(&self) -> Value {
        let mut schema = self.data.schema();
        schema["$schema"] = "https://json-schema.org/draft/2020-12/schema".into();
        schema
    }
}

impl Shape {
    fn add(&mut self, value: &Value, depth: usize, fields: &mut usize) {
        self.seen += 1;
        match value {
            Value::Null => self.nulls += 1,
            Value::Bool(_) => self.truths += 1,
            Value::Number(number) if number.is_f64() => self.numbers += 1,
            Value::Number(_) => self.integers += 1,
            Value::String(text) => {
                self.texts += 1;
                self.times += u64::from(is_timestamp(text));
            }
            Value::Array(items) => {
                self.arrays += 1;
                if depth < DEPTH_MAX && !items.is_empty() {
                    let shape = self.items.get_or_insert_default();
                    items.iter().for_each(|item| shape.add(item, depth + 1, fields));
                }
            }
            Value::Object(members) => {
                self.objects += 1;
                if depth < DEPTH_MAX {
                    members.iter().for_each(|(name, value)| self.field(name, value, depth, fields));
                }
            }
        }
    }

    fn field(&mut self, name: &str, value: &Value, depth: usize, fields: &mut usize) {
        if let Some(any) = &mut self.any_field {
            return any.add(value, depth + 1, fields);
        }
        if let Some(known) = self.fields.get_mut(name) {
            return known.add(value, depth + 1, fields);
        }
        if self.fields.len() >= NAMES_MAX {
            let mut any = Shape::default();
            std::mem::take(&mut self.fields).into_values().for_each(|shape| any.merge(shape));
            any.add(value, depth + 1, fields);
            self.any_field = Some(Box::new(any));
        } else if *fields < FIELDS_MAX {
            *fields += 1;
            self.fields.entry(name.to_owned()).or_default().add(value, depth + 1, fields);
        }
    }

    fn merge(&mut self, other: Shape) {
        self.seen += other.seen;
        self.nulls += other.nulls;
        self.truths += other.truths;
        self.integers += other.integers;
        self.numbers += other.numbers;
        self.texts += other.texts;
        self.times += other.times;
        self.arrays += other.arrays;
        self.objects += other.objects;
        for (name, shape) in other.fields {
            self.fields.entry(name).or_default().merge(shape);
        }
        for (mine, theirs) in
            [(&mut self.any_field, other.any_field), (&mut self.items, other.items)]
        {
            if let Some(theirs) = theirs {
                mine.get_or_insert_default().merge(*theirs);
            }
        }
    }

    fn schema(&self) -> Value {
        let mut types = Vec::new();
        for (count, name) in [
            (self.objects, "object"),
            (self.arrays, "array"),
            (self.texts, "string"),
            (self.numbers, "number"),
            // Every integer is a number.
            (if self.numbers == 0 { self.integers } else { 0 }, "integer"),
            (self.truths, "boolean"),
            (self.nulls, "null"),
        ] {
            if count > 0 {
                types.push(name);
            }
        }
        let mut schema = Map::new();
        if let [one] = types[..] {
            schema.insert("type".to_owned(), one.into());
        } else if !types.is_empty() {
            schema.insert("type".to_owned(), json!(types));
        }
        if self.texts > 0 && self.times == self.texts {
            schema.insert("format".to_owned(), "date-time".into());
        }
        if !self.fields.is_empty() {
            let fields = self.fields.iter().map(|(name, shape)| (name.clone(), shape.schema()));
            schema.insert("properties".to_owned(), Value::Object(fields.collect()));
            let always = self.fields.iter().filter(|(_, shape)| shape.seen >= self.objects);
            let always: Vec<&String> = always.map(|(name, _)| name).collect();
            if !always.is_empty() {
                schema.insert("required".to_owned(), json!(always));
            }
        }
        if let Some(any) = &self.any_field {
            schema.insert("additionalProperties".to_owned(), any.schema());
        }
        if let Some(items) = &self.items {
            schema.insert("items".to_owned(), items.schema());
        }
        Value::Object(schema)
    }
}
