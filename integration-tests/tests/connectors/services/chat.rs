//! The chat targets against mocks of their services.

use connector::percent_encode;
use serde_json::{Value, json};

use super::script::{self, Script};
use crate::contract::{Access, Case, Contract, PASSWORD, Promise, Role, Security, Server, Target};
use crate::support::{Cluster, manual};

struct Chat(&'static str, Script);

impl Chat {
    fn start(service: &'static str) -> Self {
        Self(service, Script::start("python3", "chat_server.py", &[]))
    }
}

impl Server for Chat {
    fn type_name(&self) -> &'static str {
        self.0
    }

    fn port(&self, security: Security) -> u16 {
        self.1.port(security)
    }

    fn restart(&self) {
        self.1.daemon.restart();
    }

    fn create(&self, _: &Access) {}

    fn auth(&self, access: &Access) -> Value {
        let server = script::url(access);
        let name = percent_encode(&access.name);
        let url = format!("{server}/{}/{name}/{}", self.0, access.password);
        json!({"type": "url", "url": url, "secret": access.password})
    }

    fn example(&self, cluster: &Cluster) {
        let url = format!("{}/{}/example/{PASSWORD}", self.1.url(), self.0);
        let kind = format!("type: {}", self.0);
        let documented = "https://chat.example.com/robot/send?access_token=TOKEN";
        let replacements =
            [(documented, &*url), ("SIGNING_SECRET", PASSWORD), ("type: dingtalk", &*kind)];
        cluster.apply(&manual::example("chat.md", &replacements));
        cluster.publish("alerts", [r#"{"host":"db1","problem":"<at id=all> <@all> <!channel>"}"#]);
        let text = cluster.wait("notify", "a message", || self.1.received("example").pop());
        assert!(text.starts_with("**db1**: ") && text.contains("channel"), "{text}");
        assert!(["<at", "<@", "<!"].iter().all(|markup| !text.contains(markup)), "{text}");
        // The other services ask for a pause of a minute or more.
        if matches!(self.0, "slack" | "feishu") {
            cluster.publish("alerts", [r#"{"host":"db1","problem":"hurried"}"#]);
            cluster.wait("notify", "a message after the pause", || {
                self.1.received("example").len() == 2
            });
        }
    }

    fn is_verbatim(&self) -> bool {
        true
    }

    fn skips(&self, _: Role, case: Case) -> Option<&'static str> {
        match case {
            Case::Binary => Some("a message is text"),
            Case::WrongPassword | Case::ClientCertificate | Case::Tls => {
                Some("a webhook cannot be checked without posting; see the test of wrong tokens")
            }
            _ => None,
        }
    }

    fn burst(&self) -> u64 {
        20
    }
}

impl Target for Chat {
    fn target_config(&self, _: &Access) -> Value {
        json!({"perMinute": 60_000})
    }

    fn target_promise(&self) -> Promise {
        Promise::AtLeastOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        self.1.records(access)
    }

    fn bad_record(&self) -> Vec<u8> {
        b"forbidden".to_vec()
    }
}

#[test]
#[ignore = "needs Python"]
fn dingtalk_fulfils_the_contract() {
    Contract::of(&Chat::start("dingtalk")).target().run();
}

#[test]
#[ignore = "needs Python"]
fn feishu_fulfils_the_contract() {
    Contract::of(&Chat::start("feishu")).target().run();
}

#[test]
#[ignore = "needs Python"]
fn wecom_fulfils_the_contract() {
    Contract::of(&Chat::start("wecom")).target().run();
}

#[test]
#[ignore = "needs Python"]
fn slack_fulfils_the_contract() {
    Contract::of(&Chat::start("slack")).target().run();
}

#[test]
#[ignore = "needs Python"]
fn wrong_tokens_and_unknown_authorities_make_a_flow_wait_without_showing_the_url() {
    let Chat(_, server) = Chat::start("slack");
    let cluster = Cluster::start();
    let tls = crate::support::certificates();
    let wrong = crate::contract::WRONG_PASSWORD;
    for service in ["dingtalk", "feishu", "wecom", "slack"] {
        let connect = |token: &str, tls: Value| {
            let port = server.port(Security::ClientCertificate);
            let url = format!("https://127.0.0.1:{port}/{service}/{service}/{token}");
            let auth = json!({"type": "url", "url": url, "secret": PASSWORD});
            cluster.apply(
                &json!({"connections": [{"name": service, "auth": auth, "tls": tls}]}).to_string(),
            );
        };
        connect(PASSWORD, json!({"authority": tls.other_authority}));
        cluster.publish(service, ["hello"]);
        let source = json!({"type": "rocketmq", "config": {"topic": service, "start": "earliest"}});
        let target = json!({"name": "out", "type": service, "connection": service});
        script::save_flow(&cluster, service, &source, &target);
        let mut shown = cluster.wait_for_reason(service, "certificate");
        connect(wrong, tls.identifying());
        shown += &cluster.wait_for_reason(service, "token");
        connect(PASSWORD, tls.identifying());
        cluster.wait(service, "the message", || server.received(service) == ["hello"]);
        shown +=
            &(cluster.ok(&format!("flow test --stored {service} -o json"), "") + &cluster.logs());
        assert!(!shown.contains(wrong) && !shown.contains(PASSWORD), "{shown}");
        script::dead_letters(&cluster, service, 0);
    }
}

#[test]
#[ignore = "needs Python"]
fn all_flows_of_a_proxy_share_the_rate_limit_of_a_robot() {
    let Chat(_, server) = Chat::start("slack");
    let cluster = Cluster::start();
    let auth = json!({"type": "url", "url": format!("{}/slack/shared/{PASSWORD}", server.url())});
    cluster.apply(&json!({"connections": [{"name": "robot", "auth": auth}]}).to_string());
    cluster.publish("alerts", ["hello"]);
    let source = json!({"type": "rocketmq", "config": {"topic": "alerts", "start": "earliest"}});
    let target =
        json!({"name": "out", "type": "slack", "connection": "robot", "config": {"perMinute": 1}});
    script::save_flow(&cluster, "first", &source, &target);
    cluster.wait("first", "the message", || server.received("shared").len() == 1);
    script::save_flow(&cluster, "second", &source, &target);
    cluster.wait_for_reason("second", "perMinute");
}
