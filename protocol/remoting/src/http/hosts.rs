//! The check of the `Host` header, which protects a server without access control from DNS rebinding.
//!
//! A web page can point its own domain at the server's address. The browser then treats the server as the page's
//! origin, and only the `Host` header shows that the request was meant for another name.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ::http::header::{HOST, ORIGIN, REFERER, USER_AGENT};

use super::{HeaderMap, Refused, StatusCode};

/// The host names that are served in addition to IP addresses, `localhost` and the name of the machine.
pub const HOSTS_KEY: &str = "httpHosts";

const NAMES_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 253;

/// The host names that a server answers to: exact names, `*.DOMAIN`, or `*`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Hosts(Vec<String>);

impl FromStr for Hosts {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        let names: Vec<String> = names.map(normalized).collect();
        let is_pattern =
            |name: &String| name == "*" || is_name(name.strip_prefix("*.").unwrap_or(name));
        if names.len() > NAMES_MAX || !names.iter().all(is_pattern) {
            return Err(format!(
                "list up to {NAMES_MAX} host names, separated by commas and without scheme or port, as in \
                 `mq.example.com,*.svc.cluster.local`, or `*` for any name"
            ));
        }
        Ok(Self(names))
    }
}

impl Hosts {
    /// Adds the name of this machine and the names in these `host:port` addresses.
    pub fn with_own<'a>(mut self, addresses: impl IntoIterator<Item = &'a str>) -> Self {
        let machine = normalized(&crate::process::host_name());
        let short = machine.split('.').next().unwrap_or_default().to_owned();
        let named = addresses.into_iter().map(|address| normalized(without_port(address)));
        self.0.extend(named.chain([machine, short]).filter(|name| is_name(name)));
        self
    }

    /// Refuses a request for an unknown name: always on a loopback listener, and elsewhere if a browser sent it.
    /// `authority` is the authority of the request's URI, which HTTP/2 uses instead of `Host`.
    pub fn check(
        &self,
        listener: IpAddr,
        headers: &HeaderMap,
        authority: Option<&str>,
    ) -> Result<(), Refused> {
        if !listener.to_canonical().is_loopback() && !is_from_browser(headers) {
            return Ok(());
        }
        let hosts = headers.get_all(HOST).iter();
        let hosts = hosts.map(|host| String::from_utf8_lossy(host.as_bytes()));
        let Some(unknown) = hosts.chain(authority.map(Into::into)).find(|host| !self.allow(host))
        else {
            return Ok(());
        };
        let name: String = without_port(&unknown).chars().take(NAME_BYTES_MAX).collect();
        Err(Refused::new(
            StatusCode::FORBIDDEN,
            format!(
                "the host name `{name}` is not served while access control is disabled; add the name to the \
                 proxy's setting `{HOSTS_KEY}`, or use the IP address"
            ),
        ))
    }

    fn allow(&self, authority: &str) -> bool {
        let host = normalized(without_port(authority));
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_address = host.parse::<Ipv4Addr>().is_ok()
            || bracketed.is_some_and(|host| host.parse::<Ipv6Addr>().is_ok());
        let matches = |pattern: &str| match pattern.strip_prefix('*') {
            Some("") => true,
            Some(domain) => is_name(&host) && host.ends_with(domain),
            None => host == pattern,
        };
        // Browsers resolve names below `localhost` to loopback without asking DNS (RFC 6761).
        let own = ["localhost", "*.localhost"];
        is_address || own.into_iter().chain(self.0.iter().map(String::as_str)).any(matches)
    }
}

/// A same-origin GET over plain HTTP has neither `Origin` nor `Sec-Fetch-Site`, so the other headers count, too.
/// Node's `fetch` sends `Sec-Fetch-Mode`, which therefore does not count.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let agent = headers.get(USER_AGENT);
    headers.get(ORIGIN).is_some_and(|origin| !origin.to_str().is_ok_and(is_webhook_origin))
        || [REFERER.as_str(), "sec-fetch-site"].into_iter().any(|name| headers.contains_key(name))
        || agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
        // A page can suppress the others, but not this one. Node's `fetch` sends it together with `Sec-Fetch-Mode`.
        || (headers.contains_key("accept-language") && !headers.contains_key("sec-fetch-mode"))
}

/// Whether an `Origin` header is a plain DNS name, as webhook senders write it (CloudEvents HTTP Webhook specification,
/// section 4). A browser always sends either an origin with a scheme or `null`.
pub fn is_webhook_origin(origin: &str) -> bool {
    is_name(origin) && !origin.eq_ignore_ascii_case("null")
}

fn without_port(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}

fn normalized(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_served(hosts: &Hosts, listener: &str, headers: &[(&'static str, &str)]) -> bool {
        let header = |(name, value): &(&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
        let headers: HeaderMap = headers.iter().map(header).collect();
        hosts.check(listener.parse().unwrap(), &headers, None).is_ok()
    }

    #[test]
    fn a_loopback_listener_serves_only_known_names() {
        let hosts: Hosts = "MQ.example., *.svc.test".parse().unwrap();
        let hosts = hosts.with_own(["told.example:8081"]);
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        for (host, expected) in [
            ("127.0.0.1:8081", true),
            ("192.0.2.7", true),
            ("[::1]:8081", true),
            ("[::1]", true),
            ("LocalHost.:8081", true),
            ("app.localhost", true),
            (&machine, true),
            ("mq.example:80", true),
            ("told.example", true),
            ("proxy.ferromq.svc.test", true),
            ("svc.test", false),
            ("othersvc.test", false),
            ("other.test:8081", false),
            ("localhost.other.test", false),
            ("127.0.0.1.other.test", false),
            ("mq.example.other.test", false),
            ("localhost:80@other.test", false),
            ("other.test/.localhost", false),
            ("[other.test]", false),
            ("", false),
        ] {
            for listener in ["127.0.0.1", "127.0.0.2", "::1"] {
                assert_eq!(is_served(&hosts, listener, &[("host", host)]), expected, "{host}");
            }
        }
        assert!(is_served(&hosts, "127.0.0.1", &[]), "HTTP/1.0 needs no Host");
        assert!(!is_served(&hosts, "127.0.0.1", &[("host", "localhost"), ("host", "other.test")]));
        assert!(is_served(&"*".parse().unwrap(), "127.0.0.1", &[("host", "other.test")]));
    }

    #[test]
    fn other_listeners_check_only_browsers() {
        for (name, value, expected) in [
            ("user-agent", "curl/8.0", true),
            ("sec-fetch-mode", "cors", true),
            ("user-agent", "Mozilla/5.0 (X11; Linux x86_64)", false),
            ("origin", "http://other.test", false),
            ("origin", "null", false),
            ("origin", "sender.test", true),
            ("referer", "http://other.test/", false),
            ("sec-fetch-site", "same-origin", false),
            ("accept-language", "en-US", false),
        ] {
            let headers = [("host", "other.test"), (name, value)];
            assert_eq!(is_served(&Hosts::default(), "0.0.0.0", &headers), expected, "{name}");
        }
    }

    #[test]
    fn a_list_holds_only_host_names() {
        for text in ["http://mq.example", "mq.example:8081", "a b", "mq.*", &"a,".repeat(101)] {
            assert!(text.parse::<Hosts>().is_err(), "{text}");
        }
    }
}
