//! The steps `lookup` and `call`.

use flow::{Input, Plan, Request, Stage};

use crate::support::{FETCHED, Mock, event, plan, ready, run, texts};

fn send(stage: &mut Stage, mock: &Mock, data: &str) {
    let event = event(data);
    let input = Input::Event {
        event,
        stored_ms: 0,
        first_step: 0,
        late_before_ms: i64::MIN,
        queue: 0,
        offset: 0,
    };
    ready(stage.process(input, mock, &mut Vec::new()));
}

fn outcome(plan: &Plan, data: &str) -> (Vec<String>, usize) {
    let result = run(plan, [event(data)]);
    (texts(&result.targets[0]), result.dead.len())
}

#[test]
fn a_lookup_adds_the_value_or_does_what_on_missing_says() {
    let found = format!(r#"{{"k":"known","v":{FETCHED}}}"#);
    for (option, data, expected, dead) in [
        ("", r#"{"k":"known"}"#, Some(found.as_str()), 0),
        ("", r#"{"k":"text"}"#, Some(r#"{"k":"text","v":"a \"word\""}"#), 0),
        ("", r#"{"k":"other"}"#, Some(r#"{"k":"other"}"#), 0),
        ("default: null", "{}", Some(r#"{"v":null}"#), 0),
        ("onMissing: drop", r#"{"k":null}"#, None, 0),
        ("onMissing: fail", r#"{"k":"other"}"#, None, 1),
    ] {
        let plan = plan(&format!("lookup: {{topic: t, key: $.data.k, into: $.data.v, {option}}}"));
        assert_eq!(plan.lookup_topics(), [&protocol::naming::Name::topic("t").unwrap()]);
        let expected = expected.into_iter().map(str::to_owned).collect();
        assert_eq!(outcome(&plan, data), (expected, dead), "{option} {data}");
    }
}

#[test]
fn a_lookup_compares_numbers_by_value_and_finds_a_wrong_name_in_an_expression() {
    let by_number = plan("lookup: {topic: t, key: $.data.k, into: $.data, onMissing: drop}");
    assert_eq!(outcome(&by_number, r#"{"k":1790000000000000001.0}"#).0, [FETCHED]);
    assert!(outcome(&by_number, r#"{"k":"1790000000000000001.0"}"#).0.is_empty());

    let by_sql = plan("lookup: {topic: t, key: '${{ $.data.customerId }}', into: $.data.v}");
    assert_eq!(outcome(&by_sql, r#"{"customer_id":"known"}"#), (vec![], 1));
}

#[test]
fn the_status_of_a_call_decides_between_value_missing_and_dead_letter() {
    let plan = plan("call: {url: 'http://h/${$.data}', into: $.data}");
    assert_eq!(outcome(&plan, "200"), (vec![FETCHED.to_owned()], 0));
    assert_eq!(outcome(&plan, "404"), (vec!["404".to_owned()], 0));
    assert_eq!(outcome(&plan, "400"), (vec![], 1));
    assert_eq!(outcome(&plan, ".."), (vec![], 1));
}

#[test]
fn values_stay_text_in_the_url_the_headers_and_the_body() {
    let steps = "call: {url: 'https://h/a/${$.data.v}?q=${$.data.v}', headers: {X-Id: $.data.h}, \
                 body: {v: $.data.v}, connection: c, timeout: 2s, into: $.data.r}";
    let mut stage = plan(steps).stage(0).unwrap();
    let mock = Mock::default();
    send(&mut stage, &mock, r#"{"v":"/?&\"中","h":7}"#);
    send(&mut stage, &mock, r#"{"v":"a","h":"two\r\nlines"}"#);
    let expected = Request {
        method: "POST".into(),
        url: "https://h/a/%2F%3F%26%22%E4%B8%AD?q=%2F%3F%26%22%E4%B8%AD".into(),
        headers: vec![
            ("x-id".into(), "7".into()),
            ("content-type".into(), "application/json".into()),
        ],
        body: Some(r#"{"v":"/?&\"中"}"#.into()),
        connection: Some("c".into()),
        timeout_ms: 2000,
    };
    assert_eq!(mock.requests.take(), [expected]);
}

#[test]
fn the_body_of_a_call_is_encoded_for_its_content_type() {
    let form = "headers: {Content-Type: application/x-www-form-urlencoded}";
    for (fields, body, expected) in [
        (form, "'a=5&n=${$.data.v}'", "a=5&n=%22%26a%3D6"),
        (form, "{n: $.data.v}", r#"{"n":"\"\u0026a=6"}"#),
        (form, "'${$.data.v}'", "\"&a=6"),
        (&*format!("{form}, connection: xml"), "'<n>${$.data.v}</n>'", "<n>&quot;&amp;a=6</n>"),
        ("method: PUT", r#"'{"n": "${$.data.v}"}'"#, r#"{"n": "\"&a=6"}"#),
        ("method: PUT", "'n=${$.data.v}'", "n=\"&a=6"),
    ] {
        let steps = format!("call: {{url: 'https://h/', {fields}, body: {body}, into: $.data.r}}");
        let mut stage = plan(&steps).stage(0).unwrap();
        let mock = Mock::default();
        send(&mut stage, &mock, r#"{"v":"\"&a=6"}"#);
        assert_eq!(mock.requests.take()[0].body.clone().unwrap(), expected, "{steps}");
    }
}

#[test]
fn a_response_is_cached_until_it_expires_or_the_cache_is_full() {
    let plan = plan("call: {url: 'http://h/${$.data}', cache: 1m, into: $.data}");
    let mut stage = plan.stage(0).unwrap();
    let mock = Mock::default();
    let mut requests = |now_ms, data: &str| {
        mock.now_ms.set(now_ms);
        send(&mut stage, &mock, data);
        mock.requests.take().len()
    };
    let counts = [
        (0, "a"),
        (1, "404"),
        (2, "404"),
        (59_999, "a"),
        (60_000, "a"),
        (60_000, "400"),
        (60_000, "400"),
    ];
    assert_eq!(counts.map(|(now_ms, data)| requests(now_ms, data)), [1, 1, 0, 0, 1, 1, 1]);
    for number in 0..12_000 {
        assert_eq!(requests(60_000, &format!("k{number}")), 1);
    }
    assert_eq!([requests(60_000, "k11999"), requests(60_000, "k0")], [0, 1]);
}

#[test]
fn a_misspelled_field_in_a_key_or_a_url_makes_a_dead_letter() {
    for (key, option, data, dead) in [
        ("$.data.customerId", "", r#"{"customer_id":"known"}"#, 1),
        ("$.data.customerId", "", r#"{"customer":"known"}"#, 1),
        ("$.data.order.custmer", "", r#"{"order":{"customer":"known"}}"#, 1),
        ("{id: $.data.cutsomer}", "", r#"{"customer":"known"}"#, 1),
        ("$.data.customerId", "onMissing: keep", r#"{"customer":"guest"}"#, 0),
        ("$.data.customerId", "", r#"{"customerId":null,"customer":"guest"}"#, 0),
        ("{id: $.data.buyer}", "", r#"{"n":1}"#, 1),
        ("{id: $.data.buyer}", "onMissing: keep", r#"{"n":1}"#, 0),
        ("$.data.address2", "", r#"{"address":"a","address1":"b"}"#, 0),
        ("$.data.after.id", "", r#"{"after":null}"#, 0),
    ] {
        let plan = plan(&format!("lookup: {{topic: t, key: {key}, into: $.data.v, {option}}}"));
        assert_eq!(outcome(&plan, data).1, dead, "{key} {data}");
    }

    for steps in [
        "call: {url: 'http://h/${{ $.data.userId }}', into: $.data.v}",
        "join: {left: {when: {expr: $.data.n = 1}, key: $.data.userId}, right: {key: $.id}, into: $.data.v}",
    ] {
        assert_eq!(outcome(&plan(steps), r#"{"n":1,"user_id":7}"#).1, 1, "{steps}");
        assert_eq!(
            outcome(&plan(steps), r#"{"n":1}"#),
            (vec![r#"{"n":1}"#.to_owned()], 0),
            "{steps}"
        );
    }
}

#[test]
fn a_lookup_key_that_no_sampled_message_has_is_reported() {
    let plan = plan("lookup: {topic: t, key: $.data.buyer, into: $.data.v}");
    let mut absent = flow::AbsentKey::new(&plan);
    assert_eq!(absent.warning(), None);

    absent.add(&event(r#"{"customer":7}"#));
    assert!(absent.warning().unwrap().starts_with("step 1 looks up `$.data.buyer`"));

    absent.add(&event(r#"{"buyer":7}"#));
    assert_eq!(absent.warning(), None);
}
