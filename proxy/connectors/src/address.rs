//! Parses the URL of a server.

use percent_encoding::percent_decode_str;
use reqwest::Url;

/// The parts of a server's URL. It contains no credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// In lower case.
    pub scheme: String,
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
    /// Decoded, and without the leading slash.
    pub path: String,
    pub query: Vec<(String, String)>,
}

impl Address {
    /// Parses a URL that has one of `schemes`, each of which comes with its default port. The error does not quote
    /// the URL, which may contain a password.
    pub fn parse(url: &str, schemes: &[(&str, u16)]) -> Result<Self, String> {
        const CREDENTIALS: &str = "the URL must not contain a user or a password; store them in a connection, and \
                                   name it in `connection`";
        let (given, rest) = url.split_once("://").unwrap_or_default();
        let Some((scheme, default_port)) =
            schemes.iter().find(|it| it.0.eq_ignore_ascii_case(given))
        else {
            let schemes: Vec<String> = schemes.iter().map(|it| format!("{}://", it.0)).collect();
            return Err(format!("the URL must begin with {}", schemes.join(" or ")));
        };
        if rest.split(['/', '?']).next().is_some_and(|authority| authority.contains('@')) {
            return Err(CREDENTIALS.to_owned());
        }
        if rest.contains(|c: char| c.is_control() || c == '#') {
            return Err("the URL contains `#` or a control character; percent-encode it".to_owned());
        }
        // With a scheme that it knows, `Url` would hide an explicit default port such as 80.
        let parsed = Url::parse(&format!("server://{rest}"))
            .map_err(|error| format!("the URL is invalid: {error}"))?;
        let host = parsed.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':');
        if host.is_empty() || !host.chars().all(is_allowed) {
            return Err("the URL must have one host name in ASCII, or an IP address".to_owned());
        }
        if parsed.port() == Some(0) {
            return Err("the port must be from 1 to 65535".to_owned());
        }
        let query: Vec<(String, String)> = parsed.query_pairs().into_owned().collect();
        if query.iter().any(|(name, _)| name.eq_ignore_ascii_case("password")) {
            return Err(CREDENTIALS.to_owned());
        }
        let path = percent_decode_str(parsed.path().strip_prefix('/').unwrap_or_default());
        let path = path.decode_utf8().map_err(|_| "the path of the URL is not valid UTF-8")?;
        Ok(Self {
            scheme: (*scheme).to_owned(),
            host: host.to_ascii_lowercase(),
            port: parsed.port().unwrap_or(*default_port),
            path: path.into_owned(),
            query,
        })
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&host_and_port(&self.host, self.port))
    }
}

pub(crate) fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEMES: &[(&str, u16)] = &[("amqp", 5672), ("http", 9200)];

    #[test]
    fn a_url_is_divided_into_decoded_parts() {
        for (url, server, path) in [
            ("amqp://Example.com", "example.com:5672", ""),
            ("AMQP://[::1]:1/%2F", "[::1]:1", "/"),
            ("http://a:80/b%20c/d?e=f", "a:80", "b c/d"),
        ] {
            let address = Address::parse(url, SCHEMES).unwrap();
            assert_eq!((address.to_string().as_str(), address.path.as_str()), (server, path));
        }
        let address = Address::parse("amqp://[::1]?a=%26", SCHEMES).unwrap();
        assert_eq!((address.host.as_str(), address.query), ("::1", vec![("a".into(), "&".into())]));
    }

    #[test]
    fn an_error_says_what_is_wrong_and_shows_no_password() {
        for (url, expected) in [
            ("ann:s3cret@a", "amqp:// or http://"),
            ("amqp://ann:s3cret@a", "connection"),
            ("amqp://a?password=s3cret", "connection"),
            ("amqp://ann:s3cret/x@a", "invalid"),
            ("amqp://a,b/", "one host"),
            ("amqp:///a", "one host"),
            ("amqp://a:0", "port"),
            ("amqp://a/\n", "control"),
        ] {
            let error = Address::parse(url, SCHEMES).unwrap_err();
            assert!(error.contains(expected) && !error.contains("s3cret"), "{url}: {error}");
        }
    }
}
