//! Numbers in the keys of stateful steps count by their values, unless the state has literal keys.

use flow::{Plan, read_file};

use crate::support::{event, file, run, texts};

/// The plan of a new flow, and that of a flow whose state has literal keys.
fn plans(steps: &str) -> [Plan; 2] {
    let mut definition = read_file(&file(&[&format!("steps: [{steps}]")])).unwrap().remove(0);
    [false, true].map(|has_literal_keys| {
        definition.has_literal_keys = has_literal_keys;
        Plan::compile(&definition).unwrap()
    })
}

fn sorted_results(plan: &Plan, data: &[String]) -> String {
    let mut results = texts(&run(plan, data.iter().map(event)).targets[0]);
    results.sort();
    results.join(" ")
}

#[test]
fn equal_numbers_are_one_key() {
    let data = ["2.50", "2.5", "25e-1", "7.0", "7", r#""2.50""#].map(|k| format!(r#"{{"k":{k}}}"#));
    let count = "export function onEvent(event, key) { key.state = (key.state ?? 0) + 1; return {data: [key.state]}; }";
    for (steps, by_value, literal) in [
        (
            "window: {size: 1s, key: $.data.k, fields: {n: count}}, map: [$.data.key, $.data.n]",
            r#"["2.50",1] [2.5,3] [7,2]"#,
            r#"["2.50",1] [2.5,1] [2.50,1] [25e-1,1] [7,1] [7.0,1]"#,
        ),
        (
            "dedupe: {key: {a: [$.data.k]}}, map: [$.data.k]",
            r#"["2.50"] [2.50] [7.0]"#,
            r#"["2.50"] [2.50] [2.5] [25e-1] [7.0] [7]"#,
        ),
        (
            &format!("state: {{key: $.data.k, js: '{count}'}}"),
            "[1] [1] [1] [2] [2] [3]",
            "[1] [1] [1] [1] [1] [1]",
        ),
    ] {
        let [new, old] = plans(steps);
        assert_eq!(sorted_results(&new, &data), by_value, "{steps}");
        assert_eq!(sorted_results(&old, &data), literal, "{steps}");
        assert!(new.continues(&old.fingerprints()));
    }
}

#[test]
fn a_join_finds_a_number_in_every_notation() {
    let rights = ["2.5", "25e-1", "2.50", r#""2.5""#, r#""2.50""#, "2.51"];
    let mut data = Vec::from_iter(rights.map(|k| format!(r#"{{"left":false,"k":{k}}}"#)));
    data.push(r#"{"left":true,"k":2.50}"#.to_owned());

    for key in ["$.data.k", "[$.data.k]"] {
        let [new, old] = plans(&format!(
            "join: {{left: {{when: {{expr: $.data.left}}, key: {key}}}, right: {{key: {key}}}, within: 1s, \
             into: $.data.r}}, map: [$.data.r.k]"
        ));
        assert_eq!(sorted_results(&new, &data), r#"["2.5"] [2.50] [2.5] [25e-1]"#);
        assert_eq!(sorted_results(&old, &data), r#"["2.50"] [2.50]"#);
    }
}
