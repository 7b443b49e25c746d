//! Compares flows with rules on random JSON, and the edits of both with a model that works on a tree.

use events::pattern::Dialect;
use events::transform::Transform;
use events::transform::edit::{Edit, Edits};
use serde_json::{Value, json};

use crate::support::{event, plan, run};

const KEYS: [&str; 4] = ["a", "b", "中", "q\"{"];

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    fn value(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 4 } else { 10 }) {
            0 => Value::Null,
            1 => json!(self.below(2) == 0),
            2 => json!(self.below(100_000) as f64 / -8.0),
            3 => json!(["", "\\", "\"]}", "[{,:", "文\n\\\""][self.below(5)]),
            4 | 5 => (0..self.below(4)).map(|_| self.value(depth - 1)).collect(),
            _ => (0..self.below(6)).map(|_| (KEYS[self.below(4)], self.value(depth - 1))).collect(),
        }
    }

    fn document(&mut self) -> String {
        let value = json!({"a": self.value(3), "b": self.value(3)});
        if self.below(2) == 0 { value.to_string() } else { format!("{value:#}\n") }
    }

    fn path(&mut self, steps: &[&str]) -> String {
        let count = 1 + self.below(3);
        (0..count).fold("$.data".to_owned(), |path, _| path + steps[self.below(steps.len())])
    }
}

#[test]
fn paths_agree_with_those_of_rules() {
    let steps =
        [".a", ".a", ".b", ".中", "['q\"{']", "[0]", "[-1]", "[*]", "[1:]", "['a','b']", "..a"];
    for seed in 0..3000 {
        let mut random = Random(seed);
        let input = event(random.document());
        let path = random.path(&steps);
        let Ok(transform) = Transform::path(&path, Dialect::Ferro) else { continue };
        let expected = match transform.apply(&input) {
            Ok(found) if found.is_json => json!({"v": found.text.parse::<Value>().unwrap()}),
            Ok(found) => json!({"v": found.text}),
            Err(_) => json!({}),
        };
        let result = run(&plan(&format!("map: {}", json!({"v": path}))), [input]);
        assert_eq!(result.targets[0][0].json(), Some(expected), "seed {seed}: {path}");
    }
}

#[test]
fn edits_of_flows_and_rules_agree_with_a_model() {
    for seed in 0..3000 {
        let mut random = Random(seed);
        let input = event(random.document());
        let mut edit = || {
            let path = random.path(&[".a", ".b", ".中"]);
            match random.below(5) {
                0 => json!({"op": "insert", "path": path, "value": random.value(1)}),
                1 => json!({"op": "update", "path": path, "value": random.value(1)}),
                2 => json!({"op": "delete", "path": path}),
                3 => json!({"op": "rename", "path": path, "to": KEYS[random.below(4)]}),
                _ => json!({"op": "mask", "path": path, "keep": random.below(3)}),
            }
        };
        let edits = json!([edit(), edit(), edit()]);
        let of_rules: Vec<Edit> = serde_json::from_value(edits.clone()).unwrap();
        let mut expected = input.json().unwrap();
        for edit in edits.as_array().unwrap() {
            let keys: Vec<&str> = edit["path"].as_str().unwrap().split('.').skip(2).collect();
            model(&mut expected, &keys, edit);
        }
        let by_rule = Edits::parse(&of_rules).unwrap().apply(&input).unwrap().json();
        let by_flow = run(&plan(&format!("edits: {edits}")), [input]).targets[0][0].json();
        assert_eq!(by_rule.as_ref(), Some(&expected), "seed {seed}: {edits}");
        assert_eq!(by_flow, Some(expected), "seed {seed}: {edits}");
    }
}

fn model(value: &mut Value, keys: &[&str], edit: &Value) {
    let members = match value {
        Value::Array(items) => return items.iter_mut().for_each(|it| model(it, keys, edit)),
        Value::Object(members) => members,
        _ => return,
    };
    let op = edit["op"].as_str().unwrap();
    let key = keys[0];
    if op == "insert" {
        members.entry(key).or_insert_with(|| json!({}));
    }
    let Some(field) = members.get_mut(key) else { return };
    match op {
        _ if keys.len() > 1 => model(field, &keys[1..], edit),
        "insert" | "update" => *field = edit["value"].clone(),
        "mask" => mask(field, edit["keep"].as_u64().unwrap() as usize),
        _ => {
            let removed = members.remove(key).unwrap();
            members.extend(edit["to"].as_str().map(|to| (to.to_owned(), removed)));
        }
    }
}

fn mask(value: &mut Value, keep: usize) {
    match value {
        Value::Null => {}
        Value::Array(items) => items.iter_mut().for_each(|it| mask(it, keep)),
        Value::Object(members) => members.values_mut().for_each(|it| mask(it, keep)),
        scalar => {
            let text = scalar.as_str().map_or_else(|| scalar.to_string(), str::to_owned);
            let mut letters: Vec<char> = text.chars().collect();
            let hidden = letters.len() - if letters.len() > keep { keep } else { 0 };
            letters[..hidden].fill('*');
            *scalar = String::from_iter(letters).into();
        }
    }
}
