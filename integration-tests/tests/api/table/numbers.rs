//! Resources that hold the JSON of users keep long numbers, through manifests and through their own routes.

use super::start;

const NUMBERS: [&str; 2] = ["12345678901234567890.123", "123456789012345678901234"];

/// The list of a manifest, the route that saves one entry, the routes that show it, and the entry. `@` stands for the
/// name and `#` for the number.
const CASES: [(&str, &str, &[&str], &str); 5] = [
    (
        "rules",
        "/v1/buses/default/rules/@",
        &["/v1/buses/default/rules/@", "/v1/buses/default/rules"],
        r#"{"name": "@", "pattern": {"data": {"amount": [#]}}}"#,
    ),
    (
        "rules",
        "/v1/buses/default/rules/@",
        &["/v1/buses/default/rules/@", "/v1/buses/default/rules"],
        r#"{"name": "@", "targets": [{"name": "t", "type": "rocketmq", "config": {"topic": "out", "body": {"amount": #}}}]}"#,
    ),
    (
        "archives",
        "/v1/archives/@",
        &["/v1/archives/@", "/v1/archives"],
        r#"{"name": "@", "bus": "default", "pattern": {"data": {"amount": [#]}}}"#,
    ),
    (
        "flows",
        "/v1/flows/@",
        &["/v1/flows/@", "/v1/flows"],
        r#"{"name": "@", "source": {"type": "bus", "config": {"bus": "default"}},
            "steps": [{"filter": {"pattern": {"data": {"amount": [#]}}}}],
            "targets": [{"name": "t", "type": "rocketmq", "config": {"topic": "out"}}]}"#,
    ),
    (
        "types",
        "/v1/catalog/types",
        &["/v1/catalog/declarations"],
        r#"{"channel": "topic:orders", "type": "@", "examples": [{"data": {"amount": #}}]}"#,
    ),
];

#[test]
fn patterns_constants_steps_and_examples_keep_every_digit() {
    let (_server, api, _data) = start(&[]);
    // Each resource has its own number, so that a list cannot pass through an earlier resource.
    let mut count = 10;
    for (list, put, shows, entry) in CASES {
        for (number, is_manifest) in NUMBERS.into_iter().flat_map(|it| [(it, true), (it, false)]) {
            count += 1;
            let (name, number) = (format!("n{count}"), format!("{count}{}", &number[2..]));
            let entry = entry.replace('@', &name).replace('#', &number);
            let (method, path, body) = match is_manifest {
                true => ("POST", "/v1/apply".to_owned(), format!(r#"{{"{list}": [{entry}]}}"#)),
                false => ("PUT", put.replace('@', &name), entry),
            };
            let answer = api.send_bytes(method, &path, "application/json", body).ok();
            assert!(!answer.to_string().contains("not saved exactly"), "{answer}");
            for path in shows.iter().map(|it| it.replace('@', &name)) {
                let text = api.get(&path).text();
                assert!(text.contains(&number), "{path} lacks {number}: {text}");
            }
        }
    }
}

#[test]
fn a_change_of_the_last_digit_is_an_update() {
    let (_server, api, _data) = start(&[]);
    for (at, (list, _, _, entry)) in CASES.into_iter().filter(|it| it.0 != "flows").enumerate() {
        for (digit, change) in [(1, "create"), (1, "none"), (2, "update")] {
            let entry = entry
                .replace('@', &format!("n{at}"))
                .replace('#', &format!("{}{digit}", NUMBERS[0]));
            let manifest = format!(r#"{{"{list}": [{entry}]}}"#);
            let answer = api.send_bytes("POST", "/v1/apply", "application/json", manifest).ok();
            assert_eq!(answer["changes"][0]["change"], change, "{entry}");
        }
    }
}

#[test]
fn a_schema_or_an_edit_that_is_rounded_gets_a_warning() {
    let (_server, api, _data) = start(&[]);
    let manifest = r#"{"schemas": [{"type": "paid", "schema": {"maximum": #}}],
        "rules": [{"name": "r", "targets": [{"name": "t", "type": "rocketmq", "config": {"topic": "out"},
            "edits": [{"op": "insert", "path": "$.data.n", "value": #}]}]}]}"#;
    for (number, count) in [(NUMBERS[0], 2), (NUMBERS[1], 2), ("19.90", 0)] {
        let body = manifest.replace('#', number);
        let answer = api.send_bytes("POST", "/v1/apply?dryRun=true", "application/json", body).ok();
        assert_eq!(answer.to_string().matches("not saved exactly").count(), count, "{answer}");
    }
}
