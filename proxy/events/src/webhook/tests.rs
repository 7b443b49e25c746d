//! The signatures of GitHub, Slack, Standard Webhooks and DingTalk's handshake, and Feishu's `hello world`, are the
//! providers' published examples. The Stripe signature, the Shopify signature and the long Feishu ciphertext come from
//! the tests of stripe-dotnet, go-shopify and Lark's oapi-sdk-go. The Standard Webhooks challenge response comes from its
//! Python library. The other values were computed with Python's `hmac` and PyCryptodome.

use serde_json::{Value, json};

use super::*;
use crate::pattern::Dialect;
use crate::transform::Transform;

const NOW: i64 = 1_700_000_000;
const BODY: &str = r#"{"id":"evt_1","type":"invoice.paid"}"#;
const FORM: (&str, &str) = ("content-type", "application/x-www-form-urlencoded");
const STANDARD_SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
const DINGTALK_KEY: &str = "4g5j64qlyl3zvetqxz5jiocdr586fn2zvjpa8zls3ij";
const STRIPE_BODY: &str = r#"{
  "id": "evt_123",
  "object": "event",
  "account": "acct_123",
  "api_version": "2017-05-25",
  "created": 1533204620,
  "data": {
    "object": {
      "id": "cus_123",
      "object": "customer",
      "created": 123456789,
      "email": "test@stripe.com",
      "livemode": false,
      "metadata": {}
    }
  },
  "livemode": false,
  "pending_webhooks": 1,
  "request": {
    "id": "req_123",
    "idempotency_key": "idempotency-key-123"
  },
  "type": "customer.created"
}
"#;

fn pairs(all: &[(&str, &str)]) -> Vec<(String, String)> {
    all.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn request(headers: &[(&str, &str)], body: &str) -> Request {
    let headers = pairs(headers);
    let body = body.to_owned().into();
    Request {
        method: "POST".to_owned(),
        path: String::new(),
        query: Vec::new(),
        headers,
        body,
        original: None,
        peer: [127, 0, 0, 1].into(),
    }
}

fn parsed(mut fields: Value) -> Source {
    fields["name"] = "s".into();
    serde_json::from_value(fields).unwrap()
}

fn source(verify: Value) -> Source {
    let source = parsed(json!({ "verify": verify }));
    source.check().unwrap();
    source
}

fn at(seconds: i64, source: &Source, request: &Request) -> Result<Receipt, Rejection> {
    let context = Context { now_ms: seconds * 1000, unique_id: "unique", random: [0; 16] };
    receive(source, request.clone(), &context)
}

fn event(source: &Source, request: &Request) -> Event {
    at(NOW, source, request).unwrap().event.unwrap()
}

fn data(event: &Event) -> Value {
    serde_json::from_slice(event.data.as_ref().unwrap()).unwrap()
}

fn unverified(request: &Request) -> Event {
    request.to_event("1".to_owned(), "/s".to_owned(), "webhook".to_owned())
}

/// A correctly signed request. `expected` is the event's type and id.
struct Example {
    verify: Value,
    request: Request,
    /// The signed time, and the default tolerance.
    window: Option<(i64, i64)>,
    expected: [&'static str; 2],
}

#[rustfmt::skip]
fn examples() -> Vec<Example> {
    let example = |kind: &str, secret: &str, request, window, expected| {
        Example { verify: json!({"type": kind, "secret": secret}), request, window, expected }
    };
    let github = request(&[("x-github-event", "push"), ("x-github-delivery", "d1"),
        ("x-hub-signature-256", "sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17")], "Hello, World!");
    let slack = request(&[FORM, ("x-slack-request-timestamp", "1531420618"),
        ("x-slack-signature", "v0=a2114d57b48eac39b9ad189dd8316235a7b4a8d21a10bd27519666489c69b503")],
        "token=xyzz0WbapA4vBCDEFasx0q6G&team_id=T1DC2JH3J&team_domain=testteamnow&channel_id=G8PSS9T3V&channel_name=foobar\
         &user_id=U2CERLKJA&user_name=roadrunner&command=%2Fwebhook-collect&text=&response_url=https%3A%2F%2Fhooks.slack.com\
         %2Fcommands%2FT1DC2JH3J%2F397700885554%2F96rGlfmibIGlgcZRskXaIFfN\
         &trigger_id=398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c");
    let standard = |[id, timestamp, signature]: [&str; 3]| request(&[(id, "msg_p5jXN8AQM9LWM0D4loKWxJek"), (timestamp, "1614265330"),
        (signature, "v1,AAAA v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=")], r#"{"test": 2432232314}"#);
    let own = ["webhook-id", "webhook-timestamp", "webhook-signature"];
    let svix = ["svix-id", "svix-timestamp", "svix-signature"];
    let standard_window = Some((1_614_265_330, 300));
    let standard_event = ["webhook", "msg_p5jXN8AQM9LWM0D4loKWxJek"];
    let stripe = request(&[("stripe-signature", "t=1533204620,v1=00,v1=2220f87ef101a04665f11cdf770523143f875572008577fa0f20882ddb9cc3c7,v0=00")], STRIPE_BODY);
    let shopify = request(&[("x-shopify-topic", "orders/create"), ("x-shopify-webhook-id", "w1"),
        ("x-shopify-hmac-sha256", "hMTq0K2x7oyOjoBwGYeTj5oxfnaVYXzbanUG9aajpKI=")], "\"my secret message\"");
    let generic = request(&[("x-time", "1700000000"), ("x-nonce", "n"), ("idempotency-key", "k1"),
        ("x-sig", "s=00, s=e9d2e9b3481e678476126891edb3cd67130b95fd4824be3e645f51b17ca4a02cf17c39bc1ed3387e41f7b3376e94033ab50dede3c070600e8006ffab368e953c")], BODY);
    let generic_verify = json!({"type": "hmac", "secret": "hush", "header": "X-Sig", "prefix": "s=", "algorithm": "sha512",
        "timestampHeader": "X-Time", "signed": "v2:${timestamp}:${body}:${header.x-nonce}"});
    vec![
        example("github", "It's a Secret to Everybody", github, None, ["github.push", "d1"]),
        example("slack", "8f742231b10e8888abcd99yyyzzz85a5", slack, Some((1_531_420_618, 300)),
            ["slack.command", "398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c"]),
        example("standard", STANDARD_SECRET, standard(own), standard_window, standard_event),
        example("standard", &STANDARD_SECRET[6..], standard(svix), standard_window, standard_event),
        example("gitlab", STANDARD_SECRET, standard(own), standard_window, standard_event),
        example("stripe", "webhook_secret", stripe, Some((1_533_204_620, 300)), ["stripe.customer.created", "evt_123"]),
        example("shopify", "hush", shopify, None, ["shopify.orders/create", "w1"]),
        Example { verify: generic_verify, request: generic, window: Some((NOW, 300)), expected: ["webhook", "k1"] },
        Example { verify: feishu_verify(), request: feishu_event(), window: Some((NOW, 3600)),
            expected: ["feishu.im.message.receive_v1", "e1"] },
        Example { verify: dingtalk_verify(), request: dingtalk_event(), window: Some((NOW, 3600)),
            expected: ["dingtalk.user_add_org", "d1"] },
    ]
}

fn encrypted(headers: &[(&str, &str)], text: &str) -> Request {
    request(headers, &json!({ "encrypt": text }).to_string())
}

fn feishu_verify() -> Value {
    json!({"type": "feishu", "secret": "v-token", "encryptionKey": "test key"})
}

fn feishu_event() -> Request {
    let headers = [
        ("x-lark-request-timestamp", "1700000000"),
        ("x-lark-request-nonce", "n"),
        ("x-lark-signature", "8d592d8a6f1802efaf05ad431ce7b3effa0209cea0ac55e61ec2cca55016261c"),
    ];
    encrypted(
        &headers,
        "AAECAwQFBgcICQoLDA0ODzksK1XHDGhxTlKJKwLymcMyd1nZHD+oH9xjSv/KOaKK2Rap5iZMijEQNpESesi4LrCiM4i+JjJkB1jZkjY6RzXSVIlHsOapEENgYaX4DuK/Oicu2cjXjGI+ndx3jfzbLhVythaMaNnKrLVcKKnWY6o=",
    )
}

fn dingtalk_verify() -> Value {
    json!({"type": "dingtalk", "secret": "123456", "encryptionKey": DINGTALK_KEY})
}

fn dingtalk_event() -> Request {
    let query = pairs(&[
        ("msg_signature", "c88c4de7906d4b65306ca4725f329a954cc05bb1"),
        ("timestamp", "1700000000000"),
        ("nonce", "n"),
    ]);
    Request {
        query,
        ..encrypted(
            &[],
            "ebzVCoJwfOzKrZQxzgYwpEz8WqJAXnzLH6a3A3fmjZBuHlvcOM5qgk5NhePMd7KHS40U2zRKYLCUSLCYiE9Hx7I8w3SrMupr7bAtm3HvQfmsnMG8F4da2/fVTFkMshO9",
        )
    }
}

#[test]
fn a_signature_holds_only_for_its_body_its_secret_and_its_time() {
    for Example { verify, request, window, expected } in examples() {
        let mut source = source(verify.clone());
        let now = window.map_or(NOW, |(time, _)| time);
        let event = at(now, &source, &request).unwrap().event.unwrap();
        assert_eq!([&event.kind, &event.id], expected);
        event.check().unwrap();

        let mut body = request.body.to_vec();
        let middle = body.len() / 2;
        body[middle] ^= 1;
        let changed = Request { body: body.into(), ..request.clone() };
        assert_eq!(at(now, &source, &changed).err(), Some(Rejection::Mismatch), "{verify}");
        let unsigned = Request { headers: Vec::new(), query: Vec::new(), ..request.clone() };
        assert_eq!(at(now, &source, &unsigned).unwrap_err().status(), 401, "{verify}");

        if let Some((_, tolerance)) = window {
            for direction in [-1, 1] {
                assert!(at(now + direction * tolerance, &source, &request).is_ok(), "{verify}");
                let late = at(now + direction * (tolerance + 1), &source, &request);
                assert!(matches!(late, Err(Rejection::Expired { .. })), "{verify}");
            }
        }

        let encryption_key = source.verify.encryption_key.as_ref().map(|_| "b".repeat(43));
        let rotation = Rotation { secret: Some("another".to_owned()), encryption_key };
        source.verify.rotate(&rotation);
        source.verify.rotate(&rotation);
        assert!(at(now, &source, &request).is_ok(), "the previous secret of {verify}");
        (source.verify.previous_secret, source.verify.previous_encryption_key) = (None, None);
        assert_eq!(at(now, &source, &request).err(), Some(Rejection::Mismatch), "{verify}");
    }
}

#[test]
fn feishu_events_are_decrypted_and_stored_without_the_token() {
    let published =
        feishu::decrypt_event("test key", "P37w+VZImNgPEO1RBhJ6RtKl7n6zymIbEG1pReEzghk=");
    assert_eq!(published.unwrap(), b"hello world");
    let with_key = source(feishu_verify());
    let stored = data(&event(&with_key, &feishu_event()));
    assert_eq!(stored["Body"]["header"]["token"], "********");
    let original = signature::base64(stored["BodyBase64"].as_str().unwrap());
    assert_eq!(original.unwrap(), feishu_event().body);

    let handshake = encrypted(
        &[],
        "AAECAwQFBgcICQoLDA0ODxT/dH7HGaZSqzJLo9upOhtABhRIBG3Du39p2AGz+DLhcW1TsPak9IYLKx1Y4ZiSA4YUcHeRPa1YUaFHNTj/reU=",
    );
    let Receipt { event: none, answer } = at(NOW, &with_key, &handshake).unwrap();
    assert_eq!((none, answer.body.as_str()), (None, r#"{"challenge":"c-1"}"#));

    let plain = source(json!({"type": "feishu", "secret": "v-token"}));
    assert_eq!(at(NOW, &plain, &handshake).err(), Some(Rejection::Encrypted));
    let old = request(&[], r#"{"uuid":"u1","token":"v-token","event":{"type":"approval"}}"#);
    let stored = event(&plain, &old);
    assert_eq!([&stored.kind, &stored.id], ["feishu.approval", "u1"]);
    assert_eq!(data(&stored)["Body"]["token"], "********");
    assert!(at(NOW, &with_key, &old).is_err(), "a source with a key requires a signature");
    let key_only = source(json!({"type": "feishu", "encryptionKey": "test key"}));
    for body in [r#"{"type":"url_verification","challenge":"c"}"#, r#"{"token":"no"}"#, "{}", ""] {
        for source in [&plain, &with_key, &key_only] {
            assert!(at(NOW, source, &request(&[], body)).is_err(), "{body}");
        }
    }
}

#[test]
fn the_handshake_of_feishus_sdk_is_answered() {
    let published = "bZ3L7yh6m3Fkuffl4g+3uGjIHnhOm5fVZbKVuyT8t7tcd5ABMYm8l28/X900ZL3knZ7n+sCREu/H2WnIzft0amC7+xWqNH8o25IU63N4BnZWfH\
        h+4hyG76QPd19vkw2bPJCx9aqxK8Nz+xqFNbk0RdgyWhmgd30jSxHtcQXAllkI7FMpGpOCteJad3bLXPDBQIV/xkCtKICCS7Z63gakpxZCLaRZ\
        3qCXP1fapHh+LBIupxenrU6ysc7I3nHmjmKie41IiWwS5puG4zQHhVbq6KWLcgWm/3NBZOPQy53ucMu75SXA55I7jarVLZXWUcqBGrcgE3vouW\
        btwgZuzmoTQl0GSh5VYSVvpW992BuGxUWj0XjPYdICJm6Cr7xouNXwMcdb7N8caVdkdSZeEnswG19qSyDoQhklwzNGW0yiaayulBqJNjfge/G5\
        V3401c2XaIuAeEIo+QQ4RSNpRGfnHkbu/j55FGQAGWjpuBNaIwZbaUoVP3NkGP+vM5rpEDe3sL2GN+Xsd+g9yBs7FqdMV8mXTGgLjCqjrPrke5\
        /km76Q3Pe6KPs2YexMRG4MkSx3xUTzZnNn7zIzShPcjeSwBd2pxk6ht5N+fzueZdxl6Oo=";
    let source = source(json!({"type": "feishu", "secret": "v", "encryptionKey": "1212121212"}));
    let Receipt { event, answer } = at(NOW, &source, &encrypted(&[], published)).unwrap();
    assert_eq!((event, answer.body.as_str()), (None, r#"{"challenge":"1212"}"#));
}

#[test]
fn dingtalk_gets_encrypted_and_signed_answers() {
    let query = [
        ("signature", "5a65ceeef9aab2d149439f82dc191dd6c5cbe2c0"),
        ("timestamp", "1445827045067"),
        ("nonce", "nEXhMP4r"),
    ];
    let published = "1a3NBxmCFwkCJvfoQ7WhJHB+iX3qHPsc9JbaDznE1i03peOk1LaOQoRz3+nlyGNhwmwJ3vDMG+OzrHMeiZI7gTRWVdUBmfxj\
        Z8Ej23JVYa9VrYeJ5as7XM/ZpulX8NEQis44w53h1qAgnC3PRzM7Zc/D6Ibr0rgUathB6zRHP8PYrfgnNOS9PhSBdHlegK+AGGanfwjXuQ9+0pZcy0w9lQ==";
    let handshake = Request { query: pairs(&query), ..encrypted(&[], published) };
    for (now, request, is_event, expected) in [
        (
            1_445_827_045,
            handshake,
            false,
            "ebzVCoJwfOzKrZQxzgYwpCaa8/mOG3OVk/ZsPrQgesof505vLVtU8pciSiPOtIdqo2OmnWdIk2z8YrH02XaoYQ==",
        ),
        (
            NOW,
            dingtalk_event(),
            true,
            "ebzVCoJwfOzKrZQxzgYwpKTGB3ikiKFdJFAyD9CY65Jl9x7VZjYsP0wRJQ63L2INiPzTXYcIbWNfED2ycEGX3g==",
        ),
    ] {
        let receipt = at(now, &source(dingtalk_verify()), &request).unwrap();
        let answer: Value = serde_json::from_str(&receipt.answer.body).unwrap();
        let field = |name: &str| answer[name].as_str().unwrap();
        assert_eq!((receipt.event.is_some(), field("encrypt")), (is_event, expected));
        let mut parts = ["123456", field("timeStamp"), field("nonce"), expected];
        parts.sort_unstable();
        let hash =
            signature::hash(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, &parts.map(str::as_bytes));
        assert_eq!(field("msg_signature"), const_hex::encode(hash));
    }
}

#[test]
fn the_credentials_of_a_sender_are_not_stored() {
    let robot =
        [("timestamp", "1700000000000"), ("sign", "3hTZZL5er1Eydgv4cteNysuUXo7Ufcx1jK7Fxfmeq5k=")];
    let token = |more: Value| {
        let mut verify = json!({"type": "token", "secret": "open sesame"});
        verify.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        verify
    };
    let copied = ("x-original-uri", "/hook?key=open%20sesame");
    for (verify, headers, query) in [
        (
            json!({"type": "gitlab", "secret": "open sesame"}),
            &[("x-gitlab-token", "open sesame")][..],
            &[][..],
        ),
        (json!({"type": "dingtalk", "secret": "app-secret"}), &robot, &[]),
        (token(json!({})), &[("authorization", "bearer open sesame")], &[]),
        (token(json!({})), &[], &[("token", "open sesame")]),
        (token(json!({"header": "X-Door"})), &[("x-door", "open sesame")], &[]),
        (token(json!({"query": "key"})), &[copied], &[("key", "open sesame")]),
    ] {
        let request = Request { query: pairs(query), ..request(headers, "{}") };
        let stored = data(&event(&source(verify.clone()), &request)).to_string();
        assert!(!stored.contains("sesame") && !stored.contains("sign"), "{stored}");
        let mut other = source(verify);
        other.verify.secret = Some("open".to_owned());
        assert_eq!(at(NOW, &other, &request).err(), Some(Rejection::Mismatch));
    }
    let secret = [
        "x-gitlab-token",
        "x-api-key",
        "proxy-authorization",
        "cookie",
        "x-hook-secret",
        "x-functions-key",
        "ocp-apim-subscription-key",
        "aeg-sas-key",
        "cf-access-jwt-assertion",
        "x-amzn-oidc-accesstoken",
    ];
    let public = [
        "x-hub-signature-256",
        "idempotency-key",
        "i-twilio-idempotency-token",
        "x-author",
        "x-event-key",
    ];
    let headers: Vec<_> = secret.iter().chain(&public).map(|name| (*name, "v")).collect();
    let stored = data(&unverified(&request(&headers, "")));
    assert_eq!(stored["Headers"], Value::from_iter(public.map(|name| (name, "v"))));
}

#[test]
fn handshakes_are_answered_and_not_stored() {
    let body = r#"{"type":"url_verification","challenge":"c\"1"}"#;
    let tag =
        signature::hmac(ring::hmac::HMAC_SHA256, b"hush", &[b"v0:1700000000:", body.as_bytes()]);
    let signed = format!("v0={}", const_hex::encode(tag));
    let headers = [("x-slack-request-timestamp", "1700000000"), ("x-slack-signature", &signed)];
    let slack = source(json!({"type": "slack", "secret": "hush"}));
    let Receipt { event, answer } = at(NOW, &slack, &request(&headers, body)).unwrap();
    assert_eq!((event, answer.status, &*answer.body), (None, 200, r#"{"challenge":"c\"1"}"#));
    assert!(at(NOW, &slack, &request(&[], body)).is_err());
    assert!(at(NOW, &slack, &request(&[FORM], "ssl_check=1&token=t")).unwrap().event.is_none());

    let standard = source(json!({"type": "standard", "secret": STANDARD_SECRET}));
    let receipt = at(NOW, &standard, &request(&[("webhook-challenge", "c-1")], "")).unwrap();
    assert_eq!(receipt.event, None);
    assert_eq!(receipt.answer.header.unwrap().1, "v1,SxLFX+k8M5w9SAKFVT/7OA9IiT/vrk+LuahNWTWoJjI=");
}

#[test]
fn the_sender_is_the_last_address_that_is_not_a_trusted_proxy() {
    let source = parsed(json!({"verify": {"type": "address"}, "trustedProxies": ["10.0.0.0/8"],
        "addresses": ["192.0.2.0/24", "2001:db8::1"]}));
    for (peer, forwarded, expected) in [
        ("192.0.2.7", &[][..], true),
        ("::ffff:192.0.2.7", &["198.51.100.1"], true),
        ("198.51.100.1", &["192.0.2.7"], false),
        ("10.0.0.1", &[], false),
        ("10.0.0.1", &["junk, 192.0.2.7:4711, 10.0.0.2"], true),
        ("10.0.0.1", &["[2001:db8::1]"], true),
        ("10.0.0.1", &["192.0.2.7, 198.51.100.1"], false),
        ("10.0.0.1", &["192.0.2.7", "198.51.100.1"], false),
        ("10.0.0.1", &["192.0.2.7, unknown"], false),
    ] {
        let headers: Vec<_> = forwarded.iter().map(|line| ("x-forwarded-for", *line)).collect();
        let request = Request { peer: peer.parse().unwrap(), ..request(&headers, "") };
        let status =
            at(NOW, &source, &request).map_or_else(|it| it.status(), |it| it.answer.status);
        assert_eq!(status, if expected { 200 } else { 403 }, "{peer} {forwarded:?}");
    }
}

#[test]
fn the_type_and_the_id_come_from_the_request() {
    let mut source = source(json!({"type": "token", "secret": "t", "header": "x-door"}));
    let send = |source: &Source, headers: &[(&str, &str)], body: &str| {
        let event = event(source, &request(&[headers, &[("x-door", "t")]].concat(), body));
        event.check().unwrap();
        [event.kind, event.id]
    };
    assert_eq!(
        send(&source, &[("x-attempt", "1")], BODY),
        send(&source, &[("x-attempt", "2")], BODY)
    );
    assert_ne!(send(&source, &[], BODY), send(&source, &[], "{}"));
    source.event_type = Some("crm.${body.items.0.kind}".to_owned());
    source.event_id = Some("${body.n}".to_owned());
    let body = r#"{"n": 12345678901234567890123, "items": [{"kind": "lead"}]}"#;
    assert_eq!(send(&source, &[], body), ["crm.lead", "12345678901234567890123"]);
    assert_eq!(send(&source, &[FORM], &format!("payload={body}"))[0], "crm.lead");
    let [kind, id] = send(&source, &[], r#"{"n": "a b\n", "items": [{"kind": "\u0007"}]}"#);
    assert_eq!((&*kind, id.len()), ("webhook", 32));
    source.event_type = Some("${form.a}.${header.X-B}".to_owned());
    source.event_id = Some("${unique}".to_owned());
    assert_eq!(send(&source, &[FORM, ("x-b", "c")], "a=b"), ["b.c", "unique"]);
}

#[test]
fn the_fields_of_a_form_are_in_the_event() {
    let multipart = "--b\r\nContent-Disposition: form-data; name=\"city\"\r\n\r\nKöln\r\n--b\r\n\
        content-disposition: form-data; name=\"f\"; filename=\"a.txt\"\r\n\r\nfile\r\n--b--\r\n";
    for (content_type, body, expected) in [
        (
            FORM.1,
            "text=order+7%2B&t=1&t=2&e",
            json!({"text": "order 7+", "t": ["1", "2"], "e": ""}),
        ),
        (FORM.1, "payload=%7B%22a%22%3A1%7D&text=[1]", json!({"payload": {"a": 1}, "text": "[1]"})),
        (FORM.1, "payload=[1],%22x%22:[2]", json!({"payload": "[1],\"x\":[2]"})),
        (FORM.1, BODY, Value::Null),
        (FORM.1, &"a&".repeat(10_001), Value::Null),
        ("Multipart/Form-Data; boundary=\"b\"", multipart, json!({"city": "Köln"})),
        ("multipart/form-data; boundary=b", &multipart[..60], Value::Null),
        ("text/plain", "a=b", Value::Null),
    ] {
        let stored = data(&unverified(&request(&[("content-type", content_type)], body)));
        assert_eq!(stored["Form"], expected, "{body}");
    }
}

#[test]
fn repeated_parameters_fields_and_headers_keep_all_their_values() {
    let form = ("content-type", "application/x-www-form-urlencoded");
    let request = Request {
        query: pairs(&[("a", "2"), ("b", "x"), ("a", ""), ("a", "2")]),
        ..request(&[form, ("x-a", "2"), ("x-a", "1")], "a=2&a=1")
    };
    let data = data(&unverified(&request));
    assert_eq!(data["QueryString"], json!({"a": ["2", "", "2"], "b": "x"}));
    assert_eq!(data["Form"], json!({"a": ["2", "1"]}));
    assert_eq!(data["Headers"]["x-a"], "2, 1");
}

#[test]
fn a_target_gets_the_exact_bytes_of_the_body() {
    let transform = Transform::path("$.data.Body", Dialect::Ferro).unwrap().for_body();
    let deep = |levels| "[".repeat(levels) + &"]".repeat(levels);
    let texts =
        [" {\r\n \"a\": \"\\/\\u0026\" }\n", "\"text\"", "1.10 ", "1,2", "\u{feff}{}", "a=b", ""];
    for body in texts.map(str::to_owned).into_iter().chain((126..131).map(deep)) {
        assert_eq!(transform.apply(&unverified(&request(&[], &body))).unwrap().text, body);
    }
    let other = Event { data: Some(r#"{"Body": [ 1 ]}"#.into()), ..Event::new("1", "/s", "t") };
    assert_eq!(transform.apply(&other).unwrap().text, "[1]");
}

#[test]
fn a_timestamp_can_have_several_formats() {
    for text in [
        "1700000000",
        "1700000000000",
        "2023-11-14T22:13:20Z",
        "2023-11-15 06:13:20.5 +0800 CST m=+1.0",
    ] {
        assert_eq!(signature::check_time(text, 1, NOW * 1000), Ok(()), "{text}");
    }
    for text in ["", "soon", "-9223372036854775808", "9223372036854775807"] {
        assert!(signature::check_time(text, 1, NOW * 1000).is_err(), "{text}");
    }
}

#[test]
fn an_invalid_source_is_refused_with_the_name_of_the_field() {
    let github = json!({"type": "github", "secret": "s"});
    let hmac =
        |signed: &str| json!({"type": "hmac", "secret": "s", "header": "h", "signed": signed});
    for (fields, expected) in [
        (json!({"verify": {"type": "github"}}), "verify.secret"),
        (json!({"verify": {"type": "github", "secret": ""}}), "verify.secret"),
        (json!({"verify": {"type": "github", "secret": "s\n"}}), "verify.secret"),
        (json!({"verify": {"type": "github", "secret": "********"}}), "verify.secret"),
        (
            json!({"verify": {"type": "github", "secret": "s", "toleranceSeconds": 5}}),
            "verify.toleranceSeconds",
        ),
        (json!({"verify": {"type": "stripe", "secret": "s", "header": "h"}}), "verify.header"),
        (json!({"verify": {"type": "standard", "secret": "whsec_"}}), "verify.secret"),
        (
            json!({"verify": {"type": "dingtalk", "secret": "s", "encryptionKey": "k"}}),
            "verify.encryptionKey",
        ),
        (json!({"verify": {"type": "hmac", "secret": "s"}}), "verify.header"),
        (json!({"verify": hmac("${header.a}")}), "verify.signed"),
        (json!({"verify": hmac("${timestamp}${body}")}), "verify.signed"),
        (json!({"verify": {"type": "address"}}), "addresses"),
        (json!({"verify": github, "addresses": ["10.0.0.0/33"]}), "addresses"),
        (json!({"verify": github, "status": 302}), "status"),
        (json!({"verify": github, "eventType": "${action}"}), "eventType"),
        (json!({"verify": github, "eventId": "always"}), "eventId"),
    ] {
        assert_eq!(parsed(fields.clone()).check().unwrap_err().field, expected, "{fields}");
    }
    let error = serde_json::from_value::<Verify>(json!({"type": "token", "secret": 4711}));
    assert!(!error.unwrap_err().to_string().contains("4711"));
}

#[test]
fn masked_secrets_are_kept_unless_the_type_changes() {
    let mut stored = source(feishu_verify());
    stored.verify.previous_secret = Some("outgoing".to_owned());
    let mut shown = stored.shown();
    let text = format!("{} {stored:?}", json!(shown));
    assert!(["v-token", "test key", "outgoing"].iter().all(|it| !text.contains(it)), "{text}");
    shown.verify.keep_secrets(Some(&stored.verify));
    assert_eq!(shown, stored);
    let mut other = stored.shown();
    other.verify.scheme = Scheme::Dingtalk;
    other.verify.keep_secrets(Some(&stored.verify));
    assert_eq!(other.check().unwrap_err().field, "verify.secret");
}

#[test]
fn the_type_and_the_id_can_be_computed() {
    let fields = json!({"verify": {"type": "token", "secret": "s", "header": "x-key"},
        "eventType": "crm.${{ $.data.Body.n * 2 }}", "eventId": "$.data.Headers['x-id']"});
    let mut source = parsed(fields);
    source.interpret();
    source.check().unwrap();

    let received = |body: &'static str| {
        let headers =
            [("x-key", "s"), ("x-id", "7")].map(|(name, value)| (name.into(), value.into()));
        event(&source, &Request { headers: headers.into(), body: body.into(), ..request(&[], "") })
    };
    for (body, kind, has_failed) in [
        (r#"{"n":2}"#, "crm.4", false),
        ("{}", "webhook", false),
        (r#"{"n":"x"}"#, "webhook", true),
    ] {
        let event = received(body);
        assert_eq!((&*event.kind, &*event.id), (kind, "7"));
        assert_eq!(event.attribute("expressionerror").is_some(), has_failed, "{body}");
    }

    source.event_id = Some("${$.data.id}".to_owned());
    assert!(source.check().unwrap_err().reason.contains("$.data.Body.id"));
}
