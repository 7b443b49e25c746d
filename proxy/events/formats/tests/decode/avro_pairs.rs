//! Compares the verdicts on random pairs of Avro schemas with those of Apache Avro's Java library.

use std::collections::BTreeMap;
use std::process::Command;

use events::schema::{Checker, Compatibility};
use formats::{Codec, FormatKind};
use rand::prelude::*;
use serde_json::{Value, json};

const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// Derives a schema from a seed. Each choice is replaced by a random one now and then, so that two schemas of one seed
/// differ in a few places.
struct Generator {
    noise: StdRng,
    defined: Vec<String>,
}

impl Generator {
    fn choose(&mut self, rng: &mut StdRng, count: usize) -> usize {
        let planned = rng.random_range(0..count);
        if self.noise.random_bool(0.07) { self.noise.random_range(0..count) } else { planned }
    }

    /// A type, and a default if it has a simple one.
    fn schema(&mut self, seed: u64, depth: usize) -> (Value, Option<Value>) {
        let rng = &mut StdRng::seed_from_u64(seed);
        let seeds: [u64; 3] = rng.random();
        let is_nullable = self.choose(rng, 4) == 0;
        let (schema, default) = match if depth == 0 {
            9
        } else {
            self.choose(rng, if depth < 3 { 11 } else { 6 })
        } {
            2 => (
                self.defined.clone()[self.choose(rng, 2) % self.defined.len()].as_str().into(),
                None,
            ),
            3 => (
                json!({"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": self.choose(rng, 3)}),
                None,
            ),
            4 => (self.named("fixed", rng, depth), None),
            5 => (self.named("enum", rng, depth), Some(json!("A"))),
            6 => (
                json!({"type": "array", "items": self.schema(seeds[0], depth + 1).0}),
                Some(json!([])),
            ),
            7 => (
                json!({"type": "map", "values": self.schema(seeds[0], depth + 1).0}),
                Some(json!({})),
            ),
            8 => (
                seeds[self.choose(rng, 3)..]
                    .iter()
                    .map(|it| self.schema(*it, depth + 1).0)
                    .collect(),
                None,
            ),
            9 | 10 => (self.named("record", rng, depth), None),
            _ => {
                let at = self.choose(rng, 8);
                (
                    PRIMITIVES[at].into(),
                    Some(json!([null, true, 1, 1, 1.5, 1.5, "", ""])[at].take()),
                )
            }
        };
        if is_nullable { (json!(["null", schema]), Some(Value::Null)) } else { (schema, default) }
    }

    fn named(&mut self, kind: &str, rng: &mut StdRng, depth: usize) -> Value {
        let id = rng.random::<u32>();
        let [name, alias] =
            [(); 2].map(|()| format!("{}{id}", ["a.N", "b.N", "a.M"][self.choose(rng, 3)]));
        let alias = alias.trim_start_matches(["a.", ""][self.choose(rng, 2)]);
        let mut schema = json!({"type": kind, "name": name, "aliases": [alias]});
        self.defined.push(name);
        match kind {
            "fixed" => schema["size"] = (1 + self.choose(rng, 2)).into(),
            "enum" => {
                schema["symbols"] = ["C", "B", "A"][self.choose(rng, 3)..].into();
                if self.choose(rng, 2) == 0 {
                    schema["default"] = "A".into();
                }
            }
            _ => {
                schema["fields"] =
                    (0..=self.choose(rng, 3)).map(|at| self.field(at, rng, depth)).collect()
            }
        }
        schema
    }

    fn field(&mut self, at: usize, rng: &mut StdRng, depth: usize) -> Value {
        let (kind, default) = self.schema(rng.random(), depth + 1);
        let name = self.choose(rng, 2);
        let mut field = json!({"name": format!("f{at}{name}"), "type": kind});
        match self.choose(rng, 30) {
            0 => field["aliases"] = json!(["f00"]),
            1..15 => field["aliases"] = json!([format!("f{at}{}", 1 - name)]),
            _ => {}
        }
        if let (1.., Some(default)) = (self.choose(rng, 3), default) {
            field["default"] = default;
        }
        field
    }
}

fn output(command: &mut Command) -> String {
    let output = command
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/decode/java"))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "needs Java and Maven"]
fn the_verdicts_on_a_thousand_pairs_are_those_of_the_java_library() {
    let seed = std::env::var("SEED").map_or(1, |it| it.parse().unwrap());
    println!("SEED={seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut pairs = Vec::new();
    while pairs.len() < 1000 {
        let seed = rng.random();
        let pair = [(); 2].map(|()| {
            let mut generator =
                Generator { noise: StdRng::seed_from_u64(rng.random()), defined: Vec::new() };
            let text = generator.schema(seed, 0).0.to_string();
            Codec::new(FormatKind::Avro, &text, &BTreeMap::new())
                .ok()
                .filter(|it| it.mistakes().is_empty())
        });
        if let [Some(reader), Some(writer)] = pair
            && reader.text() != writer.text()
        {
            Checker::new(&reader.json_schema(None).unwrap()).unwrap();
            let faults = reader.incompatibilities(Compatibility::Backward, &writer);
            pairs.push((format!("{}\t{}\n", reader.text(), writer.text()), faults));
        }
    }
    let folder = concat!(env!("CARGO_TARGET_TMPDIR"), "/avro");
    let file = format!("{folder}/pairs");
    let target = format!("-DoutputDirectory={folder}");
    output(Command::new("mvn").args(["-q", "dependency:copy-dependencies", &target]));
    std::fs::write(&file, String::from_iter(pairs.iter().map(|it| &*it.0))).unwrap();
    let verdicts =
        output(Command::new("java").args(["-cp", &format!("{folder}/*"), "Verdicts.java", &file]));
    assert_eq!(verdicts.lines().count(), pairs.len());
    for ((pair, faults), verdict) in pairs.iter().zip(verdicts.lines()) {
        assert_eq!(faults.is_empty(), verdict == "COMPATIBLE", "{pair}{faults:?}");
    }
    let compatible = pairs.iter().filter(|it| it.1.is_empty()).count();
    println!("{compatible} pairs are compatible");
    assert!((250..750).contains(&compatible));
}
