//! The sign-in of the console, in a cluster with two proxies.

use integration_tests::access::of_others;
use integration_tests::cluster::{self, wait_until};
use integration_tests::scrape;
use serde_json::{Value, json};

use super::{FIRST_USER, ROOT, SMALL_LOG, run, start};
use crate::client::{Answer, Api};

fn sign_in(api: &Api, user: &str, password: &str) -> Answer {
    api.send("POST", "/v1/sign-in", &json!({"user": user, "password": password}))
}

/// The cookie that a browser would send after this answer.
fn cookie(answer: &Answer) -> &str {
    answer.header("set-cookie").split(';').next().unwrap()
}

#[test]
fn a_sign_in_holds_at_every_proxy_until_the_user_changes() {
    let data = tempfile::tempdir().unwrap();
    let others = of_others();
    let others: Vec<(&str, &str)> =
        others.iter().map(|(key, value)| (*key, value.as_str())).collect();
    let (_names, nameserver) =
        cluster::nameserver_with(&data.path().join("names"), &others).unwrap();
    let settings = [&others[..], &[FIRST_USER, SMALL_LOG]].concat();
    let _broker =
        cluster::broker(&data.path().join("store"), &nameserver.to_string(), &settings).unwrap();
    let proxies = [(); 2].map(|()| cluster::proxy(nameserver, &others).unwrap());
    let [first, second] =
        [0, 1].map(|at| Api::new(proxies[at].1).with_header("x-ferromq", "console"));
    for api in [&first, &second] {
        wait_until("the users", || api.as_user(ROOT.0, ROOT.1).get("/v1/rules").status == 200);
    }
    run(nameserver, "user create ann", "first-secret");
    run(nameserver, "user create bob", "other-secret");
    run(nameserver, "user allow ann Bus:* --actions Get", "");

    assert_eq!(first.get("/v1/sign-in").ok()["signInRequired"], true);
    let refused = first.get("/v1/rules");
    refused.error(401, "signInRequired");
    assert_eq!(refused.header("www-authenticate"), "", "a browser would open its own dialog");
    assert_ne!(Api::new(proxies[0].1).get("/v1/rules").header("www-authenticate"), "");

    let signed_in = sign_in(&first, "ann", "first-secret");
    let policy = json!({"default": false, "resource": "Bus:*", "actions": ["Get"], "allow": true});
    assert_eq!(signed_in.ok()["policies"], json!([policy]));
    assert!(signed_in.header("set-cookie").ends_with("; HttpOnly; SameSite=Strict"));
    let ann = second.with_header("cookie", cookie(&signed_in));
    assert_eq!(ann.get("/v1/sign-in").ok()["user"], "ann");
    ann.get("/v1/buses").ok();
    let denied = ann.send("DELETE", "/v1/buses/shop", &Value::Null).error(403, "forbidden");
    assert_eq!(
        denied["values"],
        json!({"user": "ann", "resource": "Bus:shop", "actions": ["Delete"]})
    );
    ann.with_header("origin", "http://other.test").get("/v1/buses").error(403, "crossOrigin");
    let without_header = Api::new(proxies[1].1).with_header("cookie", cookie(&signed_in));
    without_header.get("/v1/buses").error(401, "signInRequired");
    let copy = first.with_header("cookie", cookie(&signed_in));
    let other_sign_in = sign_in(&first, "ann", "first-secret");
    assert_eq!(cookie(&ann.send("DELETE", "/v1/sign-in", &Value::Null)), "ferromq=");
    ann.get("/v1/buses").error(401, "signInRequired");
    wait_until("the end of the copy", || copy.get("/v1/buses").status == 401);
    let ann = second.with_header("cookie", cookie(&other_sign_in));
    ann.get("/v1/buses").ok();

    let bob = second.with_header("cookie", cookie(&sign_in(&first, "bob", "other-secret")));
    bob.get("/v1/rules").ok();
    run(nameserver, "topic create orders", "");
    run(nameserver, "user allow bob Topic:orders --actions Get", "");
    wait_until("the policy", || bob.get("/v1/topics/orders/messages").status == 200);
    let tail = bob.lines("/v1/topics/orders/tail");
    run(nameserver, "user password ann", "second-secret");
    run(nameserver, "tools admin updateUser -c DefaultCluster -u bob -s disable", "");
    for api in [&ann, &bob] {
        wait_until("the end of the sign-in", || api.get("/v1/rules").status == 401);
        assert_eq!(api.get("/v1/sign-in").ok()["signedIn"], false);
    }
    let end = tail.take(120).last().unwrap();
    assert_eq!(end["code"], "signInRequired", "an open stream ends with the sign-in: {end}");

    run(nameserver, "user update bob --enabled true", "");
    wait_until("a new sign-in", || sign_in(&second, "bob", "other-secret").status == 200);
    bob.get("/v1/rules").error(401, "signInRequired");
    let bob = second.with_header("cookie", cookie(&sign_in(&second, "bob", "other-secret")));
    let tail = bob.lines("/v1/topics/orders/tail");
    bob.send("DELETE", "/v1/sign-in", &Value::Null);
    assert_eq!(tail.take(120).last().unwrap()["code"], "signInRequired");
    assert!(proxies.iter().all(|(process, _)| !process.said().contains("-secret")));
}

#[test]
fn a_sign_in_is_secure_over_tls_absent_from_the_metrics_port_and_slow_after_failures() {
    let (server, api, _data) = start(&[("auth.enabled", "true"), FIRST_USER, ("httpPort", "0")]);
    let behind_tls = api.with_header("origin", "https://mq.test").with_header("host", "mq.test");
    for api in [api.over_tls(), behind_tls] {
        assert!(sign_in(&api, ROOT.0, ROOT.1).header("set-cookie").ends_with("; Secure"));
    }
    let metrics =
        Api::new(scrape::port(&server.process).unwrap()).with_header("x-ferromq", "console");
    sign_in(&metrics, ROOT.0, ROOT.1).error(404, "notFound");
    let signed_in = sign_in(&api, ROOT.0, ROOT.1);
    metrics.with_header("cookie", cookie(&signed_in)).get("/v1/buses").error(401, "signInRequired");

    let mistyped =
        api.send("POST", "/v1/sign-in", &json!({"user": "root", "password": 31_415_926}));
    assert_eq!(mistyped.error(400, "invalidBody")["values"]["field"], "password");
    sign_in(&api, ROOT.0, "mistyped").error(401, "wrongCredentials");
    let delayed = wait_until("a delay", || {
        Some(sign_in(&api, ROOT.0, "mistyped")).filter(|it| it.status != 401)
    });
    delayed.error(429, "tooManyAttempts");
    assert_ne!(delayed.header("retry-after"), "");
    wait_until("the end of the delay", || sign_in(&api, ROOT.0, ROOT.1).status == 200);
}
