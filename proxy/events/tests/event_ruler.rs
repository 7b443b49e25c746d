//! Patterns judged by Amazon's matcher are judged alike here, but for differences that are meant.

use events::pattern::{Dialect, Pattern};

const PAIRS: &str = include_str!("../golden/event-ruler.tsv");

const OR: &str = "a path that is asked for outside and inside `$or` must satisfy both";
const BEHIND: &str = "text behind the end of an event is an error";
const ONE_ADDRESS: &str = "a network may be a single address";
const ORDER: &str = "bounds may be in any order";
const ADDRESS: &str = "text is compared as text, also where it is an address";
const TWICE: &str = "a key that is there twice is refused";
const DOTS: &str = "a key with a dot is a key, not a path";
const FOLDING: &str = "case is folded the same on both sides, character for character";
const BUT: &str = "`anything-but` may exclude truth values and null";

/// What is judged differently in both dialects.
const BOTH: &[(&str, &str, &str, &str)] = &[
    (r#"{"a":["x"],"$or":[{"a":["y"]},{"b":["z"]}]}"#, r#"{"a":"y","b":"q"}"#, "no", OR),
    (r#"{"a":["x"]}"#, r#"{"b":"z","a":"x"}garbage"#, "rejected-event", BEHIND),
    (r#"{"a":[{"cidr":"2001:db8::/128"}]}"#, r#"{"a":"2001:db8::"}"#, "match", ONE_ADDRESS),
];

/// What our own dialect judges differently, too.
const FERRO: &[(&str, &str, &str, &str)] = &[
    (r#"{"a":[{"numeric":["<",5,">",1]}]}"#, r#"{"a":3}"#, "match", ORDER),
    (r#"{"a":["10.0.0.1"]}"#, r#"{"a":"10.0.0.01"}"#, "no", ADDRESS),
    (r#"{"a":["::1"]}"#, r#"{"a":"0:0:0:0:0:0:0:1"}"#, "no", ADDRESS),
    (r#"{"a":["x"],"a":["y"]}"#, r#"{"a":"x"}"#, "rejected-pattern", TWICE),
    (r#"{"a":["x"],"a":["y"]}"#, r#"{"a":"y"}"#, "rejected-pattern", TWICE),
    (r#"{"a.b":["x"]}"#, r#"{"a":{"b":"x"}}"#, "no", DOTS),
    (r#"{"a":[{"equals-ignore-case":"straße"}]}"#, r#"{"a":"STRASSE"}"#, "no", FOLDING),
    (r#"{"a":[{"equals-ignore-case":"İ"}]}"#, r#"{"a":"i̇"}"#, "no", FOLDING),
    (r#"{"a":[{"equals-ignore-case":"ſ"}]}"#, r#"{"a":"s"}"#, "match", FOLDING),
    (r#"{"a":[{"anything-but":true}]}"#, r#"{"a":false}"#, "match", BUT),
];

#[test]
fn patterns_are_judged_as_by_event_ruler() {
    for dialect in [Dialect::Aws, Dialect::Ferro] {
        let mut meant: Vec<_> = BOTH.iter().collect();
        if dialect == Dialect::Ferro {
            meant.extend(FERRO);
        }
        let mut wrong = Vec::new();
        let mut pairs = 0;
        for line in PAIRS.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
            let mut fields = line.split('\t');
            let mut field = || fields.next().expect("three fields");
            let pattern = field();
            let event = field();
            let theirs = field();
            let ours = match Pattern::parse(pattern, dialect) {
                Err(_) => "rejected-pattern",
                Ok(pattern) => match pattern.matches_document(event.as_bytes()) {
                    Err(_) => "rejected-event",
                    Ok(true) => "match",
                    Ok(false) => "no",
                },
            };
            let difference = meant.iter().position(|(p, e, ..)| (*p, *e) == (pattern, event));
            let expected = difference.map_or(theirs, |at| meant.remove(at).2);
            if ours != expected {
                wrong.push(format!("{pattern} on {event}: {ours}, not {expected}"));
            }
            pairs += 1;
        }
        assert!(wrong.is_empty(), "{dialect:?}:\n{}", wrong.join("\n"));
        assert!(meant.is_empty(), "{dialect:?}: differences that are none: {meant:?}");
        assert_eq!(pairs, 128);
    }
}
