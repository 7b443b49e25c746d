//! The target `mail` against aiosmtpd.

use serde_json::{Value, json};

use super::script::{self, Script};
use crate::contract::{Access, Case, Contract, PASSWORD, Promise, Role, Security, Server, Target};
use crate::support::{Cluster, installed, manual};

struct Smtp(Script);

impl Smtp {
    fn start() -> Self {
        Self(Script::start(installed("mail/bin/python"), "mail_server.py", &[]))
    }

    fn url(&self) -> String {
        self.0.url().replace("http", "smtp")
    }

    fn envelopes(&self) -> Vec<Value> {
        self.0.received("envelopes").iter().map(|it| serde_json::from_str(it).unwrap()).collect()
    }
}

impl Server for Smtp {
    fn type_name(&self) -> &'static str {
        "mail"
    }

    fn port(&self, security: Security) -> u16 {
        self.0.port(security)
    }

    fn restart(&self) {
        self.0.daemon.restart();
    }

    fn create(&self, _: &Access) {}

    fn example(&self, cluster: &Cluster) {
        let url = format!("url: \"{}\"\n          starttls: false", self.url());
        let password = format!("password: {PASSWORD}");
        let replacements =
            [("url: \"smtps://mail.example.com\"", &*url), ("password: secret", &*password)];
        cluster.apply(&manual::example("mail.md", &replacements));
        cluster.publish("shipments", [r#"{"order":7,"email":"ann@example.com","name":"<Ann>"}"#]);
        let text =
            cluster.wait("shipped", "a mail", || self.0.received("Order 7 has shipped").pop());
        assert_eq!(text, "<p>Hello &lt;Ann&gt;, your order is on its way.</p>");
    }

    fn is_verbatim(&self) -> bool {
        true
    }

    fn skips(&self, _: Role, case: Case) -> Option<&'static str> {
        (case == Case::Binary).then_some("a mail is text")
    }

    fn burst(&self) -> u64 {
        20
    }
}

impl Target for Smtp {
    fn target_config(&self, access: &Access) -> Value {
        let scheme = if access.security == Security::ClientCertificate { "smtps" } else { "smtp" };
        json!({
            "url": format!("{scheme}://127.0.0.1:{}", access.port), "starttls": access.is_tls(),
            "from": "shop@example.com", "to": ["ann@example.com"], "subject": access.name,
        })
    }

    fn target_promise(&self) -> Promise {
        Promise::AtLeastOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        self.0.records(access)
    }

    fn bad_record(&self) -> Vec<u8> {
        b"forbidden".to_vec()
    }
}

#[test]
#[ignore = "needs aiosmtpd"]
fn mail_fulfils_the_contract() {
    Contract::of(&Smtp::start()).target().run();
}

#[test]
#[ignore = "needs aiosmtpd"]
fn an_event_adds_no_header_or_recipient_and_plain_text_needs_consent() {
    let server = Smtp::start();
    let cluster = Cluster::start();
    let subject = "=?utf-8?b?eA==?= 订单\r\nBcc: eve@example.com";
    let recipients =
        ["a@example.com, b@example.com", "unknown@example.com", "张三 <grey@example.com>"];
    cluster.publish("mails", recipients.map(|to| json!({"to": to, "subject": subject})));
    let mut config = json!({
        "url": server.url(), "from": "shop@example.com", "to": "$.data.to", "bcc": "log@example.com",
        "subject": "$.data.subject", "body": "a\r\n.\r\nb",
    });
    script::save_target(&cluster, "mails", "mail", &config);
    cluster.wait_for_reason("mails", "STARTTLS");
    config["starttls"] = false.into();
    script::save_target(&cluster, "mails", "mail", &config);
    let mail = cluster.wait("mails", "a mail", || server.envelopes().pop());
    assert_eq!(mail["to"], json!(["grey@example.com", "log@example.com"]));
    assert_eq!(mail["Subject"], subject.replace("\r\n", "  "));
    assert_eq!((&mail["Bcc"], &mail["text"]), (&Value::Null, &config["body"]));
    assert!(mail["Message-ID"].as_str().unwrap().ends_with("@example.com>"), "{mail}");
    let dead = script::dead_letters(&cluster, "mails", 2);
    assert!(dead.contains("one address") && dead.contains("user unknown"), "{dead}");
}
