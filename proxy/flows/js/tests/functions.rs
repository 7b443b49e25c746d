//! Runs scripts as a flow does.

use std::sync::mpsc;
use std::time::Duration;

use events::event::Event;
use flow_js::{Error, ErrorKind, Function, Key, Kind, Limits, Probe, Script, TimerChange};

fn event(data: impl AsRef<[u8]>) -> Event {
    Event { data: Some(data.as_ref().to_vec().into()), ..Event::new("1", "shop", "order") }
}

fn function(source: &str, kind: Kind) -> Function {
    let script = Script::compile(source, kind, Limits::default());
    Function::new(&script.unwrap_or_else(|error| panic!("{source}: {error:?}")))
}

fn map(arrow: &str, input: &Event) -> Result<Vec<Event>, Error> {
    function(&format!("export default {arrow}"), Kind::Map).call(input)
}

fn text(event: &Event) -> &str {
    std::str::from_utf8(event.data.as_ref().expect("the event has data")).expect("the data is text")
}

/// Evaluates an expression in which `data` is the given JSON.
fn evaluate(expression: &str, data: &str) -> String {
    let result = map(&format!("({{data}}) => ({{data: {expression}}})"), &event(data));
    text(&result.unwrap_or_else(|error| panic!("{expression}: {error:?}"))[0]).into()
}

#[test]
fn json_passes_a_function_unchanged() {
    for json in [
        r#"{"id":1790000000000000001,"amount":12345678901234567890.123,"none":null,"城市":"杭州 🚚"}"#,
        "[9007199254740991,9007199254740993,-9223372036854775808,18446744073709551615,100000000000000000000000]",
        "[0.1,-19.99,0.30000000000000004,0.10000000000000001,1e999,1e-999,123456789012345.6,0]",
        r#"{"__proto__":{"a":1},"toJSON":1,"rawJSON":"x","":[],"Ã©":{},"é":[[true,false]]}"#,
        r#"["a\"b\\c\n\t\u0000","\ud800 alone","a long text with a \"quote\" after eight bytes"]"#,
        r#""only a string""#,
        "null",
    ] {
        assert_eq!(evaluate("data", json), json);
        assert_eq!(evaluate("JSON.parse(JSON.stringify(data))", json), json);
    }
    assert_eq!(
        evaluate("data", r#" [ "\ud83d\ude9a\u00e9\/" , 1.50, 1E2 ] "#),
        r#"["🚚é/",1.5,100]"#
    );
}

#[test]
fn the_reader_agrees_with_serde_on_damaged_documents() {
    let document = r#"{"a":[1,-20.5e1,0.25,true,null],"b\n":{"c":"x\u00e9y"},"d":[]}"#;
    let mut function = function("export default ({data}) => ({data: [data]})", Kind::Map);
    for at in 0..document.len() {
        for replacement in ["", " ", "0", "-", ".", ",", ":", "\"", "\\", "]", "}", "\n"] {
            let damaged = format!("{}{replacement}{}", &document[..at], &document[at + 1..]);
            let normal = |text: &str| {
                // Integers and floats of the same value are the same number in JavaScript.
                serde_json::from_str(text)
                    .map(|value: serde_json::Value| value.to_string().replace(".0,", ","))
            };
            let expected = match normal(&damaged) {
                Ok(json) => format!("[{json}]"),
                Err(_) => serde_json::json!([damaged]).to_string(),
            };
            let result = function.call(&event(&damaged)).unwrap();
            assert_eq!(normal(text(&result[0])).unwrap(), expected, "{damaged}");
        }
    }
}

#[test]
fn expressions_and_helpers_give_the_documented_values() {
    let data = r#"{"id":1790000000000000001,"amount":12345678901234567890.123}"#;
    for (expression, expected) in [
        (
            "[data.id + 1n, `${data.id}`, data.missing, {a: undefined}]",
            r#"[1790000000000000002,"1790000000000000001",null,{}]"#,
        ),
        (
            "[data.amount > 100, `${data.amount}`, JSON.rawJSON('1.10')]",
            r#"[true,"12345678901234567890.123",1.10]"#,
        ),
        (
            "[new Date(0), new Uint8Array([1, 2, 3]), 2 ** 60]",
            r#"["1970-01-01T00:00:00.000Z","AQID",1152921504606847000]"#,
        ),
        (
            "[[1, [2, [3]]].flat(), [1, 2].flatMap(x => [x, x]), [3, 1].sort().concat([2])]",
            "[[1,2,[3]],[1,1,2,2],[1,3,2]]",
        ),
        ("'a-b'.split('-').join('+').replace(/b/, 'c')", "a+c"),
        ("String.raw`\\d${1}` + [1, 2].values().drop(1).next().value", "\\d12"),
        ("JSON.stringify({a: 1, b: 2}, ['b'])", r#"{"b":2}"#),
        ("hash('md5', 'abc')", "900150983cd24fb0d6963f7d28e17f72"),
        ("hash('sha256', new TextEncoder().encode('abc')).slice(0, 16)", "ba7816bf8f01cfea"),
        ("hash('sha1', data.amount) === hash('sha1', '12345678901234567890.123')", "true"),
        ("hmac('sha256', 'Jefe', 'what do ya want for nothing?').slice(0, 16)", "5bdcc146bf60754e"),
        ("new TextDecoder().decode(Uint8Array.fromBase64('5p2t5bee'))", "杭州"),
        (
            "[new TextEncoder().encode('杭').toHex(), btoa('a'), new TextEncoder().encode('')]",
            r#"["e69dad","YQ==",""]"#,
        ),
        (
            "formatTime('2026-03-29T01:30:00Z', '%F %H:%M %:z', 'Europe/Berlin')",
            "2026-03-29 03:30 +02:00",
        ),
        (
            "parseTime('31/01/2026 08:15', '%d/%m/%Y %H:%M', 'Asia/Shanghai')",
            r#""2026-01-31T00:15:00.000Z""#,
        ),
        (
            "[typeof Promise, typeof fetch, typeof std, console.log(1)]",
            r#"["undefined","undefined","undefined",null]"#,
        ),
    ] {
        assert_eq!(evaluate(expression, data), expected, "{expression}");
    }
}

#[test]
fn dates_are_in_utc_in_every_time_zone() {
    if std::env::var("TZ").as_deref() != Ok("CST-8") {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        let output = child.env("TZ", "CST-8").arg("dates_are_in_utc").output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
    for date in [
        "new Date(2026, 0, 31, 8, 15)",
        "new Date('2026-01-31T08:15:00')",
        "new Date('2026-01-31 08:15:00')",
        "new Date('2026-01-31T16:15:00.000+08:00')",
        "new Date('Jan 31 2026 08:15')",
        "new Date(Date.parse('Sat, 31 Jan 2026 08:15:00 GMT'))",
        "new Date(new Date('2026-01-31').setHours(8, 15))",
        "new Date(new Date('2026/01/31').setHours(8, 15))",
        "new Date(String(new Date(1769847300000)))",
    ] {
        let expression = format!(
            "[{date}, {date}.getHours(), {date}.getTimezoneOffset(), {date} instanceof Date]"
        );
        assert_eq!(
            evaluate(&expression, "0"),
            r#"["2026-01-31T08:15:00.000Z",8,0,true]"#,
            "{date}"
        );
    }
}

#[test]
fn a_result_inherits_what_it_does_not_set() {
    let mut input = event("{ \"a\": 1.10 }");
    input.subject = Some("s".into());
    input.others = vec![("orderId".into(), "7".into())];
    assert_eq!(map("() => null", &input).unwrap(), []);
    assert_eq!(map("() => [{}, null, {}]", &input).unwrap(), [input.clone(), input.clone()]);

    let arrow = "e => ({type: 'paid', subject: null, order: e.userProperties.orderId, n: 5, time: new Date(0)})";
    let mut expected = Event { kind: "paid".into(), subject: None, ..input.clone() };
    expected.time = Some("1970-01-01T00:00:00.000Z".into());
    expected.extensions = vec![("order".into(), "7".into()), ("n".into(), "5".into())];
    assert_eq!(map(arrow, &input).unwrap(), [expected]);

    let expected = Event { others: input.others.clone(), ..event(r#"{"a":2}"#) };
    assert_eq!(
        map("e => { delete e.subject; e.data.a = 2; return e }", &input).unwrap(),
        [expected]
    );
}

#[test]
fn the_content_type_follows_the_data() {
    let json = Some("application/json");
    let csv = Some("text/csv");
    let text = Some("text/plain; charset=utf-8");
    let check =
        |content_type: Option<&str>, data: &[u8], arrow: &str, expected: (Option<&str>, &[u8])| {
            let input = Event { datacontenttype: content_type.map(Into::into), ..event(data) };
            let output = map(arrow, &input).unwrap().remove(0);
            assert_eq!(
                (output.datacontenttype.as_deref(), &*output.data.unwrap()),
                expected,
                "{arrow}"
            );
        };
    check(None, b"\xff\x00", "e => e", (None, b"\xff\x00"));
    check(csv, b"1,2", "e => e", (csv, b"1,2"));
    check(csv, b"1,2", "e => ({data: e.data.split(',')})", (json, br#"["1","2"]"#));
    check(json, b"[1,2]", "e => ({data: e.data.join()})", (text, b"1,2"));
    check(
        json,
        b"[1,2]",
        "e => ({data: e.data.join(), datacontenttype: 'text/csv'})",
        (csv, b"1,2"),
    );
    check(json, b"[1,2]", "e => ({data: JSON.stringify(e.data)})", (json, b"[1,2]"));
    check(
        json,
        b"[1,2]",
        "e => ({data: new Uint8Array(e.data)})",
        (Some("application/octet-stream"), &[1, 2]),
    );
}

#[test]
fn an_invalid_result_is_explained() {
    for (arrow, expected) in [
        ("() => {}", "returned nothing"),
        ("() => 5", "returned a number"),
        ("() => ({orderId: 5})", "belong inside `data`"),
        ("() => ({items: []})", "`items` must be a string"),
        ("() => ({id: null})", "`id` cannot be removed"),
        ("() => ({data: {a: [1, 0 / 0]}})", "`data.a[1]` is NaN"),
        ("() => ({data: {a: new Map()}})", "`data.a` is a Map"),
        ("() => { const a = {}; a.a = a; return {data: a} }", "contains itself"),
        ("() => ({data: Array(9).fill('x'.repeat(1 << 20))})", "limit of 8388608 bytes"),
        ("() => ({data: new Array(1e9)})", "limit of 8388608 bytes"),
        ("() => new Array(10001)", "the limit is 10000"),
        ("() => (async () => ({}))()", "a promise"),
        ("() => { import('fs'); return null }", "synchronous"),
    ] {
        let error = map(arrow, &event("{}")).unwrap_err();
        assert!(error.message.contains(expected), "{arrow}: {error:?}");
    }
}

#[test]
fn a_wrong_script_is_refused_with_its_line() {
    for (source, kind, line, expected) in [
        (
            "const a = 1;\nexport default (e) => {\n  return e +* 2;\n}",
            Kind::Map,
            Some(3),
            "SyntaxError",
        ),
        (
            "\nconst a = missing();\nexport default e => e",
            Kind::Map,
            Some(2),
            "missing is not defined",
        ),
        ("\nwhile (true) {}", Kind::Map, None, "100 ms of CPU time"),
        ("import fs from 'fs'; export default e => e", Kind::Map, None, "cannot import"),
        ("await 1; export default e => e", Kind::Map, None, "synchronous"),
        ("export default async e => e", Kind::Map, None, "synchronous"),
        ("function f(e) {}", Kind::Map, None, "export default"),
        ("export default e => e", Kind::State, None, "onEvent"),
        (&"(".repeat(100_000), Kind::Map, None, "stack"),
        (&" ".repeat(300_000), Kind::Map, None, "262144 bytes"),
    ] {
        let error = Script::compile(source, kind, Limits::default()).unwrap_err();
        assert!(error.message.contains(expected), "{source:.80}: {error:?}");
        assert!(line.is_none() || error.line == line, "{source:.80}: {error:?}");
    }
}

#[test]
fn an_exception_names_its_line() {
    for (statement, expected) in [
        ("return e.data.a.b;", "TypeError"),
        ("throw new Error('no stock');", "Error: no stock"),
        ("formatTime(0, '%F', 'Mars');", "unknown time zone `Mars`"),
        ("JSON.parse('{');", "SyntaxError"),
        ("[1].flatMap(x => x.a.b);", "TypeError"),
    ] {
        let error =
            map(&format!("e => {{\n  const a = 1;\n  {statement}\n}}"), &event("{}")).unwrap_err();
        assert_eq!((error.kind, error.line), (ErrorKind::Thrown, Some(3)), "{error:?}");
        assert!(error.message.contains(expected), "{error:?}");
    }
}

#[test]
fn a_runaway_call_fails_and_the_next_call_works() {
    use ErrorKind::{Memory, Stack, Thrown, Time};
    let cases: &[(&str, &[ErrorKind])] = &[
        ("while (true) {}", &[Time]),
        ("while (true) { try { while (true) {} } catch {} }", &[Time]),
        ("(async () => { while (true) {} })()", &[Time]),
        ("/(a+)+$/.test('a'.repeat(50) + 'b')", &[Time]),
        ("const f = () => f() + 1; f()", &[Stack]),
        ("const a = []; a.push(a); a.flat(Infinity)", &[Stack]),
        ("JSON.parse('['.repeat(1e6))", &[Stack]),
        ("new Uint8Array(1e9)", &[Memory]),
        ("try { 'x'.repeat(1e9) } catch {}", &[Memory]),
        (
            "const a = []; while (true) { try { a.push({a: [a.length]}) } catch {} }",
            &[Memory, Time],
        ),
        ("let s = 'x'; while (true) { s += s; s.at(-1) }", &[Memory, Time, Thrown]),
        ("Array.from({length: 1e9})", &[Memory, Time]),
        ("new Array(1e9).join('')", &[Thrown]),
        ("new Array(1e9).sort()", &[Thrown]),
        ("new Array(4e9).values().drop(4e9).next()", &[Thrown]),
        ("String.raw({raw: {length: 1e15}})", &[Thrown]),
        ("JSON.stringify({}, new Array(4e9))", &[Thrown]),
        ("[].concat(new Array(1e9))", &[Thrown]),
        ("Array.prototype.reverse.call({length: 2 ** 50})", &[Thrown]),
        ("'a'.repeat(2e6).indexOf('a'.repeat(1e6) + 'b')", &[Thrown]),
        ("[new Array(4e9)].flat()", &[Time]),
        ("JSON.stringify(new Array(4e9))", &[Time, Memory]),
        ("const a = new Array(1e6); while (true) a.join('')", &[Time]),
        ("const a = new Uint8Array(1e7); while (true) a.reverse()", &[Time]),
        ("const s = 'a'.repeat(1e7); while (true) s.includes('b')", &[Time]),
        ("const s = 'a'.repeat(1e6); while (true) s.toUpperCase()", &[Time]),
        ("const s = 'a'.repeat(1e6); while (true) hash('sha256', s)", &[Time]),
        ("return {get data() { while (true) {} }}", &[Time]),
    ];
    for (body, kinds) in cases {
        let mut function = function(
            &format!("export default e => {{ if (e.data) {{ {body} }} return e }}"),
            Kind::Map,
        );
        let error = function.call(&event("true")).expect_err(body);
        assert!(kinds.contains(&error.kind), "{body}: {error:?}");
        assert_eq!(function.call(&event("false")), Ok(vec![event("false")]), "{body}");
    }
}

#[test]
fn running_out_of_memory_at_any_point_is_an_error() {
    let source = "export default e => ({data: e.data.map(x => ({...x, b: `${x.a}`.split('')}))})";
    let input = event(format!("[{}{{}}]", r#"{"a":12345678901234567890.5},"#.repeat(300)));
    let mut outcomes = Vec::new();
    for memory_bytes in (0..1 << 20).step_by(6000) {
        let limits = Limits { memory_bytes, time: Duration::from_secs(60), ..Limits::default() };
        let script = Script::compile(source, Kind::Map, limits);
        let result = script.and_then(|script| Function::new(&script).call(&input));
        outcomes.push(result.map(|events| events.len()).map_err(|error| error.kind));
    }
    outcomes.dedup();
    assert_eq!(outcomes, [Err(ErrorKind::Memory), Ok(1)]);
}

#[test]
fn memory_that_earlier_calls_kept_does_not_fail_an_event() {
    let source =
        "const kept = []; export default e => { kept.push(new Uint8Array(1e7)); return e }";
    let mut function = function(source, Kind::Map);
    for _ in 0..10 {
        assert_eq!(function.call(&event("1")), Ok(vec![event("1")]));
    }
}

#[test]
fn a_stateful_function_returns_its_state_and_timers() {
    let source = r#"
        export function onEvent(event, key) {
          if (event.type === "order") { key.state = event.data; key.setTimer("due", "30m"); }
          else if (event.type === "wait") { key.clearTimer("due"); key.setTimer("a", 5); key.setTimer("b", new Date(7)); }
          else if (event.type === "wrong") key.setTimer("due", "soon");
          else key.clear();
        }
        export function onTimer(name, key) { return {type: name, data: [key.name, key.time, key.state]}; }"#;
    let mut function = function(source, Kind::State);
    let order = r#"{"id":1790000000000000001}"#;
    let of_kind = |kind: &str| Event { kind: kind.into(), ..event(order) };
    let set = |name: &str, at_ms| TimerChange::Set { name: name.into(), at_ms };

    let first =
        function.on_event(&event(order), Key { name: "k", state: None, time_ms: 1000 }).unwrap();
    assert_eq!((first.events, first.timers), (vec![], vec![set("due", 1_801_000)]));
    let key = Key { name: "k", state: first.state.as_deref(), time_ms: 2000 };

    let fired = function.on_timer("due", &Event::new("t", "flow", "timer"), key).unwrap();
    assert_eq!(
        (&*fired.events[0].kind, text(&fired.events[0])),
        ("due", &*format!(r#"["k",2000,{order}]"#))
    );
    assert_eq!(fired.state.as_deref(), Some(order.as_bytes()));

    let waited = function.on_event(&of_kind("wait"), key).unwrap();
    assert_eq!(
        waited.timers,
        [TimerChange::Clear { name: "due".into() }, set("a", 2005), set("b", 7)]
    );
    assert_eq!(function.on_event(&of_kind("wrong"), key).unwrap_err().line, Some(5));
    let paid = function.on_event(&of_kind("paid"), key).unwrap();
    assert_eq!((paid.state, paid.timers), (None, vec![TimerChange::ClearAll]));
}

#[test]
fn a_probe_shows_the_running_call_to_another_thread() {
    let (probes, probe) = mpsc::channel();
    let (stop, stopped) = mpsc::channel::<()>();
    let thread = std::thread::spawn(move || {
        let mut function = function("export default () => { while (true) {} }", Kind::Map);
        probes.send(Probe::of_this_thread()).unwrap();
        while stopped.try_recv().is_err() {
            function.call(&event("1")).unwrap_err();
        }
    });
    let probe = probe.recv().unwrap();
    let mut calls = std::iter::repeat_with(|| probe.running_call())
        .inspect(|_| std::thread::yield_now())
        .flatten();
    let first = calls.next();
    assert!(calls.find(|&call| Some(call) != first) > first);
    stop.send(()).unwrap();
    thread.join().unwrap();
    assert_eq!((probe.running_call(), Probe::of_this_thread().running_call()), (None, None));
}
