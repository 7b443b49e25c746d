//! `ferromq schema import`, from another FerroMQ and from a server that answers as Confluent's does.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};

use integration_tests::cluster::wait_until;
use integration_tests::shell::printed;
use reqwest::Method;
use reqwest::blocking::Client;
use serde_json::{Value, json};

use crate::access::secured;
use crate::setup::Site;

const MONEY: &str = "syntax = \"proto3\";\nmessage Money { int64 units = 1; }\n";
const PRICE: &str =
    "syntax = \"proto3\";\nimport \"money.proto\";\nmessage Price { Money net = 1; }\n";
const TOKEN: &str = "t0ken-of-the-source";

/// A server with its registry.
struct Registry {
    site: Site,
    http: Client,
}

impl Registry {
    fn of(site: Site) -> Self {
        let _ = remoting::tls::crypto_provider().install_default();
        let registry = Self { site, http: Client::builder().no_proxy().build().unwrap() };
        wait_until("the registry", || registry.try_call(Method::GET, "subjects", None).is_ok());
        registry
    }

    /// A registry whose new schemas name their ids.
    fn with_given_ids(site: Site) -> Self {
        let registry = Self::of(site);
        let mode = json!({"mode": "IMPORT"});
        wait_until("the mode", || registry.try_call(Method::PUT, "mode", Some(&mode)).is_ok());
        registry
    }

    fn url(&self) -> String {
        format!("http://{}/v1/schema-registry", self.site.shell.proxy)
    }

    fn try_call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value, String> {
        let mut request = self.http.request(method, format!("{}/{path}", self.url()));
        if let Some((name, secret)) = self.site.shell.user {
            request = request.basic_auth(name, Some(secret));
        }
        if let Some(body) = body {
            request = request.header("content-type", "application/json").body(body.to_string());
        }

        let response = request.send().unwrap();
        let is_success = response.status().is_success();
        let text = response.text().unwrap();
        if is_success { Ok(serde_json::from_str(&text).unwrap()) } else { Err(text) }
    }

    #[track_caller]
    fn call(&self, method: Method, path: &str) -> Value {
        self.try_call(method, path, None).unwrap()
    }

    #[track_caller]
    fn register(&self, subject: &str, schema: &Value) -> Value {
        let path = format!("subjects/{subject}/versions");
        self.try_call(Method::POST, &path, Some(schema)).unwrap()["id"].take()
    }

    #[track_caller]
    fn set_level(&self, path: &str, level: &str) {
        self.try_call(Method::PUT, path, Some(&json!({"compatibility": level}))).unwrap();
    }

    /// Everything that a client can read, apart from the mode.
    fn contents(&self) -> Value {
        let subjects = self.call(Method::GET, "subjects?deleted=true");
        let levels = subjects.as_array().unwrap().iter().map(|subject| {
            let name = subject.as_str().unwrap().replace('/', "%2F");
            self.try_call(Method::GET, &format!("config/{name}"), None).ok()
        });
        json!({
            "all": self.call(Method::GET, "schemas?deleted=true"),
            "live": self.call(Method::GET, "schemas"),
            "default": self.call(Method::GET, "config"),
            "levels": Vec::from_iter(levels),
        })
    }

    /// The command that imports into this registry.
    fn import(&self, source: &str) -> String {
        format!("schema import {source} --proxy {}", self.site.shell.proxy)
    }
}

/// An Avro record with one field.
fn avro(id: u32, field: &str) -> Value {
    let fields = [json!({"name": field, "type": "int", "default": 0})];
    let schema = json!({"type": "record", "name": "Order", "fields": fields});
    json!({"id": id, "schema": schema.to_string()})
}

#[test]
fn a_registry_is_copied_with_its_ids_and_a_repetition_catches_up() {
    let source = Registry::with_given_ids(secured(&[]));
    let target = Registry::of(Site::standalone(&[]));
    let import = target.import(&format!("{} --from-user root", source.url()));
    let shell = target.site.shell;

    for (id, field) in [(1, "a"), (2, "b"), (3, "c")] {
        source.register("shop.orders-value", &avro(id, field));
    }
    source.register("gone-value", &avro(4, "d"));
    source.register("shared-value", &avro(2, "b"));
    let money = json!({"id": 5, "schemaType": "PROTOBUF", "schema": MONEY});
    source.register("common%2Fmoney.proto", &money);
    let references =
        [json!({"name": "money.proto", "subject": "common/money.proto", "version": 1})];
    let price =
        json!({"id": 6, "schemaType": "PROTOBUF", "schema": PRICE, "references": references});
    source.register("prices-value", &price);
    let note =
        json!({"id": 7, "version": 4, "schemaType": "JSON", "schema": r#"{"type":"string"}"#});
    source.register("notes-value", &note);
    source.call(Method::DELETE, "subjects/shop.orders-value/versions/1");
    source.call(Method::DELETE, "subjects/gone-value");
    source.set_level("config", "FULL");
    source.set_level("config/shop.orders-value", "FORWARD_TRANSITIVE");
    source.set_level("config/shared-value", "NONE");

    let empty = target.contents();
    let plan = shell.ok(&format!("{import} --dry-run"), "secret");
    assert!(plan.contains("shop.orders-value: add version 1 with id 1 (deleted)"), "{plan}");
    assert_eq!(target.contents(), empty);

    assert!(shell.ok(&import, "secret").contains("6 subject(s) and 8 version(s)"));
    assert_eq!(target.contents(), source.contents());
    assert_eq!(target.call(Method::GET, "mode")["mode"], "READWRITE");
    assert!(shell.ok(&import, "secret").contains("; 0 change(s)"));

    // A producer that has moved keeps its id.
    let moved = json!({"schema": avro(3, "c")["schema"]});
    assert_eq!(target.register("shop.orders-value", &moved), 3);

    // The referenced subject comes first by its name, but must be deleted last.
    source.register("shop.orders-value", &avro(8, "e"));
    source.call(Method::DELETE, "subjects/prices-value");
    source.call(Method::DELETE, "subjects/common%2Fmoney.proto");
    source.call(Method::DELETE, "config/shared-value");
    assert!(shell.ok(&import, "secret").contains("; 4 change(s)"));
    assert_eq!(target.contents(), source.contents());
    assert_eq!(target.call(Method::GET, "schemas/ids/6")["schemaType"], "PROTOBUF");

    let refused = shell.run(&import, "wr0ng-secret");
    assert_eq!(refused.status.code(), Some(5));
    assert!(!printed(&refused).contains("wr0ng-secret"));
    let with_password = source.url().replace("://", "://root:wr0ng-secret@");
    let said = printed(&shell.run(&target.import(&with_password), ""));
    assert!(said.contains("--from-user") && !said.contains("wr0ng-secret"), "{said}");
}

#[test]
fn an_id_or_a_version_with_another_schema_stops_the_import_before_any_change() {
    let source = Registry::with_given_ids(Site::standalone(&[]));
    let target = Registry::with_given_ids(Site::standalone(&[]));
    source.register("a-value", &avro(1, "a"));
    source.register("id-value", &avro(2, "b"));
    source.register("same-value", &avro(3, "c"));
    source.register("version-value", &avro(4, "d"));
    target.register("own-value", &avro(2, "other"));
    target.register("same-value", &avro(3, "other"));
    target.register("version-value", &avro(9, "d"));

    let before = target.contents();
    let import = target.import(&source.url());
    let reasons = [
        "nothing was changed, because 3 subject(s)",
        "`id-value` cannot have the id 2",
        "`same-value` cannot have the id 3",
        "version-value: version 1 has the id 9 here, but 4 at the source",
    ];
    target.site.shell.fails(&import, "", &reasons);
    target.site.shell.fails(&format!("{import} --dry-run"), "", &reasons);
    assert_eq!(target.contents(), before);

    let partial = format!("{import} --exclude-subjects id-*,same-value,version-value");
    assert!(target.site.shell.ok(&partial, "").contains("a-value: add version 1 with id 1"));
}

#[test]
fn the_certificate_of_the_source_is_verified() {
    let folder = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let certificate = format!("{}/certificate.pem", folder.path().display());
    let key = format!("{}/key.pem", folder.path().display());
    std::fs::write(&certificate, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();

    let source = Registry::with_given_ids(Site::standalone(&[
        ("FERROMQ_PROXY__TLS_SERVER_CERT_PATH", &certificate),
        ("FERROMQ_PROXY__TLS_SERVER_KEY_PATH", &key),
    ]));
    source.register("orders-value", &avro(1, "a"));
    let target = Registry::of(Site::standalone(&[]));
    let import = target.import(&source.url().replace("http:", "https:"));

    target.site.shell.fails(&import, "", &["cannot reach the source", "certificate"]);
    target.site.shell.ok(&format!("{import} --from-trust {certificate}"), "");
    assert_eq!(target.contents(), source.contents());
}

/// The answer of a registry that returns two items of a list at a time.
fn confluent_answer(target: &str) -> (u16, Value) {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let offset = query.split_once("offset=").map_or(0, |(_, number)| number.parse().unwrap());
    let page = |items: Value| {
        (200, items.as_array().unwrap().iter().skip(offset).take(2).cloned().collect::<Value>())
    };

    match Vec::from_iter(path.split('/').skip(1))[..] {
        ["subjects"] => page(json!(["a-value", "b-value", "encrypted-value", ":.test:a-value"])),
        ["subjects", _, "versions"] if query.contains("deleted=true") => page(json!([1, 2, 3, 5])),
        ["subjects", "a-value", "versions"] => page(json!([2, 3, 5])),
        ["subjects", "encrypted-value", "versions", _] => {
            let rules = json!({"domainRules": [{"type": "ENCRYPT"}]});
            (200, json!({"id": 9, "schema": "\"string\"", "ruleSet": rules}))
        }
        ["subjects", _, "versions", number] => {
            (200, avro(number.parse().unwrap(), &format!("field{number}")))
        }
        ["config"] => (200, json!({"compatibilityLevel": "NONE", "validateFields": true})),
        _ => (404, json!({"error_code": 40401, "message": "not found"})),
    }
}

/// Serves [`confluent_answer`] to the holder of the token, and limits the rate of some requests.
fn start_confluent() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().map(Result::unwrap).enumerate() {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));

            let (status, body) = if !head.contains(&format!("authorization: Bearer {TOKEN}")) {
                (401, json!({"error_code": 401, "message": head.join(" ")}))
            } else if number % 10 == 5 {
                (429, json!({"error_code": 429, "message": "too many requests"}))
            } else {
                confluent_answer(head[0].split(' ').nth(1).unwrap())
            };
            write!(&stream, "HTTP/1.1 {status} -\r\nconnection: close\r\n\r\n{body}").unwrap();
        }
    });
    address
}

#[test]
fn cut_lists_and_rate_limits_lose_nothing_and_unsupported_features_are_named() {
    let target = Registry::of(Site::standalone(&[]));
    let import = target.import(&format!("http://{} --from-token", start_confluent()));
    let shell = target.site.shell;

    let said = printed(&shell.run(&import, "wr0ng-token"));
    assert!(said.contains("status 401") && !said.contains("wr0ng-token"), "{said}");
    shell.fails(&import, TOKEN, &["`:.test:a-value` is in a context"]);
    let import = format!("{import} --exclude-subjects :.*");
    shell.fails(&import, TOKEN, &["encrypted-value", "ruleSet"]);
    assert_eq!(target.call(Method::GET, "subjects?deleted=true"), json!([]));

    let said = printed(&shell.run(&format!("{import},encrypted-*"), TOKEN));
    assert!(said.contains("2 subject(s) and 8 version(s)"), "{said}");
    assert!(said.contains("warning: the setting `validateFields`"), "{said}");
    assert_eq!(target.call(Method::GET, "subjects"), json!(["a-value"]));
    assert_eq!(target.call(Method::GET, "subjects/a-value/versions"), json!([2, 3, 5]));
    assert_eq!(target.call(Method::GET, "subjects/b-value/versions/5?deleted=true")["id"], 5);
    assert_eq!(target.call(Method::GET, "config")["compatibilityLevel"], "NONE");
}
