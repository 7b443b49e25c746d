//! Marked secrets go in by every way there is; then everything that is written or answered is searched.

use auth::Credentials;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use integration_tests::access::members;
use integration_tests::{ask, scrape};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::request::RequestCode;
use serde_json::json;

use crate::access::roles::{More, Roles, admin, files, wire};

const MARK: &str = "marked-secret";

/// The secrets that were given out, and all that was seen, by where.
#[derive(Default)]
struct Search {
    planted: usize,
    seen: Vec<(String, String)>,
}

impl Search {
    fn secret(&mut self) -> String {
        self.planted += 1;
        format!("{MARK}-{}", self.planted)
    }

    fn saw(&mut self, source: &str, bytes: impl AsRef<[u8]>) {
        self.seen.push((source.to_owned(), String::from_utf8_lossy(bytes.as_ref()).into_owned()));
    }

    fn plant_users(&mut self, roles: &Roles) {
        for number in 0..10 {
            let name = format!("u{number}");
            let [first, again, second] = [(); 3].map(|()| self.secret());
            self.saw("a new user", roles.run(&format!("user create {name}"), &first));
            self.saw("a user who exists", roles.try_run(&format!("user create {name}"), &again).1);
            self.saw("a new password", roles.run(&format!("user password {name}"), &second));
            for user in [first, second].map(|secret| Credentials::new(&name, secret)) {
                for address in [roles.nameserver, roles.broker, roles.proxy] {
                    let reply = wire(address, Some(&user))
                        .call(ask::plain_send("orders", 0, b"x"))
                        .unwrap();
                    self.saw("a refusal", format!("{:?}", reply.remark));
                }
            }
        }
    }

    fn plant_connections(&mut self, roles: &Roles) {
        let endpoint = format!("http://{}/token", roles.proxy);
        for round in 0..4 {
            for auth in [
                json!({"type": "basic", "username": "we", "password": self.secret()}),
                json!({"type": "apiKey", "name": "x-key", "value": self.secret()}),
                json!({"type": "bearer", "token": self.secret()}),
                json!({"type": "oauth", "endpoint": endpoint, "clientId": "we", "clientSecret": self.secret()}),
            ] {
                let name = format!("{}{round}", auth["type"].as_str().unwrap());
                self.saw(
                    &name,
                    roles.run(&format!("connector connection create {name}"), &auth.to_string()),
                );
                self.saw(&name, roles.http(&format!("GET /v1/connections/{name}"), ""));
            }
        }
    }

    fn plant_definitions(&mut self, roles: &Roles) {
        let [password, token, header] = [(); 3].map(|()| self.secret());
        let url = format!("http://shop:{password}@{}/hook?token={token}", roles.proxy);
        let config = json!({"url": url, "header.Authorization": format!("Bearer {header}")});
        let targets = json!([{"name": "t", "type": "http", "config": config}]);
        let source = json!({"type": "rocketmq", "config": {"topic": "orders"}});
        for (path, body) in [
            ("destinations/d", json!({"url": url})),
            ("buses/default/rules/r", json!({"targets": targets})),
            ("flows/f", json!({"source": source, "targets": targets})),
        ] {
            let saved = roles.http(&format!("PUT /v1/{path}"), &body.to_string());
            assert!(saved.starts_with("HTTP/1.1 20"), "{saved}");
            self.saw(path, saved);
            self.saw(path, roles.http(&format!("GET /v1/{path}"), ""));
        }

        let sample = json!({"sample": [{"data": 1}]}).to_string();
        self.saw("a preview", roles.http("POST /v1/flows/f/preview", &sample));
        self.saw("the changes", roles.http("GET /v1/changes", ""));
    }

    /// Settings that are refused, or only looked at.
    fn plant_settings(&mut self, roles: &Roles) {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("ferromq.toml");
        let keys = "objectStoreSecretKey objectStoreSessionToken metricsGrpcExporterHeader \
                    initAuthenticationUser innerClientAuthenticationCredentials tls.server.keyPassword";
        for key in keys.split(' ') {
            let change = format!(
                "tools admin updateBrokerConfig -b {} -k {key} -v {}",
                roles.broker,
                self.secret()
            );
            self.saw(key, roles.try_run(&change, "").1);
            for end in ["'", ""] {
                std::fs::write(&file, format!("[broker]\n{key} = '{}{end}\n", self.secret()))
                    .unwrap();
                for verb in ["check", "show"] {
                    self.saw(
                        verb,
                        roles.try_run(&format!("server config {verb} -f {}", file.display()), "").1,
                    );
                }
            }
        }
    }

    fn ask_everything(&mut self, roles: &Roles) {
        let reads =
            |name: &str| ["Get", "List", "Query", "View"].iter().any(|verb| name.contains(verb));
        for user in [admin(), members()] {
            for address in [roles.nameserver, roles.controller, roles.broker] {
                let mut wire = wire(address, Some(&user));
                for code in RequestCode::ALL.iter().filter(|code| reads(&format!("{code:?}"))) {
                    let mut request = Command::request(code.to_wire(), &Empty {});
                    request.fields =
                        request.fields.with("username", "u1").with("subject", "User:u1");
                    let mut bytes = Vec::new();
                    wire.call(request).unwrap().encode(&mut bytes);
                    self.saw(&format!("{code:?}"), bytes);
                }
            }
        }
        for line in [
            "cluster bundle",
            "export",
            "user list -o json",
            "context list -o json",
            "connector connection list",
            "rule list -o json",
            "flow list -o json",
            "sub EVENTBRIDGE_RULES --since start --no-follow",
        ] {
            self.saw(line, roles.run(line, ""));
        }
        for process in &roles.processes {
            self.saw("metrics", scrape::get(scrape::port(process).unwrap(), "/metrics").unwrap());
        }
    }
}

#[test]
fn no_marked_secret_is_in_any_answer_log_metric_or_file() {
    let mut search = Search::default();
    let key = search.secret();
    let header = format!("authorization:{}", search.secret());
    let broker = &[("objectStoreSecretKey", &*key), ("metricsGrpcExporterHeader", &header)];
    let [server, client, own] = [(); 3].map(|()| search.secret());
    let all = &[("tls.server.keyPassword", &*server), ("tls.client.keyPassword", &client)];
    let mut roles = Roles::start(&More { all, broker, proxy: &[("tlsKeyPassword", &own)] });
    search.plant_users(&roles);
    search.plant_connections(&roles);
    search.plant_definitions(&roles);
    search.plant_settings(&roles);
    assert!(search.planted >= 50);
    search.ask_everything(&roles);
    for process in roles.processes.iter_mut().rev() {
        process.terminate().unwrap();
        process.ended().unwrap();
        search.saw("a log", process.said());
    }
    let mut found = Vec::new();
    files(roles.data.path(), &mut found);
    for path in found {
        search.saw(&path.display().to_string(), std::fs::read(&path).unwrap());
    }
    let mut wanted = vec![MARK.to_owned(), const_hex::encode(MARK.as_bytes())];
    // In Base64 a text has one of three forms, by where it begins.
    wanted.extend((0..3).map(|at| BASE64_STANDARD.encode(&MARK[at..at + 9])));
    wanted.extend([admin(), members()].map(|user| user.secret.reveal().to_owned()));
    let lines =
        search.seen.iter().flat_map(|(source, text)| text.lines().map(move |line| (source, line)));
    let leaks = lines.filter(|(_, line)| wanted.iter().any(|secret| line.contains(secret)));
    let leaks: Vec<_> = leaks.map(|(source, line)| format!("{source}: {line:.300}")).collect();
    assert!(leaks.is_empty(), "{leaks:#?}");
}
