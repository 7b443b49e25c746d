//! Random patterns on random events: the matcher, a pattern by itself and its explanation agree with an
//! evaluator that knows the grammar alone and takes its time.

use events::event::Event;
use events::matcher::Matcher;
use events::pattern::{Dialect, Pattern};
use serde_json::{Value, json};

mod naive {
    //! The grammar of `docs/reference/event-patterns.md`, word for word.

    use serde_json::Value;

    /// What one path is asked for.
    #[derive(Clone, Debug)]
    pub(super) enum Ask {
        OneOf(Vec<Value>),
        Absent,
        Unlike(Value),
    }

    pub(super) type Asks = Vec<(Vec<String>, Ask)>;

    /// All ways to choose one branch of each `$or` and one of presence and absence.
    pub(super) fn choices(pattern: &Value, path: &[String]) -> Vec<Asks> {
        let mut all: Vec<Asks> = vec![Vec::new()];
        for (key, value) in pattern.as_object().expect("an object") {
            let ways = match key.as_str() {
                "$or" => list(value).iter().flat_map(|branch| choices(branch, path)).collect(),
                "$and" => {
                    let parts = list(value).iter().map(|part| choices(part, path));
                    parts.fold(vec![Vec::new()], product)
                }
                "$not" => vec![vec![(path.to_vec(), Ask::Unlike(value.clone()))]],
                _ => {
                    let path = [path, std::slice::from_ref(key)].concat();
                    if value.is_object() { choices(value, &path) } else { field(value, path) }
                }
            };
            all = product(all, ways);
        }
        all
    }

    pub(super) fn field(alternatives: &Value, path: Vec<String>) -> Vec<Asks> {
        let absent = serde_json::json!({"exists": false});
        let (absent, present): (Vec<_>, Vec<_>) =
            list(alternatives).iter().cloned().partition(|one| *one == absent);
        let mut ways = Vec::new();
        if !present.is_empty() {
            ways.push(vec![(path.clone(), Ask::OneOf(present))]);
        }
        if !absent.is_empty() {
            ways.push(vec![(path, Ask::Absent)]);
        }
        ways
    }

    fn product(left: Vec<Asks>, right: Vec<Asks>) -> Vec<Asks> {
        let join = |a: &Asks| right.iter().map(|b| [&a[..], &b[..]].concat()).collect::<Vec<_>>();
        left.iter().flat_map(join).collect()
    }

    fn list(value: &Value) -> &[Value] {
        value.as_array().expect("an array")
    }

    pub(super) fn matches(ways: &[Asks], event: &Value) -> bool {
        ways.iter().any(|asks| {
            let asks: Vec<_> = asks.iter().map(|(path, ask)| (&path[..], ask)).collect();
            holds(&asks, Some(event))
        })
    }

    fn holds(asks: &[(&[String], &Ask)], value: Option<&Value>) -> bool {
        if let Some(Value::Array(items)) = value {
            // What must be there must be in one element; what must not be there must not be in any.
            let present = asks.iter().any(|(_, ask)| matches!(ask, Ask::OneOf(_)));
            let mut items = items.iter();
            return if present {
                items.any(|item| holds(asks, Some(item)))
            } else {
                items.all(|item| holds(asks, Some(item)))
            };
        }
        let here = asks.iter().filter(|(path, _)| path.is_empty()).all(|(_, ask)| match ask {
            Ask::OneOf(any) => value
                .is_some_and(|value| !value.is_object() && any.iter().any(|one| is(one, value))),
            Ask::Absent => value.is_none_or(Value::is_object),
            Ask::Unlike(pattern) => !choices(pattern, &[]).iter().any(|asks| {
                let asks: Vec<_> = asks.iter().map(|(path, ask)| (&path[..], ask)).collect();
                holds(&asks, value)
            }),
        });
        let mut keys: Vec<_> = asks.iter().filter_map(|(path, _)| path.first()).collect();
        keys.sort();
        keys.dedup();
        here && keys.iter().all(|key| {
            let below = asks.iter().filter(|(path, _)| path.first() == Some(*key));
            let below: Vec<_> = below.map(|(path, ask)| (&path[1..], *ask)).collect();
            holds(&below, value.and_then(|value| value.get(key.as_str())))
        })
    }

    /// Whether a value is what one alternative wants.
    fn is(wanted: &Value, value: &Value) -> bool {
        let Value::Object(operators) = wanted else {
            return match (wanted.as_f64(), value.as_f64()) {
                (Some(wanted), Some(value)) => wanted == value,
                _ => wanted == value,
            };
        };
        operators.iter().all(|(operator, operand)| operate(operator, operand, value))
    }

    fn operate(operator: &str, operand: &Value, value: &Value) -> bool {
        let lower = |value: &Value| value.as_str().map(str::to_lowercase);
        match (operator, operand) {
            ("exists", _) => true,
            ("anything-but", Value::Array(none)) => !none.iter().any(|one| is(one, value)),
            ("anything-but", Value::Object(operators)) => {
                let (operator, operands) = operators.iter().next().expect("an operator");
                let one = [operands.clone()];
                let operands = operands.as_array().map_or(&one[..], |operands| operands);
                !operands.iter().any(|operand| operate(operator, operand, value))
            }
            ("anything-but", one) => !is(one, value),
            ("numeric", Value::Array(bounds)) => {
                value.as_f64().or_else(|| value.as_str()?.parse().ok()).is_some_and(|number| {
                    bounds.chunks(2).all(|pair| {
                        let bound = pair[1].as_f64().expect("a number");
                        match pair[0].as_str().expect("a comparison") {
                            "=" => number == bound,
                            "!=" => number != bound,
                            "<" => number < bound,
                            "<=" => number <= bound,
                            ">" => number > bound,
                            _ => number >= bound,
                        }
                    })
                })
            }
            ("prefix" | "suffix", Value::Object(inner)) => {
                let operand = lower(&inner["equals-ignore-case"]).into();
                lower(value).is_some_and(|text| operate(operator, &operand, &text.into()))
            }
            ("equals-ignore-case", _) => value.is_string() && lower(value) == lower(operand),
            _ => {
                let (Some(wanted), Some(text)) = (operand.as_str(), value.as_str()) else {
                    return false;
                };
                match operator {
                    "prefix" => text.starts_with(wanted),
                    "suffix" => text.ends_with(wanted),
                    "contains" => text.contains(wanted),
                    "wildcard" => wildcard(wanted.as_bytes(), text.as_bytes()),
                    "regex" => regex(wanted, text),
                    // The networks that are tried end with a byte.
                    "cidr" => {
                        let (network, bits) = wanted.split_once('/').expect("a network");
                        let bytes = bits.parse::<usize>().expect("a length") / 8;
                        let same = text.split('.').zip(network.split('.')).take(bytes);
                        text.split('.').count() == 4 && same.clone().all(|(a, b)| a == b)
                    }
                    other => panic!("{other}"),
                }
            }
        }
    }

    fn wildcard(pattern: &[u8], text: &[u8]) -> bool {
        match pattern {
            [] => text.is_empty(),
            [b'*', rest @ ..] => (0..=text.len()).any(|at| wildcard(rest, &text[at..])),
            [first, rest @ ..] => text.first() == Some(first) && wildcard(rest, &text[1..]),
        }
    }

    /// The two expressions that are tried.
    fn regex(expression: &str, text: &str) -> bool {
        match expression {
            "^a+$" => !text.is_empty() && text.bytes().all(|byte| byte == b'a'),
            "b" => text.contains('b'),
            other => panic!("{other}"),
        }
    }

    /// The fields of a pattern in their order, each with the path to the last `$not` around it.
    pub(super) fn fields(pattern: &Value, path: &[String], found: &mut Vec<Vec<Asks>>) {
        for (key, value) in pattern.as_object().expect("an object") {
            match key.as_str() {
                "$or" | "$and" => list(value).iter().for_each(|part| fields(part, path, found)),
                "$not" => fields(value, path, found),
                _ => {
                    let path = [path, std::slice::from_ref(key)].concat();
                    if value.is_object() {
                        fields(value, &path, found);
                    } else {
                        found.push(field(value, path));
                    }
                }
            }
        }
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) as usize % end
    }

    fn one<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())].clone()
    }
}

const TEXTS: &[&str] = &[
    "", "a", "aa", "ab", "abab", "b", "ba", "Ab", "É", "é", "10.0.0.1", "10.0.1.9", "10.1.0.1", "1",
];

fn scalar(random: &mut Random) -> Value {
    match random.below(10) {
        0 => Value::Null,
        1 => random.one(&[json!(true), json!(false)]),
        2..=4 => random.one(&[json!(0), json!(1), json!(1.0), json!(2.5), json!(-3), json!(10)]),
        _ => json!(random.one(TEXTS)),
    }
}

fn operator(random: &mut Random) -> Value {
    let text = random.one(&["a", "b", "ab", "ba", "10.0"]);
    let bound = random.one(&[json!(0), json!(1), json!(2.5)]);
    match random.below(16) {
        0 => json!({"exists": true}),
        1 => json!({"prefix": text}),
        2 => json!({"suffix": text}),
        3 => json!({"contains": text}),
        4 => json!({"prefix": {"equals-ignore-case": "A"}}),
        5 => json!({"suffix": {"equals-ignore-case": "B"}}),
        6 => json!({"equals-ignore-case": random.one(&["AB", "É", "a"])}),
        7 => json!({"wildcard": random.one(&["a*b", "*a*", "*", "*b", "a*", "*b*b", "aa"])}),
        8 => json!({"regex": random.one(&["^a+$", "b"])}),
        9 => json!({"numeric": [random.one(&["=", "!=", "<", "<=", ">", ">="]), bound]}),
        10 => json!({"numeric": ["<=", 10, ">", bound]}),
        11 => json!({"cidr": random.one(&["10.0.0.0/24", "10.0.0.0/16"])}),
        12 => json!({"anything-but": [scalar(random), scalar(random)]}),
        13 => json!({"anything-but": scalar(random)}),
        14 => json!({"anything-but": {"prefix": ["a", text]}}),
        _ => json!({"prefix": "a", "suffix": "b"}),
    }
}

fn alternatives(random: &mut Random) -> Value {
    let one = |random: &mut Random| match random.below(10) {
        0 => json!({"exists": false}),
        1..=5 => scalar(random),
        _ => operator(random),
    };
    (0..1 + random.below(3)).map(|_| one(random)).collect()
}

fn pattern(random: &mut Random, depth: usize) -> Value {
    let mut fields = serde_json::Map::new();
    for _ in 0..1 + random.below(3) {
        let key = random.one(&["a", "b", "c"]);
        let (key, value) = match random.below(14) {
            0 | 1 if depth > 0 => {
                ("$or", json!([pattern(random, depth - 1), pattern(random, depth - 1)]))
            }
            2 if depth > 0 => ("$and", json!([pattern(random, 0), pattern(random, depth - 1)])),
            3 if depth > 0 => ("$not", pattern(random, depth - 1)),
            4..=7 if depth > 0 => (key, pattern(random, depth - 1)),
            _ => (key, alternatives(random)),
        };
        fields.insert(key.into(), value);
    }
    fields.into()
}

fn value(random: &mut Random, depth: usize) -> Value {
    match random.below(8) {
        0 | 1 if depth > 0 => (0..random.below(4)).map(|_| value(random, depth - 1)).collect(),
        2..=4 if depth > 0 => object(random, depth - 1),
        _ => scalar(random),
    }
}

fn object(random: &mut Random, depth: usize) -> Value {
    let keys = ["a", "b", "c", "d"].into_iter().filter(|_| random.below(4) > 0);
    let keys: Vec<_> = keys.collect();
    keys.into_iter().map(|key| (key.to_owned(), value(random, depth))).collect()
}

fn seed() -> u64 {
    let seed = std::env::var("FERROMQ_SEED").ok().and_then(|seed| seed.parse().ok());
    seed.unwrap_or(0x5eed)
}

/// An event and what patterns see of it.
fn event(random: &mut Random) -> (Event, Value) {
    let kind = random.one(&["a", "ab"]);
    let data = object(random, 3);
    let mut event = Event::new("1", "s", kind);
    event.data = Some(data.to_string().into());
    let seen = json!({"specversion": "1.0", "id": "1", "source": "s", "type": kind, "data": data});
    (event, seen)
}

fn rule(random: &mut Random) -> Value {
    match random.below(4) {
        0 => json!({"type": alternatives(random), "data": pattern(random, 2)}),
        _ => json!({"data": pattern(random, 2)}),
    }
}

#[test]
fn the_matcher_agrees_on_a_million_pairs() {
    println!("FERROMQ_SEED={}", seed());
    let mut random = Random(seed());
    let mut pairs = 0_usize;
    let mut matching = 0;
    while pairs < 1_000_000 {
        let mut matcher = Matcher::new();
        let mut rules = Vec::new();
        for id in 0..500 {
            let text = rule(&mut random);
            // One with too many combinations would be refused.
            if let Ok(pattern) = Pattern::parse(&text.to_string(), Dialect::Ferro) {
                matcher.insert(id, &pattern);
                rules.push((id, naive::choices(&text, &[]), text, pattern));
            }
        }
        // Some go again: nothing of them may stay, and nothing of others may go.
        for _ in 0..100 {
            let gone = rules.swap_remove(random.below(rules.len()));
            assert!(matcher.remove(&gone.0));
        }
        assert_eq!(matcher.len(), rules.len());
        for _ in 0..250 {
            let (event, seen) = event(&mut random);
            let mut found = matcher.matches(&event);
            found.sort_unstable();
            for (id, ways, text, pattern) in &rules {
                let expected = naive::matches(ways, &seen);
                assert_eq!(found.binary_search(id).is_ok(), expected, "{text}\n{seen}");
                if pairs.is_multiple_of(16) {
                    assert_eq!(pattern.matches(&event), expected, "alone: {text}\n{seen}");
                }
                pairs += 1;
                matching += usize::from(expected);
            }
        }
    }
    println!("{pairs} pairs, {matching} match");
    assert!(matching > pairs / 50 && matching < pairs / 2, "{matching} of {pairs} match");
}

#[test]
fn explanations_agree_on_a_million_predicates() {
    println!("FERROMQ_SEED={}", seed());
    let mut random = Random(seed() ^ 1);
    let mut predicates = 0;
    while predicates < 1_000_000 {
        let text = rule(&mut random);
        let Ok(pattern) = Pattern::parse(&text.to_string(), Dialect::Ferro) else { continue };
        let ways = naive::choices(&text, &[]);
        let mut fields = Vec::new();
        naive::fields(&text, &[], &mut fields);
        for _ in 0..50 {
            let (event, seen) = event(&mut random);
            let explanation = pattern.explain(&event);
            assert_eq!(explanation.matched, naive::matches(&ways, &seen), "{text}\n{seen}");
            assert_eq!(explanation.predicates.len(), fields.len());
            for (finding, field) in explanation.predicates.iter().zip(&fields) {
                let expected = naive::matches(field, &seen);
                assert_eq!(finding.matched, expected, "{finding:?}\n{text}\n{seen}");
                predicates += 1;
            }
        }
    }
}
