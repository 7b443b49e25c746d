use super::edit::{Edit, Edits};
use super::*;

fn event() -> Event {
    let mut event = Event::new("A-1", "/shop", "order.paid");
    event.data = Some(
        r#"{"id":9007199254740993,"name":"say \"no\" \\","items":[{"n":"a","p":1.50},{"n":"b"}],"card":"4111111111111111"}"#
            .into(),
    );
    event
}

fn template(paths: &[(&str, &str)], template: &str, dialect: Dialect) -> Result<Output, String> {
    let paths = paths.iter().map(|(name, path)| ((*name).into(), (*path).into())).collect();
    let transform = Transform::template(&paths, template, dialect).map_err(|e| e.to_string())?;
    transform.apply(&event()).map_err(|error| error.to_string())
}

#[test]
fn paths_find_what_they_name() {
    for (path, found) in [
        ("$.id", "A-1"),
        ("$.data.id", "9007199254740993"),
        ("$.data.name", r#"say "no" \"#),
        ("$['data'][\"items\"][-1].n", "b"),
        ("$.data.items[*].n", r#"["a","b"]"#),
        ("$.data.items[0:1]", r#"[{"n":"a","p":1.50}]"#),
        ("$.data.items[::-1].n", r#"["b","a"]"#),
        ("$.data.items[1,0].n", r#"["b","a"]"#),
        ("$..p", "[1.50]"),
        ("$.data.nothing[*]", "[]"),
    ] {
        let output = Transform::path(path, Dialect::Ferro).unwrap().apply(&event()).unwrap();
        assert_eq!(output.text, found, "{path}");
    }
    let missing = Transform::path("$.data.nothing", Dialect::Ferro).unwrap().apply(&event());
    assert_eq!(missing, Err(TransformError::Missing("$.data.nothing".into())));
    for (path, at) in [("data", 1), ("$.a[", 5), ("$.a b", 4), ("$[?@.a]", 4), ("$..a..b", 1)] {
        match Transform::path(path, Dialect::Ferro) {
            Err(TransformError::Path(error)) => assert_eq!(error.at, at, "{path}"),
            other => panic!("{path}: {other:?}"),
        }
    }
}

#[test]
fn a_quote_in_a_value_does_not_break_the_document() {
    let paths = [("name", "$.data.name"), ("items", "$.data.items"), ("no", "$.data.no")];
    let text =
        r#"{"text":"he: ${name}, ${no}","name":${name},"all":"${items}","n":${no},"i":${items}}"#;
    let output = template(&paths, text, Dialect::Ferro).unwrap();
    assert!(output.is_json);
    let json: serde_json::Value = serde_json::from_str(&output.text).unwrap();
    assert_eq!(json["text"], r#"he: say "no" \, "#);
    assert_eq!(json["name"], r#"say "no" \"#);
    assert_eq!(json["all"], r#"[{"n":"a","p":1.50},{"n":"b"}]"#);
    assert_eq!(json["n"], serde_json::Value::Null);
    assert_eq!(json["i"][1]["n"], "b");

    let output = template(&paths, "He said: ${name}", Dialect::Ferro).unwrap();
    assert_eq!((&*output.text, output.is_json), (r#"He said: say "no" \"#, false));
}

#[test]
fn amazons_templates_are_read() {
    let paths = [("n", "$.detail.items[0].n"), ("kind", "$.detail-type")];
    let output = template(&paths, r#"{"n":<n>,"a<b":"<kind> < 5"}"#, Dialect::Aws).unwrap();
    assert_eq!(output.text, r#"{"n":"a","a<b":"order.paid < 5"}"#);
    let context = Context { rule_name: "paid", ..Context::default() };
    let template = r#""<aws.events.rule-name>: <aws.events.event>""#;
    let transform = Transform::template(&BTreeMap::new(), template, Dialect::Aws).unwrap();
    let output = transform.apply_in(&event(), &context).unwrap();
    let text: String = serde_json::from_str(&output.text).unwrap();
    assert!(text.starts_with("paid: {version:0,id:A-1,detailType:order.paid,"), "{text}");
}

/// The expected forms are those that localstack's tests recorded from Amazon EventBridge.
#[test]
fn amazons_templates_insert_values_as_amazon_does() {
    let paths = [("item", "$.detail.items[1]"), ("all", "$..n"), ("none", "$.detail.none")];
    let summary = r#"{"version":"0","id":"A-1","detailType":"order.paid","source":"/shop","account":"","time":"","region":"","resources":[]}"#;
    for (text, expected) in [
        (r#"{"a":<item>,"b":<none>}"#, r#"{"a":{"n":"b"},"b":""}"#),
        (r#""<item> <all> <none>.""#, r#""{n:b} [a,b] .""#),
        ("\"<all> one\"\n\"<item> two\"", "\"[a,b] one\"\n\"{n:b} two\""),
        ("<aws.events.event>", summary),
    ] {
        assert_eq!(template(&paths, text, Dialect::Aws).unwrap().text, expected);
    }
    let whole = Transform::original(Dialect::Aws).apply(&event()).unwrap();
    assert_eq!(template(&[], "<aws.events.event.json>", Dialect::Aws), Ok(whole));
    let text = r#""1 < 2 > 0 <a> <aws.events.rule-arn> <b>""#;
    assert_eq!(undefined_aws_variable(text, |name| name == "a"), Some("b"));
}

#[test]
fn a_string_keeps_its_quotes_only_in_the_body_of_an_amazon_target() {
    let id = |dialect| Transform::path("$.id", dialect).unwrap();
    let all = [id(Dialect::Aws).for_body(), id(Dialect::Aws), id(Dialect::Ferro).for_body()];
    assert_eq!(all.map(|it| it.apply(&event()).unwrap().text), ["\"A-1\"", "A-1", "A-1"]);
}

#[test]
fn wrong_templates_are_refused_with_the_place() {
    let paths = [("name", "$.data.name")];
    for (text, error) in [
        ("{\"a\":${nam}}", "line 1, column 6: unknown variable `nam`"),
        ("{\"a\":${name},\n\"b\"}", "line 2, column 4: not valid JSON"),
        ("${name", "line 1, column 1: `${` has no closing `}`"),
    ] {
        let refused = template(&paths, text, Dialect::Ferro).unwrap_err();
        assert!(refused.contains(error), "{text}: {refused}");
    }
}

#[test]
fn a_parameter_is_read_as_peers_write_it() {
    for (parameter, text) in [
        (r#"{"form":"CONSTANT","value":"x"}"#, "x"),
        (r#"{"Form":"JSONPATH","Value":"$.id"}"#, "A-1"),
        (r#"{"form":"TEMPLATE","value":"{\"i\":\"$.id\"}","template":"id ${i}"}"#, "id A-1"),
    ] {
        let parameter: Parameter = serde_json::from_str(parameter).unwrap();
        let output = Transform::parse(&parameter).unwrap().apply(&event()).unwrap();
        assert_eq!(output.text, text);
    }
    let original = Transform::parse(&Parameter::default()).unwrap().apply(&event()).unwrap();
    assert_eq!(Event::from_json(&original.text.into()), Ok(event()));
}

#[test]
fn fields_are_inserted_changed_removed_renamed_and_masked() {
    let edits = r#"[
        {"op":"insert","path":"$.data.a.b","value":[1]},
        {"op":"insert","path":"$.region","value":"north"},
        {"op":"update","path":"$.data.nothing","value":1},
        {"op":"update","path":"$.data.items.p","value":"?"},
        {"op":"delete","path":"$.data.name"},
        {"op":"rename","path":"$.data.items","to":"lines"},
        {"op":"mask","path":"$.data.card","keep":4}
    ]"#;
    let edits: Vec<Edit> = serde_json::from_str(edits).unwrap();
    let event = event();
    let changed = Edits::parse(&edits).unwrap().apply(&event).unwrap().into_owned();
    assert_eq!(
        std::str::from_utf8(&changed.data.clone().unwrap()).unwrap(),
        r#"{"id":9007199254740993,"lines":[{"n":"a","p":"?"},{"n":"b"}],"card":"************1111","a":{"b":[1]}}"#
    );
    assert_eq!(changed.attribute("region"), Some("north"));
    for path in ["$.id", "$", "$.data[0]", "$.subject.x"] {
        assert!(Edits::parse(&[Edit::Delete { path: path.into() }]).is_err(), "{path}");
    }
}

#[test]
fn edits_handle_duplicate_keys_text_and_absent_data() {
    let mask = r#"{"op":"mask","path":"$.data.a.b"}"#;
    let [mask_all, delete_all] =
        ["mask", "delete"].map(|op| format!(r#"{{"op":"{op}","path":"$.data"}}"#));
    let insert = r#"{"op":"insert","path":"$.data.a","value":1}"#;
    let json = "application/json";
    let text = "text/plain";
    for (before, edits, after) in [
        (
            (json, Some(r#"{"a":{"b":12},"a":{"b":"x"}}"#)),
            mask,
            (json, Some(r#"{"a":{"b":"**"},"a":{"b":"*"}}"#)),
        ),
        ((json, Some(" {\"c\": [1.10,\n 2]}\n")), mask, (json, Some(r#"{"c":[1.10,2]}"#))),
        ((json, Some("[true,null]")), &mask_all, (json, Some(r#"["****",null]"#))),
        ((json, Some("1")), &delete_all, (json, None)),
        ((json, None), mask, (json, None)),
        ((json, None), insert, (json, Some(r#"{"a":1}"#))),
        ((text, Some("a\"b")), &mask_all, (text, Some("***"))),
        ((text, Some("a")), &format!("{delete_all},{insert}"), (json, Some(r#"{"a":1}"#))),
    ] {
        let [before, after] = [before, after].map(|(content_type, data)| Event {
            datacontenttype: Some(content_type.to_owned()),
            data: data.map(|it| it.to_owned().into()),
            ..event()
        });
        let parsed: Vec<Edit> = serde_json::from_str(&format!("[{edits}]")).unwrap();
        assert_eq!(*Edits::parse(&parsed).unwrap().apply(&before).unwrap(), after, "{edits}");
    }
}

#[test]
fn the_last_key_of_an_edit_is_found_at_any_depth() {
    let parse = |edit: &str| Edits::parse(&[serde_json::from_str(&format!("{{{edit}}}")).unwrap()]);
    let mut before = Event::new("1", "/s", "t");
    before.data = Some(
        r#"{"id":"a,","b":[[{"c":1.10,"\u0069d":{"id":2},"c":3}],"id",{}],"d":{"c":[]}}"#.into(),
    );
    #[rustfmt::skip]
    let cases = [
        (r#""op":"mask","path":"$..id""#, r#"{"id":"**","b":[[{"c":1.10,"\u0069d":{"id":"*"},"c":3}],"id",{}],"d":{"c":[]}}"#),
        (r#""op":"delete","path":"$..id""#, r#"{"b":[[{"c":1.10,"c":3}],"id",{}],"d":{"c":[]}}"#),
        (r#""op":"rename","path":"$.data..id","to":"c""#, r#"{"c":"a,","b":[[{"c":{"c":2}}],"id",{}],"d":{"c":[]}}"#),
        (r#""op":"update","path":"$.data.b..id","value":0"#, r#"{"id":"a,","b":[[{"c":1.10,"\u0069d":0,"c":3}],"id",{}],"d":{"c":[]}}"#),
    ];
    for (edit, data) in cases {
        let after = Event { data: Some(data.into()), ..before.clone() };
        assert_eq!(*parse(edit).unwrap().apply(&before).unwrap(), after, "{edit}");
    }
    let mask = parse(r#""op":"mask","path":"$..email""#).unwrap();
    before.set("email", "a@b").unwrap();
    assert_eq!(mask.apply(&before).unwrap().attribute("email"), Some("***"));
    before.data = Some(r#"{"email":"a@b""#.into());
    assert!(mask.apply(&before).is_err(), "malformed data must not pass");
    for edit in [
        r#""op":"insert","path":"$..a","value":1"#,
        r#""op":"mask","path":"$..a.b""#,
        r#""op":"mask","path":"$..*""#,
    ] {
        assert!(parse(edit).is_err(), "{edit}");
    }
}

#[test]
fn the_content_type_decides_the_encoding_in_both_dialects() {
    const FORM: &str = "application/x-www-form-urlencoded";
    let mut event = Event::new("1", "/s", "t");
    event.data = Some(r#"{"v":"\"&<,"}"#.into());
    for (content_type, text, expected) in [
        (FORM, "a=5&n=$", "a=5&n=%22%26%3C%2C"),
        (FORM, r#""n=$""#, r#""n=%22%26%3C%2C""#),
        (FORM, r#"{"n":$}"#, r#"{"n":"\"\u0026\u003c,"}"#),
        ("text/xml", r#"<a n="$"/>"#, r#"<a n="&quot;&amp;&lt;,"/>"#),
        ("text/csv", r#""$""#, r#""""&<,""#),
        ("application/x-ndjson", "\"$\"\n\"b\"", "\"\\\"&<,\"\n\"b\""),
        ("application/json", r#"{"n":$}"#, r#"{"n":"\"&<,"}"#),
        ("text/plain", "n=$", "n=\"&<,"),
    ] {
        for (dialect, path, variable) in
            [(Dialect::Ferro, "$.data.v", "${v}"), (Dialect::Aws, "$.detail.v", "<v>")]
        {
            let paths = [("v".to_owned(), path.to_owned())].into();
            let template = Transform::template(&paths, &text.replace('$', variable), dialect);
            let place = Place::Body(content_type);
            let output = template.unwrap().apply_for(place, &event, &Context::default());
            assert_eq!(output.unwrap().text, expected, "{content_type} {text} {dialect:?}");
        }
    }
}

#[test]
fn an_expression_is_encoded_like_a_path() {
    let compiled = |text: &str| Transform::parse(&written::parameter(json::quoted(text))).unwrap();
    let context = Context::default();
    for template in ["a=#&b", "<a>#</a>", r##"{"a": #, "b": "#"}"##] {
        let path = compiled(&template.replace('#', "${$.data.name}"));
        let sql = compiled(&template.replace('#', "${{ $.data.name }}"));
        assert_eq!(sql.segments(&event(), &context), path.segments(&event(), &context));

        let types = ["", "application/x-www-form-urlencoded", "text/xml", "text/csv"];
        for place in types.map(Place::Body).into_iter().chain([Place::Header("a")]) {
            let expected = path.apply_for(place, &event(), &context);
            assert_eq!(sql.apply_for(place, &event(), &context), expected, "{template}");
        }
    }

    let null = compiled("${{ $.data.none }}").apply(&event()).unwrap_err();
    assert!(null.to_string().contains("NULL"), "{null}");
}

#[test]
fn a_structure_with_an_expression_keeps_every_digit() {
    let json = r#"{"a":123456789012345678901234567890,"b":"${{ $.data.id + 1 }}"}"#;
    let parameter: crate::rule::Parameter = serde_json::from_str(json).unwrap();
    let shown = parameter.interpreted().as_written();

    let output = shown.transform(Dialect::Ferro).unwrap().apply(&event()).unwrap();
    assert_eq!(output.text, r#"{"a":123456789012345678901234567890,"b":9007199254740994}"#);
}
