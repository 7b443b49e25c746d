//! A client of the HTTP API that checks every answer against the OpenAPI document.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::sync::LazyLock;

use integration_tests::cluster::PATIENCE;
use reqwest::blocking::{Client, Response};
use reqwest::header::HeaderMap;
use serde_json::Value;

use crate::document;

pub(crate) static HTTP: LazyLock<Client> = LazyLock::new(|| {
    // This fails only if a provider is already installed.
    let _ = remoting::tls::crypto_provider().install_default();
    // The test servers make their own certificates.
    let builder = Client::builder().no_proxy().danger_accept_invalid_certs(true);
    builder.redirect(reqwest::redirect::Policy::none()).timeout(2 * PATIENCE).build().unwrap()
});

/// The API of one proxy, as one caller sees it.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    base: String,
    user: Option<(String, String)>,
    headers: Vec<(&'static str, String)>,
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) bytes: Vec<u8>,
}

impl Api {
    pub(crate) fn new(proxy: SocketAddr) -> Self {
        Self { base: format!("http://{proxy}"), user: None, headers: Vec::new() }
    }

    pub(crate) fn over_tls(&self) -> Self {
        Self { base: self.base.replace("http:", "https:"), ..self.clone() }
    }

    /// The same client with Basic authentication.
    pub(crate) fn as_user(&self, name: &str, secret: &str) -> Self {
        Self { user: Some((name.to_owned(), secret.to_owned())), ..self.clone() }
    }

    pub(crate) fn with_header(&self, name: &'static str, value: &str) -> Self {
        let mut api = self.clone();
        api.headers.push((name, value.to_owned()));
        api
    }

    /// Sends a GET request. `path` begins with `/v1` and may have a query.
    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Answer {
        self.send("GET", path, &Value::Null)
    }

    /// Sends a request with a JSON body, or without a body if it is null.
    #[track_caller]
    pub(crate) fn send(&self, method: &str, path: &str, body: &Value) -> Answer {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.send_bytes(method, path, "application/json", body)
    }

    #[track_caller]
    pub(crate) fn send_bytes(
        &self,
        method: &str,
        path: &str,
        media_type: &str,
        body: impl Into<Vec<u8>>,
    ) -> Answer {
        let response = self.open(method, path, media_type, body.into());
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let answer = Answer { status, headers, bytes: response.bytes().unwrap().into() };
        document::check(method, path, status, answer.header("content-type"), &answer.bytes);
        answer
    }

    /// Opens a stream of JSON lines. If the stream fails, its last line is the error.
    #[track_caller]
    pub(crate) fn lines(&self, path: &str) -> impl Iterator<Item = Value> + Send + use<> {
        let response = self.open("GET", path, "", Vec::new());
        let path = path.to_owned();
        assert_eq!(response.status(), 200, "{path}: {:?}", response.text());
        BufReader::new(response).lines().map_while(Result::ok).map(move |line| {
            document::check("GET", &path, 200, document::LINES, line.as_bytes());
            serde_json::from_str(&line).unwrap()
        })
    }

    /// Sends a request, and neither reads nor checks the body of the answer.
    #[track_caller]
    pub(crate) fn open(
        &self,
        method: &str,
        path: &str,
        media_type: &str,
        body: Vec<u8>,
    ) -> Response {
        let mut request = HTTP.request(method.parse().unwrap(), format!("{}{path}", self.base));
        if let Some((name, secret)) = &self.user {
            request = request.basic_auth(name, Some(secret));
        }
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        if !body.is_empty() {
            request = request.header("content-type", media_type).body(body);
        }
        request.send().unwrap()
    }
}

impl Answer {
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }

    /// The body as JSON, or null if it is empty.
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        if self.bytes.is_empty() {
            Value::Null
        } else {
            serde_json::from_slice(&self.bytes).unwrap()
        }
    }

    /// The JSON of an answer that must be a success.
    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert!((200..300).contains(&self.status), "{} {}", self.status, self.text());
        self.json()
    }

    /// The JSON of an answer that must be an error with this status and code.
    #[track_caller]
    pub(crate) fn error(&self, status: u16, code: &str) -> Value {
        let error = self.json();
        assert_eq!((self.status, error["code"].as_str()), (status, Some(code)), "{error}");
        error
    }

    /// The value of a header, or the empty string.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}
