//! Reading, storing and rejecting definitions.

use flow::{Definition, Plan, read_file, run_tests};

use crate::support::{compile, file};

#[test]
fn a_mistake_in_a_step_names_flow_step_field_and_line() {
    for (lines, field, line, reason) in [
        (&["- filtre: {tags: a}"][..], "filtre", 6, "unknown step"),
        (
            &["- filter:", "    pattern: {a: [{numerik: 1}]}"],
            "filter.pattern",
            7,
            "invalid pattern",
        ),
        (&["- filter: {tags: a, sql: b}"], "filter", 6, "exactly one"),
        (&["- map:", "    a: 1", "    b: $.order.id"], "map.b", 8, "write `$.data.order.id`"),
        (&["- map: {a: '${id}'}"], "map.a", 6, "begins no computed value"),
        (
            &["- edits:", "  - op: mask", "    path: $.data.a", "    kep: 4"],
            "edits[0].kep",
            9,
            "unknown field",
        ),
        (&["- edits: [{op: delete, path: $.id}]"], "edits[0].path", 6, "every event"),
        (
            &["- edits: [{op: replace, path: $.data, regex: '(', with: x}]"],
            "edits[0].regex",
            6,
            "unclosed group",
        ),
        (
            &["- edits: [{op: replace, path: $.data, regex: (a), with: $1x}]"],
            "edits[0].with",
            6,
            "no group `1x`",
        ),
        (&["- map: {id: $data.id}"], "map.id", 6, "a path begins with `$.`"),
        (&["- set: {orderId: 1}"], "set.orderId", 6, "lower-case"),
        (&["- parse: {format: csv, charset: klingon}"], "parse.charset", 6, "name of a charset"),
        (&["- lookup:", "    topic: t", "    key: $.id"], "lookup.into", 6, "missing"),
        (&["- call: {url: 'http://${$.id}/', into: $.data}"], "call.url", 6, "constant host"),
        (&["- call: {url: 'http://h/', cache: 5, into: $.data}"], "call.cache", 6, "duration"),
        (
            &["- js: |", "", "    export default event => {", "      return 1 +* 2;", "    };"],
            "js",
            9,
            "line 3",
        ),
        (
            &[
                "- window:",
                "    size: 1h",
                "    columns: {a: $.id}",
                "    select: |",
                "      SELECT a,",
                "      b FROM events",
            ],
            "window.select",
            11,
            "no such column",
        ),
    ] {
        let text = file(&[&["steps:", "- map: $.data"], lines].concat());
        for text in [text.clone(), text.replace('\n', "\r\n")] {
            let error = compile(&text).unwrap_err().to_string();
            let place = format!("flow `f`, step 2, field `steps[1].{field}`, line {line}: ");
            assert!(error.starts_with(&place) && error.contains(reason), "{place}\n{error}");
        }
    }
}

#[test]
fn a_mistake_outside_the_steps_names_field_and_line() {
    for (text, field, reason) in [
        ("step: []", "step", "unknown field"),
        ("partitions: 0", "partitions", "from 1 to 256"),
        ("onError: ignore", "onError", "`deadLetter`, `stop`"),
        ("time: {path: $.time, timeZone: Mars}", "time.timeZone", "time zone"),
        ("targets: []", "targets", "at least one"),
        ("targets: [{name: a, type: x}, {name: a, type: x}]", "targets[1].name", "already has"),
        ("targets: [{name: a, type: x, when: otherwise}]", "targets[0].when", "another target"),
        ("targets: [{name: a, type: x, batch: {count: 0}}]", "targets[0].batch.count", "from 1"),
        ("targets: [{name: a, type: x, timeoutMs: soon}]", "targets[0].timeoutMs", "invalid type"),
        (
            "targets: [{name: a, type: rocketmq, config: {topic: in}}]",
            "targets[0].config.topic",
            "own output",
        ),
        ("tests: [{in: [], out: {other: []}}]", "tests[0].out.other", "`out`"),
    ] {
        let error = compile(&file(&[text])).unwrap_err();
        assert_eq!(
            (error.field.as_str(), error.step, error.line),
            (field, None, Some(4)),
            "{error}"
        );
        assert!(error.reason.contains(reason), "{error}");
    }
}

#[test]
fn a_wrong_file_is_rejected_without_quoting_its_secrets() {
    let aliases: String = (1..40).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
    let aliases = format!("a0: &a0 {}\n{aliases}", "x".repeat(100_000));
    for (text, words) in [
        ("connections:\n- token: open-sesame\n x: [", "line 3"),
        ("flows: []\nflows: []", "line 2: the key `flows` appears twice"),
        ("- name: a", "`flows:`"),
        ("flows:\n  name: a", "must be a list"),
        ("flows:\n- name: a.b", "line 2: must consist of"),
        ("flows: [{name: a}]\n---\nflows: [{name: a}]", "line 3: the file already has"),
        ("a: !env open-sesame", "not supported"),
        (&format!("a: {}{}", "[".repeat(100), "]".repeat(100)), "64 levels"),
        (&aliases, "aliases expanded"),
    ] {
        let error = read_file(text).unwrap_err().to_string();
        assert!(error.contains(words) && !error.contains("open-sesame"), "{error}");
    }
}

#[test]
fn anchors_merge_keys_and_json_files_are_read() {
    let yaml = "flows:\n- &a {name: a, partitions: 2, description: !!str 5}\n- {<<: *a, name: b}";
    assert_eq!(
        read_file(yaml).unwrap()[1].to_json(),
        r#"{"name":"b","partitions":2,"description":"5"}"#
    );
    let json =
        "{\"flows\": [{\"name\": \"a\",\n\t\"targets\": [{\"config\": {\n\"header.X\": 1}}]}]}";
    let definition = read_file(json).unwrap().remove(0);
    assert_eq!(definition.locate("targets[0].config.header.X", "wrong").line, Some(3));
    assert_eq!(definition.locate("targets[0].name", "missing").line, Some(2));
}

#[test]
fn a_stored_definition_keeps_every_digit() {
    let numbers =
        "[1790000000000000001,12345678901234567890.123,1.10,1e400,-0,0.1,18446744073709551616]";
    let definition = read_file(&file(&[&format!("steps: [map: {numbers}]")])).unwrap().remove(0);
    assert!(definition.to_json().contains(numbers));
    assert_eq!(Definition::from_json(&definition.to_json()).unwrap(), definition);
    let stored = serde_json::to_string(&definition).unwrap();
    assert_eq!(serde_json::from_str::<Definition>(&stored).unwrap(), definition);
    assert_eq!(Definition::from_json(&stored).unwrap(), definition);
    let sorted: Definition =
        serde_json::from_value(serde_json::to_value(&definition).unwrap()).unwrap();
    assert_eq!(sorted.node().to_sorted_json(), definition.node().to_sorted_json());
    assert_eq!(Plan::compile(&sorted).unwrap().step_kinds(), ["map"]);
}

#[test]
fn a_failing_test_says_what_differs() {
    let plan = compile(&file(&[
        "steps: [map: {n: $.data.n}]",
        "tests:",
        "- {in: [{data: {n: 1.50}}], out: [{type: test, subject: null, data: {n: 15e-1}}]}",
        "- {in: [{data: {n: 1790000000000000001}}], out: [{data: {n: 1790000000000000002}}]}",
        "- {in: [{data: {n: null}}], out: [{data: {}}, {}]}",
        "- {name: text, in: [{data: text}], out: []}",
        "- {in: [], out: [], dead: 1}",
    ]));
    let results = run_tests(&plan.unwrap());
    let failures: Vec<String> = results.iter().map(|result| result.failures.join("; ")).collect();
    assert_eq!(failures[0], "");
    assert_eq!(
        failures[1],
        r#"out[0].data: expected {"n":1790000000000000002}, but got {"n":1790000000000000001}"#
    );
    assert_eq!(
        failures[2],
        r#"out[0].data: expected {}, but got {"n":null}; out: the number of events should be 2, but is 1"#
    );
    assert!(
        failures[3].starts_with("unexpected dead letter for event 1 (step 1, `map`)"),
        "{}",
        failures[3]
    );
    assert_eq!(failures[4], "dead: the number of dead letters should be 1, but is 0");
    assert_eq!((results[3].name.as_str(), results[3].line), ("text", Some(9)));
}
