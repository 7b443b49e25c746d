//! The HTTP client for targets and OAuth servers. It applies the address policy, follows no redirects, and reads only
//! the beginning of a response.

mod pool;
pub(crate) mod resolver;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::error::Error;
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use events::address::Policy;
use events::rule::{CONCURRENCY_MAX, Tls};
use http::header::{ACCEPT, AUTHORIZATION};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use http_body_util::BodyExt as _;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use remoting::clock;
use reqwest::Url;
use rustls::{ClientConfig, RootCertStore};

use crate::sink::SinkError;
use crate::tls;
use pool::{Pool, SendError};
use resolver::Resolver;

/// Idle connections are closed after this time. Most servers close them after a minute or more.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of servers to which idle connections are kept.
const SERVERS_MAX: usize = 4096;
/// The maximum number of cached connection pools. Targets with the same timeout and TLS settings share a pool.
const POOLS_MAX: usize = 4096;
/// The number of bytes that are read of a response body. An OAuth token with many claims has to fit.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// An HTTP/2 connection is pinged after this time without a response, and closed if the ping also takes this long.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// The connect timeout is divided among the addresses of a host. With less than this, a host with many addresses
/// would get too little time for each of them.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(4);
/// The time limit for resolving a host that is reached through an outgoing proxy.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A parsed URL. If its host is an IP address, the address policy allows it.
#[derive(Clone)]
pub(crate) struct Endpoint {
    /// The URL without user name and password. Only its query may be changed.
    pub(crate) url: Url,
    /// The scheme, host and port.
    server: Arc<str>,
    /// The `Authorization` header for the user name and password that the URL contained.
    user: Option<HeaderValue>,
    /// The outgoing proxy that the environment specifies for this URL.
    proxy: Option<Intercept>,
}

pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) endpoint: Endpoint,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

pub(crate) type Response = http::Response<reqwest::Body>;

/// The HTTP connections of this process to targets.
#[derive(Debug)]
pub(crate) struct HttpClient {
    pub(crate) resolver: Resolver,
    proxies: Matcher,
    /// The trusted certificate authorities. They are loaded on first use, because there are more than a hundred.
    roots: OnceLock<RootCertStore>,
    pools: Mutex<Cache<PoolKey, Pool>>,
    /// The servers that may have idle connections.
    servers: Mutex<Cache<Arc<str>, ()>>,
    /// Recent results of [`Self::needs_proxy`].
    proxied_hosts: Mutex<Cache<LookupKey, Result<bool, SinkError>>>,
}

/// A host name and the time limit of its lookup. The limit is part of the key, so that a target with a very short
/// timeout cannot make the name count as unresolvable for other targets.
type LookupKey = (String, Duration);

/// The settings that are fixed for each pool. Requests with equal settings share connections.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct PoolKey {
    timeout: Duration,
    tls: Tls,
    is_https: bool,
    is_proxied: bool,
    keeps_idle: bool,
}

impl PoolKey {
    fn connect_timeout(&self) -> Duration {
        self.timeout.max(CONNECT_TIMEOUT_MIN)
    }

    /// The maximum number of idle connections to one server.
    fn idle_max(&self) -> usize {
        if self.keeps_idle { CONCURRENCY_MAX as usize } else { 0 }
    }
}

impl HttpClient {
    /// Creates a client that uses the outgoing proxies from `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`.
    pub(crate) fn new(policy: Policy) -> Self {
        Self {
            resolver: Resolver::new(policy),
            proxies: Matcher::from_env(),
            roots: OnceLock::new(),
            pools: Mutex::new(Cache::new(POOLS_MAX)),
            servers: Mutex::new(Cache::new(SERVERS_MAX)),
            proxied_hosts: Mutex::new(Cache::new(SERVERS_MAX)),
        }
    }

    /// Parses a URL. An IP address in the URL is checked here, because it never reaches the resolver.
    pub(crate) fn endpoint(&self, text: &str) -> Result<Endpoint, SinkError> {
        // `Uri` rejects spaces, control characters and missing slashes, which `Url` would silently repair.
        let uri: Uri = text.parse().map_err(|error| invalid_url(&error))?;
        let (Some("http" | "https"), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err(invalid_url(&"it must begin with http:// or https://"));
        };
        let user = authority.as_str().rsplit_once('@').map(|(user, _)| basic_auth(user));
        let mut url = Url::parse(text).map_err(|error| invalid_url(&error))?;
        let removed = url.set_username("").and_then(|()| url.set_password(None));
        removed.map_err(|()| invalid_url(&"it has no host"))?;
        // `Url` has converted other notations, such as `0x7f.1`, to the IP address that the client will connect to.
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = match host.parse() {
            Ok(address) => self.resolver.check(host, address)?.is_loopback(),
            Err(_) => host.trim_end_matches('.').rsplit('.').next() == Some("localhost"),
        };
        let server = format!("{}://{}", url.scheme(), url.authority());
        let proxy = self.proxies.intercept(&server.parse().map_err(|error| invalid_url(&error))?);
        let is_http =
            |proxy: &Intercept| matches!(proxy.uri().scheme_str(), Some("http" | "https"));
        let proxy = proxy.filter(|proxy| !is_loopback && is_http(proxy));
        Ok(Endpoint { url, server: server.into(), user, proxy })
    }

    /// Sends a request and returns the head of the response. The caller must enforce `timeout`; this function only
    /// divides it among the addresses of the host, so that an unresponsive address leaves time for the next one.
    pub(crate) async fn send(
        &self,
        request: Request,
        timeout: Duration,
        tls: Tls,
    ) -> Result<Response, SinkError> {
        let Request { method, endpoint, mut headers, body } = request;
        let Endpoint { url, server, user, mut proxy } = endpoint;
        if proxy.is_some()
            && let Some(host) = url.domain()
            && !Box::pin(self.needs_proxy(host, timeout)).await?
        {
            proxy = None;
        }
        let now = clock::instant();
        let keeps_idle = self.servers.lock().insert(server.clone(), (), now);
        let is_https = url.scheme() == "https";
        let is_proxied = proxy.is_some();
        let key = PoolKey { timeout, tls, is_https, is_proxied, keeps_idle };
        let pool = self.pool(key, proxy.as_ref(), now)?;
        if let Some(user) = user {
            headers.entry(AUTHORIZATION).or_insert(user);
        }
        headers.entry(ACCEPT).or_insert_with(|| HeaderValue::from_static("*/*"));
        let mut request = http::Request::new(body);
        *request.uri_mut() = String::from(url).try_into().map_err(|error| invalid_url(&error))?;
        (*request.method_mut(), *request.headers_mut()) = (method, headers);
        let response = pool.send(request).await.map_err(|SendError { is_connect, cause }| {
            let what = if is_connect { "cannot connect to" } else { "no response from" };
            let through = if is_proxied { " through the outgoing proxy" } else { "" };
            failure(&format!("{what} {server}{through}"), &*cause)
        })?;
        // The target has not seen this request, so the status must not turn the event into a dead letter.
        if is_proxied && response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
            return Err(SinkError::retryable(
                "the outgoing proxy rejected the credentials in its URL (407)",
            ));
        }
        Ok(response)
    }

    /// Opens and closes a connection to the server of a URL, unless an outgoing proxy stands in between.
    pub(crate) async fn reach(&self, url: &str) -> Result<(), SinkError> {
        let Endpoint { url, server, proxy: None, .. } = self.endpoint(url)? else { return Ok(()) };
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_or_known_default().unwrap_or_default();
        let addresses = self.resolver.allowed_addresses(host).await?;
        let addresses: Vec<SocketAddr> =
            addresses.into_iter().map(|it| (it, port).into()).collect();
        let connecting = tokio::net::TcpStream::connect(&addresses[..]);
        let connected = tokio::time::timeout(CONNECT_TIMEOUT_MIN, connecting).await;
        let connected = connected.unwrap_or_else(|elapsed| Err(elapsed.into()));
        connected
            .map(drop)
            .map_err(|error| SinkError::retryable(format!("cannot connect to {server}: {error}")))
    }

    /// Applies the address policy to a host name before a request goes to the outgoing proxy. The proxy may pick any
    /// address of the host, so all of them must be allowed. A name that cannot be resolved here is left to the proxy.
    /// Returns false if the host is this machine, which is always contacted directly.
    async fn needs_proxy(&self, host: &str, timeout: Duration) -> Result<bool, SinkError> {
        let key = (host.to_owned(), LOOKUP_TIMEOUT.min(timeout / 2));
        if let Some((known, checked)) = self.proxied_hosts.lock().entries.get_mut(&key) {
            let now = clock::instant();
            if now.duration_since(*checked) < IDLE_TIMEOUT {
                return known.clone();
            }
            // Other attempts use the previous result while this one repeats the lookup.
            *checked = now;
        }
        let lookup = (self.resolver.lookup)(host.to_owned());
        let result = match tokio::time::timeout(key.1, lookup).await {
            Ok(Ok(found)) => {
                let checked = found.into_iter().map(|address| self.resolver.check(host, address));
                let checked: Result<Vec<IpAddr>, _> = checked.collect();
                checked.map(|addresses| !addresses.iter().any(IpAddr::is_loopback))
            }
            Ok(Err(_)) | Err(_) => Ok(true),
        };
        self.proxied_hosts.lock().insert(key, result.clone(), clock::instant());
        result
    }

    /// Builds the TLS configuration for the settings of a connection.
    pub(crate) fn tls_config(&self, settings: &Tls) -> Result<ClientConfig, SinkError> {
        let system = || {
            self.roots.get_or_init(|| Arc::unwrap_or_clone(remoting::tls::system_roots())).clone()
        };
        tls::config(settings, system)
            .map_err(|why| SinkError::retryable(format!("invalid TLS settings: {why}")))
    }

    /// Builds a client for a library that sends its own requests to the server of `url`. It uses no outgoing proxy.
    pub(crate) fn direct(
        &self,
        url: &str,
        timeout: Duration,
        tls: Tls,
    ) -> Result<reqwest::Client, SinkError> {
        self.endpoint(url).map_err(SinkError::retryable)?;
        // The library may also ask an HTTPS server for a token, whatever the scheme of `url` is.
        let key = PoolKey { timeout, tls, is_https: true, is_proxied: false, keeps_idle: true };
        let built = self.builder(&key, None)?.timeout(timeout).build();
        built.map_err(not_created)
    }

    fn pool(
        &self,
        key: PoolKey,
        proxy: Option<&Intercept>,
        now: Instant,
    ) -> Result<Pool, SinkError> {
        let mut pools = self.pools.lock();
        if let Some((pool, used)) = pools.get(&key, now) {
            *used = now;
            return Ok(pool.clone());
        }
        let pool = match proxy {
            Some(_) => Pool::Proxied(self.builder(&key, proxy)?.build().map_err(not_created)?),
            None => Pool::direct(&key, self.resolver.clone(), self.pool_tls_config(&key)?),
        };
        pools.insert(key, pool.clone(), now);
        Ok(pool)
    }

    fn pool_tls_config(&self, key: &PoolKey) -> Result<ClientConfig, SinkError> {
        let mut tls = match key.is_https || key.is_proxied {
            true => self.tls_config(&key.tls)?,
            false => tls::config(&key.tls, RootCertStore::empty).map_err(SinkError::retryable)?,
        };
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(tls)
    }

    fn builder(
        &self,
        key: &PoolKey,
        proxy: Option<&Intercept>,
    ) -> Result<reqwest::ClientBuilder, SinkError> {
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(self.pool_tls_config(key)?)
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(key.connect_timeout())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(key.idle_max())
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_INTERVAL)
            .no_proxy();
        // The default of 30 s would end a slow upload before the target's own timeout.
        #[cfg(target_os = "linux")]
        let builder = builder.tcp_user_timeout(None);
        Ok(match proxy {
            // This pool connects only to the proxy. The operator chose that address, so the policy does not apply.
            Some(proxy) => {
                let all = reqwest::Proxy::all(proxy.uri().to_string()).map_err(not_created)?;
                builder.proxy(match proxy.basic_auth() {
                    Some(user) => all.custom_http_auth(user.clone()),
                    None => all,
                })
            }
            None => builder.dns_resolver(self.resolver.clone()),
        })
    }
}

/// Reads a response body up to [`BODY_BYTES_MAX`]. A connection can be reused only after its whole body was read.
pub(crate) async fn read_body(mut response: Response) -> Result<Vec<u8>, SinkError> {
    let mut body = Vec::new();
    while let Some(chunk) = next_chunk(&mut response).await? {
        let room = BODY_BYTES_MAX - body.len();
        body.extend_from_slice(&chunk[..chunk.len().min(room)]);
        if chunk.len() > room {
            break;
        }
    }
    Ok(body)
}

/// Reads the next part of a response body. Trailers are ignored.
pub(crate) async fn next_chunk(response: &mut Response) -> Result<Option<Bytes>, SinkError> {
    let frame = response.body_mut().frame().await.transpose();
    let frame = frame.map_err(|error| failure("the response is incomplete", &error))?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

fn invalid_url(why: &dyn ToString) -> SinkError {
    SinkError::permanent(format!("the URL is invalid: {}", why.to_string()))
}

fn not_created(error: reqwest::Error) -> SinkError {
    failure("cannot create the HTTP client", &error.without_url())
}

fn root_cause<'a>(mut error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    while let Some(source) = error.source() {
        error = source;
    }
    error
}

/// Converts an error of the HTTP libraries.
fn failure(context: &str, error: &(dyn Error + 'static)) -> SinkError {
    let cause = root_cause(error);
    match cause.downcast_ref::<SinkError>() {
        Some(from_resolver) => from_resolver.clone(),
        None => SinkError::retryable(format!("{context}: {cause}")),
    }
}

/// Converts the `NAME:PASSWORD` part of a URL to the value of an `Authorization` header.
fn basic_auth(user: &str) -> HeaderValue {
    let mut decoded: Vec<u8> = percent_encoding::percent_decode_str(user).collect();
    if !user.contains(':') {
        decoded.push(b':');
    }
    let mut value = HeaderValue::try_from(format!("Basic {}", BASE64.encode(decoded)))
        .expect("Base64 is valid in a header");
    value.set_sensitive(true);
    value
}

/// Percent-encodes text for a URL or a form.
pub fn percent_encode(text: &str) -> String {
    const SPECIAL: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    percent_encoding::utf8_percent_encode(text, SPECIAL).to_string()
}

/// A map with a size limit, whose entries expire [`IDLE_TIMEOUT`] after their timestamps.
#[derive(Debug)]
struct Cache<K, V> {
    entries: HashMap<K, (V, Instant)>,
    entries_max: usize,
}

impl<K: Eq + Hash, V> Cache<K, V> {
    fn new(entries_max: usize) -> Self {
        Self { entries: HashMap::new(), entries_max }
    }

    fn get(&mut self, key: &K, now: Instant) -> Option<&mut (V, Instant)> {
        self.entries.get_mut(key).filter(|(_, at)| now.duration_since(*at) < IDLE_TIMEOUT)
    }

    /// Adds or replaces an entry. Returns false if the cache is full.
    fn insert(&mut self, key: K, value: V, now: Instant) -> bool {
        if self.entries.len() >= self.entries_max && !self.entries.contains_key(&key) {
            self.entries.retain(|_, (_, at)| now.duration_since(*at) < IDLE_TIMEOUT);
            if self.entries.len() >= self.entries_max {
                return false;
            }
        }
        self.entries.insert(key, (value, now));
        true
    }
}
