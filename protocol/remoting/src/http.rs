//! The HTTP router, which maps a method and a path to an async handler.
//!
//! ```
//! use remoting::http::{Method, Reply, Router, StatusCode};
//!
//! let routes = Router::new()
//!     .get("/v1/buses/{bus}", async |request| {
//!         Reply::json(StatusCode::OK, &serde_json::json!({ "bus": request.param("bus") }))
//!     })
//!     .route(Method::POST, "/v1/buses/{bus}/events", 4 << 20, async |request| {
//!         Reply::text(StatusCode::ACCEPTED, format!("{} bytes", request.body.len()))
//!     })
//!     .get("/console/{*file}", async |request| Reply::text(StatusCode::OK, request.param("file")));
//! ```

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use ::http::header::{CONTENT_TYPE, HeaderValue};
pub use ::http::{HeaderMap, Method, StatusCode, header};
use bytes::Bytes;
use futures_util::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;

use crate::audit;

mod binding;
mod body;
mod health;
mod hosts;
mod request_body;
mod serve;

pub use binding::{ADDRESS_KEY, API_KEY, BadBinding, Binding, KEYS, PORT_KEY};
pub use body::Body;
pub use health::Health;
pub use hosts::{HOSTS_KEY, Hosts, is_webhook_origin};
pub use serve::{HttpServer, serve_connection};

/// The request that a handler receives.
#[derive(Debug, Clone)]
pub struct Request {
    pub method: Method,
    /// The path as it was sent, still percent-encoded.
    pub path: String,
    /// The decoded values of the route's `{name}` parameters.
    pub params: Vec<(String, String)>,
    /// The decoded names and values of the query string.
    pub query: Vec<(String, String)>,
    pub headers: HeaderMap,
    /// The client's address. Behind a load balancer, it comes from the PROXY protocol header, if that is trusted.
    pub peer: SocketAddr,
    /// The address that the client connected to.
    pub local: SocketAddr,
    /// The body, which never exceeds the limit of the route.
    pub body: Bytes,
}

impl Request {
    /// The value of the path parameter `{name}`, or an empty string if the route has no such parameter.
    pub fn param(&self, name: &str) -> &str {
        value_of(&self.params, name).unwrap_or_default()
    }

    /// The first value of the query parameter `name`.
    pub fn query(&self, name: &str) -> Option<&str> {
        value_of(&self.query, name)
    }

    /// The value of a header, or `None` if it is missing or is not ASCII text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Parses the body as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Refused> {
        serde_json::from_slice(&self.body).map_err(|error| {
            let message = format!("the request body is not valid JSON: {error}");
            Refused::new(StatusCode::BAD_REQUEST, message)
        })
    }
}

fn value_of<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

/// An error response, with a message that tells the client what to do. A handler can return it with `?`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    pub status: StatusCode,
    pub message: String,
}

impl Refused {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }
}

impl From<Refused> for Reply {
    fn from(refused: Refused) -> Self {
        Self::error(refused.status, refused.message)
    }
}

impl From<Result<Self, Refused>> for Reply {
    fn from(outcome: Result<Self, Refused>) -> Self {
        outcome.unwrap_or_else(Self::from)
    }
}

/// The response that a handler returns.
#[derive(Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Body,
}

impl Reply {
    pub fn new(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Self {
        let headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static(content_type))]);
        Self { status, headers, body: Body::whole(body.into()) }
    }

    /// A response without a body.
    pub fn empty(status: StatusCode) -> Self {
        Self { status, headers: HeaderMap::new(), body: Body::whole(Bytes::new()) }
    }

    pub fn text(status: StatusCode, text: impl Into<String>) -> Self {
        Self::new(status, "text/plain; charset=utf-8", text.into())
    }

    pub fn json(status: StatusCode, value: &impl Serialize) -> Self {
        match serde_json::to_vec(value) {
            Ok(json) => Self::new(status, "application/json", json),
            Err(error) => Self::error(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("cannot serialize the response as JSON: {error}"),
            ),
        }
    }

    /// A JSON error response with the default code for `status`. `message` should state the problem and the remedy.
    pub fn error(status: StatusCode, message: impl Into<String>) -> Self {
        let message = message.into();
        let code = error_code(status);
        Self::json(status, &serde_json::json!({"error": message, "code": code, "values": {}}))
    }

    /// A response whose body is streamed from `pieces`. The body ends at the first error.
    pub fn stream(
        status: StatusCode,
        content_type: &'static str,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> Self {
        Self { body: Body::stream(pieces), ..Self::new(status, content_type, Bytes::new()) }
    }

    /// Converts the reply to a response for `hyper`.
    pub fn into_response(self) -> ::http::Response<Body> {
        let mut response = ::http::Response::new(self.body);
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        response
    }

    /// Appends a header. An invalid header value is ignored.
    pub fn with_header(mut self, name: header::HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.append(name, value);
        }
        self
    }
}

/// The `code` of an error that has no more specific one.
pub fn error_code(status: StatusCode) -> &'static str {
    match status.as_u16() {
        401 => "signInRequired",
        403 => "denied",
        404 => "notFound",
        409 => "conflict",
        413 => "tooLarge",
        429 => "tooManyRequests",
        _ if status.is_client_error() => "invalid",
        501 => "unsupported",
        502..=504 => "unavailable",
        _ => "internal",
    }
}

type Answering = Pin<Box<dyn Future<Output = Reply> + Send>>;
type Handler = Arc<dyn Fn(Request) -> Answering + Send + Sync>;

/// One entry of the route table.
#[derive(Clone)]
struct Route {
    /// `None` matches every method that has no route of its own.
    method: Option<Method>,
    pattern: &'static str,
    body_bytes_max: usize,
    handler: Handler,
    /// The runtime for the handler. `None` means the runtime of the connection.
    runtime: Option<Handle>,
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method.as_ref().map_or("*", Method::as_str), self.pattern)
    }
}

/// The table of routes. In a pattern, `{name}` matches one path segment, and a final `{*name}` matches the rest of the
/// path. Clones share the handlers.
#[derive(Debug, Clone, Default)]
pub struct Router {
    routes: Vec<Route>,
    /// Maps a path to an index in `by_path`, which lists the indexes in `routes` for that pattern, one for each method.
    paths: matchit::Router<usize>,
    by_path: Vec<(&'static str, Vec<usize>)>,
}

/// The result of a route lookup.
enum Found<'a> {
    Route(&'a Route, Vec<(String, String)>),
    /// The path exists only for these other methods.
    OtherMethods(String),
    Nothing,
}

impl Router {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a GET route, whose requests have no body.
    pub fn get<F, A>(self, pattern: &'static str, handler: F) -> Self
    where
        F: Fn(Request) -> A + Send + Sync + 'static,
        A: Future<Output: Into<Reply>> + Send + 'static,
    {
        self.route(Method::GET, pattern, 0, handler)
    }

    /// Adds a route whose requests have a body of at most `body_bytes_max`.
    /// If `method` is `None`, it matches any method.
    ///
    /// If the client disconnects, the handler is cancelled at its current await point. It must not block the thread.
    ///
    /// # Panics
    /// Panics if the pattern is malformed or conflicts with another one. Patterns are constants, so this is a bug.
    pub fn route<F, A>(
        mut self,
        method: impl Into<Option<Method>>,
        pattern: &'static str,
        body_bytes_max: usize,
        handler: F,
    ) -> Self
    where
        F: Fn(Request) -> A + Send + Sync + 'static,
        A: Future<Output: Into<Reply>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |request| {
            let answering = handler(request);
            Box::pin(async move { answering.await.into() })
        });
        self.add(Route { method: method.into(), pattern, body_bytes_max, handler, runtime: None });
        self
    }

    /// Adds the routes of `other`. If both routers have the same method and pattern, the route of `self` is kept.
    pub fn merge(mut self, other: &Self) -> Self {
        for route in &other.routes {
            self.add(route.clone());
        }
        self
    }

    /// Runs `guard` before the handler of each existing route. If the guard yields a reply, the handler is skipped.
    /// If it returns an audit entry, the entry records the status of the response.
    pub fn guarded<F, A>(mut self, guard: F) -> Self
    where
        F: Fn(&Request) -> (A, Option<audit::Entry>) + Send + Sync + 'static,
        A: Future<Output = Option<Reply>> + Send + 'static,
    {
        let guard = Arc::new(guard);
        for route in &mut self.routes {
            let handler = route.handler.clone();
            let guard = guard.clone();
            route.handler = Arc::new(move |request| {
                let (asked, entry) = guard(&request);
                let handler = handler.clone();
                Box::pin(async move {
                    let reply = match asked.await {
                        Some(reply) => reply,
                        None => handler(request).await,
                    };
                    if let Some(entry) = entry {
                        entry.answered_over_http(reply.status);
                    }
                    reply
                })
            });
        }
        self
    }

    fn add(&mut self, route: Route) {
        let known = self.by_path.iter().position(|(pattern, _)| *pattern == route.pattern);
        let at = known.unwrap_or_else(|| {
            let at = self.by_path.len();
            if let Err(error) = self.paths.insert(route.pattern, at) {
                panic!("the route {} cannot be added: {error}", route.pattern);
            }
            self.by_path.push((route.pattern, Vec::new()));
            at
        });
        let of_path = &mut self.by_path[at].1;
        if of_path.iter().all(|at| self.routes[*at].method != route.method) {
            of_path.push(self.routes.len());
            self.routes.push(route);
        }
    }

    fn find(&self, method: &Method, path: &str) -> Found<'_> {
        let Ok(found) = self.paths.at(path) else { return Found::Nothing };
        let routes = || self.by_path[*found.value].1.iter().map(|at| &self.routes[*at]);
        let with = |method: &Method| routes().find(|route| route.method.as_ref() == Some(method));
        // HEAD falls back to the GET route. The HTTP server omits the body.
        let route = with(method).or_else(|| with(&Method::GET).filter(|_| *method == Method::HEAD));
        let Some(route) = route.or_else(|| routes().find(|route| route.method.is_none())) else {
            let methods: Vec<&str> =
                routes().flat_map(|route| &route.method).map(Method::as_str).collect();
            return Found::OtherMethods(methods.join(", "));
        };
        let params = found.params.iter().map(|(name, value)| (name.to_owned(), decoded(value)));
        Found::Route(route, params.collect())
    }
}

/// Percent-decodes `text`, and replaces invalid UTF-8.
fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Parses and decodes a query string such as `a=1&b=2`.
fn pairs(query: &str) -> Vec<(String, String)> {
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_leads_to_its_route() {
        let done = async |_| Reply::empty(StatusCode::OK);
        let router = Router::new()
            .get("/topics", done)
            .route(Method::POST, "/topics", 10, done)
            .get("/topics/{topic}", done)
            .get("/files/{*file}", done);
        for (method, path, expected) in [
            (Method::GET, "/topics", "GET /topics []"),
            (Method::HEAD, "/topics", "GET /topics []"),
            (Method::POST, "/topics", "POST /topics []"),
            (Method::GET, "/topics/a%2Fb%20c", r#"GET /topics/{topic} [("topic", "a/b c")]"#),
            (Method::GET, "/files/css/a.css", r#"GET /files/{*file} [("file", "css/a.css")]"#),
            (Method::DELETE, "/topics", "only GET, POST"),
            (Method::GET, "/topics/a/b", "nothing"),
            (Method::GET, "*", "nothing"),
        ] {
            let found = match router.find(&method, path) {
                Found::Route(route, params) => format!("{route:?} {params:?}"),
                Found::OtherMethods(methods) => format!("only {methods}"),
                Found::Nothing => "nothing".to_owned(),
            };
            assert_eq!(found, expected, "{method} {path}");
        }
    }

    #[test]
    fn what_is_merged_does_not_replace_what_is_there() {
        let answer = |text| move |_| std::future::ready(Reply::text(StatusCode::OK, text));
        let own = Router::new().route(Method::GET, "/a", 1, answer("own"));
        let other =
            Router::new().route(Method::GET, "/a", 2, answer("other")).get("/b", answer("b"));
        let merged = own.merge(&other);
        assert_eq!(merged.routes.len(), 2);
        assert_eq!(merged.routes[0].body_bytes_max, 1);
    }

    #[test]
    fn the_query_is_decoded() {
        let expected = [("a", "1 2"), ("b", ""), ("ü", "=&")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(pairs("a=1+2&b&&%C3%BC=%3D%26"), expected);
    }
}
