//! The language of a search, and its direction.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::{all_pages, column, run, send, start};

const ORDERS: &str = "/v1/topics/orders/messages";

fn search(q: &str) -> String {
    format!(
        "{ORDERS}?order=oldest&q={}",
        String::from_iter(q.bytes().map(|it| format!("%{it:02X}")))
    )
}

#[test]
fn a_search_finds_the_text_that_is_shown_and_refuses_unknown_syntax() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create orders --queues 1", "");
    let bodies: [(&str, &[u8]); 5] = [
        ("utf8", r#"{"state":"已支付","total":5}"#.as_bytes()),
        ("gbk", b"{\"state\":\"\xd2\xd1\xd6\xa7\xb8\xb6\",\"total\":20}"),
        ("escaped", br#"{"state":"\u5df2\u652f\u4ed8","path":"a\/b"}"#),
        ("lines", b"404 not\n   found at 12:30:00 http://shop/a?b=c"),
        ("words", b"this OR that, offset:20 -17 <b> /api/orders/ YQ== Error: x"),
    ];
    let message = |(tag, body)| json!({"tag": tag, "bodyBase64": BASE64_STANDARD.encode(body)});
    send(&api, "orders", bodies.map(message));
    let position = api.get(ORDERS).ok()["items"][0]["position"].as_str().unwrap().to_owned();
    for (q, expected) in [
        ("已支付", "utf8 gbk escaped"),
        ("$.state = 已支付 $.total > 10", "gbk"),
        ("a/b", "escaped"),
        (r#""\"total\": 5""#, "utf8"),
        (r#""not found" not found 12:30:00 http://shop/a?b=c"#, "lines"),
        (r#""OR" "offset:20" "-17" <b> /api/orders/ YQ== Error: x"#, "words"),
        (position.as_str(), "words"),
        ("-tag:gbk||lines -tag:words", "utf8 escaped"),
        ("-已支付", "lines words"),
        (r#"-"not found" -$.total"#, "escaped words"),
        ("已支付 -$.total > 10", "utf8 escaped"),
    ] {
        assert_eq!(column(&api.get(&search(q)).ok()["items"], "tag"), expected, "{q}");
    }
    let page = api.get(&format!("{}&fields=$.state", search("tag:gbk"))).ok();
    assert_eq!(page["items"][0]["fields"]["$.state"], "\"已支付\"");
    let wrong = r#"a OR b ; a or b ; a || b ; a||b ; a AND b ; a and b ; NOT a ; not tag:a ; !a ; +a ; (a b) ; offset:20 ;
        offset: 20 ; queue:1 ; Tag:a ; tag：a ; state:paid ; -state:paid ; total>10 ; total > 10 ; total >=10 ; a!=b ;
        a!="b" ; $total=1 ; region = north ; ord* ; *der ; a.*b ; /[ab]/ ; 'a b' ; “a” ; "a b ; tag:a* ; tag:a,b ;
        tag:a|b ; tag:!a ; key:a||b ; $.a in [1] ; $.a like b ; $.a =~ b ; $.a = b* ; - ; --a ; -17"#;
    for q in wrong.split(';') {
        let error = api.get(&search(q));
        assert!(error.status == 400 && error.text().contains("does not understand"), "{q}");
    }
}

#[test]
fn a_search_from_the_oldest_message_or_an_offset_pages_through_each_match_once() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create orders", "");
    let order = |n: usize| {
        let tag = if n.is_multiple_of(100) { "rare" } else { "usual" };
        json!({"body": n.to_string(), "tag": tag, "keys": ["all"], "broker": "broker-a", "queue": n / 250 % 3})
    };
    send(&api, "orders", (0..1500).map(order));
    let found =
        |query: &str| column(&all_pages(&api, &format!("{ORDERS}?order=oldest&{query}")), "body");
    let numbers = |step| Vec::from_iter((0..1500).step_by(step).map(|n| n.to_string())).join(" ");
    assert_eq!(found("limit=333"), numbers(1));
    assert_eq!(found("limit=2&q=key:all -tag:usual"), numbers(100));

    let first = api.get(&format!("{ORDERS}?order=oldest&limit=2")).ok();
    let queue = &first["items"][0]["queue"];
    let reached = first["reachedMs"].as_i64();
    assert_eq!((&first["scanned"], &first["total"]), (&json!(2), &json!(1500)));
    assert!(reached >= first["items"][1]["storedMs"].as_i64(), "{first}");
    assert_eq!(found(&format!("limit=2&queue={queue}&offset=497")), "997 998 999");
    assert_eq!(found(&format!("queue={queue}&offset=500")), "");
    assert_eq!(api.get(&format!("{ORDERS}?order=oldest&toMs=1")).ok()["next"], Value::Null);
    api.get(&format!("{ORDERS}?order=up")).error(400, "invalidParameter");
}
