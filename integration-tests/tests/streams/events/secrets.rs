//! Targets that have to prove who they are, or want to know who we are; and where the credentials for that lie.

use std::io::Read as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use integration_tests::cluster::{self, Process, Standalone, ferromq, wait_until};
use rcgen::{CertifiedKey, generate_simple_self_signed};
use remoting::clock;
use rustls::crypto::ring::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::crypto::tls13::OkmBlock;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};

use super::target::{Got, TAKES, Target, WANTS_TOKEN, ask, ask_as, ask_with, event, rule, try_ask};

/// An encrypted target that calls itself `host`, and its certificate.
pub(super) fn encrypted(host: &str) -> (Target, String) {
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed([host.to_owned()]).unwrap();
    let key = PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap();
    let provider = remoting::tls::crypto_provider();
    let config = rustls::ServerConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key)
        .unwrap();
    (Target::encrypted(config), cert.pem())
}

fn put(server: &Standalone, id: usize) {
    ask(server.proxy, "POST", "/v1/buses/default/events", &event(id, 0));
}

/// What was last said about an event and a rule that fails.
fn failure(server: &Standalone, id: usize, rule: &str) -> String {
    wait_until("a failure", || {
        let path = format!("/v1/buses/default/events/{id}");
        let (_, fate) = try_ask(server.proxy, "GET", &path, &Value::Null).ok()?;
        let lines = fate["attempts"].as_array()?;
        let line = lines.iter().find(|line| line["rule"] == rule && line["error"].is_string())?;
        Some(line["error"].as_str()?.to_owned())
    })
}

#[test]
fn an_https_target_has_to_prove_its_name() {
    let data = tempfile::tempdir().unwrap();
    let (good, trusted) = encrypted("127.0.0.1");
    let (other_name, trusted_too) = encrypted("elsewhere.example");
    let (unknown, _) = encrypted("127.0.0.1");
    let roots = data.path().join("roots.pem");
    std::fs::write(&roots, trusted + &trusted_too).unwrap();
    let mut command = Standalone::command(data.path(), &[]);
    command.env("SSL_CERT_FILE", &roots).env_remove("SSL_CERT_DIR");
    let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
    for (name, target) in [("good", &good), ("name", &other_name), ("unknown", &unknown)] {
        let target = json!({"name": "t", "type": "http", "config": {"url": target.url()}});
        rule(server.proxy, name, &target);
    }
    put(&server, 1);
    assert_eq!(good.wait_for(1)[0].body, r#"{"n":1}"#);
    for (rule, why) in [("name", "not valid for name"), ("unknown", "invalid peer certificate")] {
        let error = failure(&server, 1, rule);
        assert!(error.contains("cannot connect to https://") && error.contains(why), "{error}");
    }
    assert!(other_name.got().is_empty() && unknown.got().is_empty());
}

#[test]
fn a_token_is_asked_for_once_and_again_when_it_counts_no_more() {
    const EVENTS: usize = 50;
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let target = Target::start(WANTS_TOKEN);
    let auth = json!({"type": "oauth", "endpoint": format!("http://{}/token", target.address),
        "clientId": "we", "clientSecret": "a & b", "scope": "events"});
    let saved = ask(server.proxy, "PUT", "/v1/connections/crm", &json!({ "auth": auth }));
    assert_eq!(saved["auth"]["clientSecret"], "********");
    let to =
        json!({"name": "t", "type": "http", "connection": "crm", "config": {"url": target.url()}});
    rule(server.proxy, "r", &to);
    for id in 0..EVENTS {
        put(&server, id);
    }
    let got = target.wait_for(EVENTS);
    let tokens: Vec<_> = got.iter().filter(|got| got.path == "/token").collect();
    assert_eq!(tokens.len(), 1, "one asks for all");
    let form = "grant_type=client_credentials&client_id=we&client_secret=a+%26+b&scope=events";
    assert_eq!(tokens[0].body, form);
    // The server forgets what it gave out.
    target.forget();
    put(&server, EVENTS);
    let taken = wait_until("the event with a new token", || {
        let is_second = |got: &Got| got.headers.get("eb-attempt").is_some_and(|nth| nth == "2");
        target.got().into_iter().find(is_second)
    });
    assert_eq!(taken.headers["authorization"], "Bearer T1");
    assert_eq!(taken.headers["ce-id"], EVENTS.to_string());
}

/// Whether the messages of a store hold a text. Only their beginning was ever written.
pub(super) fn holds(data: &Path, text: &str) -> bool {
    let log = data.join("store/commitlog/00000000000000000000");
    let mut written = Vec::new();
    std::fs::File::open(log).unwrap().take(4 << 20).read_to_end(&mut written).unwrap();
    written.windows(text.len()).any(|bytes| bytes == text.as_bytes())
}

#[test]
fn credentials_lie_sealed_in_the_brokers_and_every_proxy_with_the_key_opens_them() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let auth = json!({"type": "basic", "username": "ann", "password": "open-sesame"});
    ask(
        server.proxy,
        "PUT",
        "/v1/connections/crm",
        &json!({"auth": auth, "description": "of-crm"}),
    );
    let target = Target::start(TAKES);
    let to =
        json!({"name": "t", "type": "http", "connection": "crm", "config": {"url": target.url()}});
    rule(server.proxy, "r", &to);
    assert!(holds(data.path(), "of-crm") && !holds(data.path(), "open-sesame"));

    // Another proxy shares the work: with the key it can, without it says what is missing.
    let quiet = ("httpPort", "off");
    let key = data.path().join("events.key").display().to_string();
    let (_one, with) =
        cluster::proxy(server.nameserver, &[quiet, ("eventKeyFile", &*key)]).unwrap();
    let (_two, without) =
        cluster::proxy(server.nameserver, &[quiet, ("eventKeyFile", "")]).unwrap();
    wait_until("the connection at another proxy", || {
        let (status, shown) = try_ask(with, "GET", "/v1/connections/crm", &Value::Null).ok()?;
        (status == 200).then(|| assert_eq!(shown["auth"]["username"], "ann"))
    });
    wait_until("the reason at a proxy without the key", || {
        let (_, said) = try_ask(without, "GET", "/v1/connections/crm", &Value::Null).ok()?;
        said["error"].as_str().filter(|said| said.contains("eventKeyFile")).map(|_| ())
    });
    let (status, said) =
        try_ask(without, "PUT", "/v1/connections/new", &json!({"auth": auth})).unwrap();
    assert!(status == 409 && said["error"].to_string().contains("openssl rand"), "{said}");
}

#[test]
fn a_secret_inside_a_target_is_kept_through_its_mask_but_only_for_the_same_server() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let target = Target::start(TAKES);
    let config = json!({"url": format!("http://ann:open-sesame@{}/", target.address), "header.X-Api-Key": "key-text"});
    rule(server.proxy, "r", &json!({"name": "t", "type": "http", "config": config}));
    assert!(!holds(data.path(), "open-sesame") && !holds(data.path(), "key-text"));

    let path = "/v1/buses/default/rules/r";
    let mut shown = ask(server.proxy, "GET", path, &Value::Null);
    assert_eq!(shown["targets"][0]["config"]["header.X-Api-Key"], "********");
    let applied = ask(server.proxy, "POST", "/v1/apply", &json!({"rules": [shown]}));
    assert_eq!(applied["changes"][0]["change"], "none", "{applied}");

    put(&server, 1);
    let got = target.wait_for(1);
    assert_eq!(got[0].headers["x-api-key"], "key-text");
    assert_eq!(
        got[0].headers["authorization"],
        format!("Basic {}", STANDARD.encode("ann:open-sesame"))
    );

    let other = Target::start(TAKES);
    shown["targets"][0]["config"]["url"] = other.url().into();
    let (status, said) = try_ask(server.proxy, "PUT", path, &shown).unwrap();
    assert!(status == 400 && said["error"].to_string().contains("provide the secret"), "{said}");
}

#[test]
fn a_secret_in_plain_text_is_sealed_and_leaves_a_small_log() {
    let data = tempfile::tempdir().unwrap();
    let server =
        Standalone::start(data.path(), &[("mappedFileSizeCommitLog", "16777216")]).unwrap();
    let target = Target::start(TAKES);
    let to =
        json!({"name": "t", "type": "http", "connection": "crm", "config": {"url": target.url()}});
    rule(server.proxy, "r", &to);
    let record =
        json!({"value": {"name": "crm", "auth": {"type": "bearer", "token": "open-sesame"}}});
    let key = "KEYS\x01connection/crm\x02";
    super::truncation::store(server.broker, "EVENTBRIDGE_RULES", key, &record.to_string());

    let first = data.path().join("store/commitlog/00000000000000000000");
    wait_until("the deletion of the log file", || !first.exists());
    let mut kept = std::fs::read_dir(data.path().join("store").join(store::KEPT_FOLDER)).unwrap();
    let has_secret = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains("open-sesame");
    assert!(!kept.any(|file| std::fs::read(file.unwrap().path()).is_ok_and(has_secret)));

    put(&server, 1);
    assert_eq!(target.wait_for(1)[0].headers["authorization"], "Bearer open-sesame");
}

#[test]
fn users_do_with_events_what_they_are_allowed_to() {
    let data = tempfile::tempdir().unwrap();
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let settings = [("auth.enabled", "true"), ("initAuthenticationUser", first)];
    let server = Standalone::start(data.path(), &settings).unwrap();
    let broker = server.broker.to_string();
    for arguments in [
        &["createUser", "-b", &broker, "-u", "shop", "-p", "secret"][..],
        &[
            "createAcl",
            "-b",
            &broker,
            "-s",
            "User:shop",
            "-r",
            "Bus:default",
            "-a",
            "Pub",
            "-d",
            "Allow",
        ],
    ] {
        let mut command = ferromq();
        command.env("FERROMQ_ACCESS_KEY", "boss").env("FERROMQ_SECRET_KEY", "open-sesame");
        command.args(["tools", "admin"]).args(arguments);
        let mut made = Process::start(command).unwrap();
        assert!(made.ended().unwrap().success(), "{}", made.said());
    }
    let rule = json!({"targets": [{"name": "t", "type": "stdout"}]});
    let events = "/v1/buses/default/events";
    let rule_path = "/v1/buses/default/rules/r";
    for (user, method, path, body, expected) in [
        ("", "POST", events, event(1, 0), 401),
        ("shop:guessed", "POST", events, event(1, 0), 401),
        ("shop:secret", "POST", events, event(1, 0), 202),
        ("shop:secret", "GET", events, Value::Null, 403),
        ("shop:secret", "PUT", rule_path, rule.clone(), 403),
        ("boss:open-sesame", "PUT", rule_path, rule, 200),
    ] {
        let (status, said) = ask_as(user, server.proxy, method, path, &body).unwrap();
        assert_eq!(status, expected, "{user} {method} {path}: {said}");
    }
}

#[test]
fn a_topic_of_another_cluster_gets_events_from_a_user_there() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let server = Standalone::start(here.path(), &[]).unwrap();
    let user = r#"{"username":"boss","password":"open-sesame"}"#;
    let settings = [("auth.enabled", "true"), ("initAuthenticationUser", user)];
    let other = Standalone::start(there.path(), &settings).unwrap();
    let nameserver = other.nameserver.to_string();
    let broker = other.broker.to_string();
    let as_boss = |arguments: &[&str]| {
        let mut command = ferromq();
        command.env("FERROMQ_ACCESS_KEY", "boss").env("FERROMQ_SECRET_KEY", "open-sesame");
        command.args(arguments).args(["-n", &nameserver]);
        Process::start(command).unwrap()
    };
    let mut made = as_boss(&["tools", "admin", "updateTopic", "-b", &broker, "-t", "there"]);
    assert!(made.ended().unwrap().success(), "{}", made.said());
    for (name, secret) in [("right", "open-sesame"), ("wrong", "sesame")] {
        let auth = json!({"type": "rocketmq", "accessKey": "boss", "secretKey": secret});
        let path = format!("/v1/connections/{name}");
        ask(server.proxy, "PUT", &path, &json!({ "auth": auth }));
        let config = json!({"topic": "there", "nameserver": nameserver, "tags": name});
        let to = json!({"name": "t", "type": "rocketmq", "connection": name, "config": config});
        rule(server.proxy, name, &to);
    }
    put(&server, 1);
    let mut read = as_boss(&["sub", "there", "--since", "start", "--limit", "1", "-o", "json"]);
    assert!(read.ended().unwrap().success(), "{}", read.said());
    let said = read.said();
    assert!(said.contains("right") && said.contains("CE_partitionkey"), "{said}");
    let error = failure(&server, 1, "wrong");
    assert!(error.contains("`there`") && error.contains("secret key is wrong"), "{error}");
}

#[test]
fn the_parameters_of_an_amazon_connection_reach_the_target_and_secret_ones_nobody_else() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let amazon = |operation: &str, auth: &Value| {
        let header = format!("x-amz-target: AWSEvents.{operation}Connection\r\n");
        let input = json!({"Name": "crm", "AuthParameters": auth});
        let (status, answer) = ask_with(&header, server.proxy, "POST", "/", &input).unwrap();
        assert_eq!(status, 200, "{operation}: {answer}");
        answer["AuthParameters"].clone()
    };
    let key = json!({"ApiKeyName": "x-key", "ApiKeyValue": "key"});
    let parameters = json!({
        "HeaderParameters": [{"Key": "X-Team", "Value": "a"}, {"Key": "x-key", "Value": "no"}],
        "QueryStringParameters": [{"Key": "k", "Value": "open-sesame", "IsValueSecret": true}],
        "BodyParameters": [{"Key": "b", "Value": "c"}, {}, {"Key": "d", "IsValueSecret": true}]});
    amazon("Create", &json!({"ApiKeyAuthParameters": key, "InvocationHttpParameters": parameters}));
    amazon("Update", &json!({"ApiKeyAuthParameters": key}));
    let described = amazon("Describe", &Value::Null);
    let query = &described["InvocationHttpParameters"]["QueryStringParameters"];
    assert_eq!(*query, json!([{"Key": "k", "IsValueSecret": true}]));
    amazon("Update", &described);
    let shown = ask(server.proxy, "GET", "/v1/connections/crm", &Value::Null);
    assert!(!shown.to_string().contains("open-sesame") && !holds(data.path(), "open-sesame"));
    ask(server.proxy, "PUT", "/v1/connections/crm", &shown);

    let target = Target::start(TAKES);
    let config = json!({"url": target.url(), "query.k": "own", "header.x-team": "own"});
    rule(server.proxy, "r", &target.with(json!({"connection": "crm", "config": config})));
    let check = |id: usize, expected: [&str; 4]| {
        put(&server, id);
        let Got { path, headers, body } = target.wait_for(id).pop().unwrap();
        assert_eq!([&path, &headers["x-team"], &headers["x-key"], &body], expected);
    };
    check(1, ["/hook?k=open-sesame", "a", "key", r#"{"n":1,"b":"c"}"#]);
    amazon("Update", &json!({"InvocationHttpParameters": {}}));
    check(2, ["/hook?k=own", "own", "key", r#"{"n":2}"#]);
}

#[test]
fn a_receiver_can_verify_the_signature_of_a_delivery() {
    let (server, proxy, target) = super::deliveries::start(TAKES);
    let auth = json!({"type": "hmac", "secret": format!("whsec_{}", STANDARD.encode("key"))});
    ask(proxy, "PUT", "/v1/connections/signed", &json!({"auth": auth}));
    rule(proxy, "r", &target.with(json!({"connection": "signed"})));
    let begun = clock::now_ms() / 1000;
    put(&server.0, 1);
    let Got { headers, body, .. } = target.wait_for(1).remove(0);
    let id = &headers["webhook-id"];
    let seconds: i64 = headers["webhook-timestamp"].parse().unwrap();
    assert_eq!(*id, headers["eb-delivery-id"]);
    assert!((begun..=clock::now_ms() / 1000).contains(&seconds), "{seconds}");
    // The cipher suite is only a way to HMAC-SHA256.
    let sha256 = TLS13_AES_128_GCM_SHA256.tls13().unwrap().hkdf_provider;
    let tag = sha256.hmac_sign(&OkmBlock::new(b"key"), format!("{id}.{seconds}.{body}").as_bytes());
    assert_eq!(headers["webhook-signature"], format!("v1,{}", STANDARD.encode(tag)));
}
