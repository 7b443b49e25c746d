//! A client for the catalogue, and producers and consumers to discover.

use std::fmt::Debug;
use std::net::SocketAddr;

use integration_tests::ask;
use integration_tests::cluster::{PATIENCE, Standalone, wait_until};
use integration_tests::shell::{self, Shell};
use integration_tests::wire::{Wire, success};
use protocol::header::send::Send;
use protocol::request::RequestCode;
use reqwest::blocking::Client;
use serde_json::{Value, json};
use tempfile::TempDir;

/// The HTTP API of a proxy, as the user of a shell.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) shell: Shell,
    http: Client,
}

/// A standalone server with the bus `shop` and the topic `orders`, which has two queues.
pub(super) fn start() -> ((Standalone, TempDir), Api) {
    let (server, shell) = shell::start(&[]);
    wait_until("the bus", || shell.run("event bus create shop", "").status.success());
    Wire::connect(server.0.broker).unwrap().ask(&ask::topic("orders", 2)).unwrap();
    wait_until("the topic", || shell.run("topic show orders", "").status.success());
    (server, Api::new(shell))
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The given fields of each item, joined by spaces. Null fields are left out.
pub(super) fn lines(list: &Value, fields: &[&str]) -> Vec<String> {
    let line = |item: &Value| {
        let cells = fields.iter().map(|field| &item[field]).filter(|it| !it.is_null());
        cells
            .map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned))
            .collect::<Vec<_>>()
            .join(" ")
    };
    items(list).map(line).collect()
}

/// Waits until `read` returns the expected value. After a timeout, the output has the last other values.
#[track_caller]
pub(super) fn becomes<T: PartialEq<E> + PartialEq + Debug, E: Debug>(
    expected: E,
    mut read: impl FnMut() -> T,
) {
    let mut last = None;
    wait_until(&format!("{expected:?}"), || {
        let value = read();
        let is_done = value == expected;
        if !is_done && last.as_ref() != Some(&value) {
            println!("found {value:?}");
        }
        last = Some(value);
        is_done
    });
}

impl Api {
    pub(crate) fn new(shell: Shell) -> Self {
        // This fails only if a provider is already installed.
        let _ = remoting::tls::crypto_provider().install_default();
        Self { shell, http: Client::builder().no_proxy().timeout(2 * PATIENCE).build().unwrap() }
    }

    pub(super) fn text(
        &self,
        method: &str,
        path: &str,
        media_type: &str,
        body: &str,
    ) -> (u16, String) {
        let url = format!("http://{}{path}", self.shell.proxy);
        let mut request = self.http.request(method.parse().unwrap(), url);
        if let Some((name, secret)) = self.shell.user {
            request = request.basic_auth(name, Some(secret));
        }
        let response =
            request.header("content-type", media_type).body(body.to_owned()).send().unwrap();
        (response.status().as_u16(), response.text().unwrap())
    }

    pub(crate) fn call(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, text) = self.text(method, path, "application/json", &body);
        (status, serde_json::from_str(&text).unwrap_or_default())
    }

    /// The body of the answer, which may be an error.
    pub(crate) fn get(&self, path: &str) -> Value {
        self.call("GET", path, &Value::Null).1
    }

    pub(super) fn show(&self, channel: &str, name: &str) -> Value {
        self.get(&format!("/v1/catalog/type?channel={channel}&type={name}"))
    }

    pub(super) fn put_event(&self, bus: &str, source: &str, name: &str, data: &Value) {
        let event =
            json!({"specversion": "1.0", "id": "1", "source": source, "type": name, "data": data});
        let path = format!("/v1/buses/{bus}/events");
        let (status, text) =
            self.text("POST", &path, "application/cloudevents+json", &event.to_string());
        assert_eq!(status, 202, "{text}");
    }

    /// Makes `group` a consumer of `topic`.
    pub(super) fn receive(&self, group: &str, topic: &str, filter: &str) {
        let path = format!("/v1/groups/{group}/receive?topic={topic}&filter={filter}");
        becomes(200, || self.call("POST", &path, &Value::Null).0);
    }

    /// One line for each type: its messages, producers and consumers.
    pub(super) fn summary(&self) -> Vec<String> {
        let line = |row: &Value| {
            let channel = row["channel"].as_str().unwrap();
            let name = row["type"].as_str().unwrap();
            let it = self.show(channel, name);
            let [from, to] = ["producers", "consumers"]
                .map(|list| lines(&it[list], &["kind", "name"]).join(", "));
            format!("{channel}/{name} {} from {from} to {to}", it["traffic"]["messages"])
        };
        items(&self.get("/v1/catalog/types")["items"]).map(line).collect()
    }
}

/// Sends messages with these tags and bodies over remoting, without waiting in between.
pub(super) fn send<T: AsRef<str>, B: ToString>(
    broker: SocketAddr,
    group: &str,
    topic: &str,
    messages: impl IntoIterator<Item = (T, B)>,
) {
    let mut wire = Wire::connect(broker).unwrap();
    let mut messages = messages.into_iter().peekable();
    while messages.peek().is_some() {
        let mut count = 0;
        for (tag, body) in messages.by_ref().take(256) {
            let properties = format!("TAGS\u{1}{}\u{2}", tag.as_ref());
            let properties = (!tag.as_ref().is_empty()).then_some(properties.as_str());
            let header = Send { properties, ..Send::plain(group, topic, count % 2) };
            wire.push(ask::send(
                RequestCode::SendMessageV2,
                &header,
                body.to_string().into_bytes(),
            ));
            count += 1;
        }
        wire.flush().unwrap();
        for _ in 0..count {
            success(RequestCode::SendMessageV2.to_wire(), wire.receive().unwrap()).unwrap();
        }
    }
}
