//! Parses a configuration value as a number, flag, name or address.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use auth::Credentials;
use auth::quota::Quota;

use super::error::ConfigError;

/// Delay levels a broker may have; each has a queue.
const LEVELS_MAX: usize = 1024;

pub(super) const TRUE_OR_FALSE: &str = "expected true or false";

pub(super) struct Reader<'a> {
    pub(super) values: &'a BTreeMap<String, String>,
}

impl Reader<'_> {
    pub(super) fn text(&self, key: &'static str) -> String {
        self.values[key].clone()
    }

    pub(super) fn bad(&self, key: &'static str, expected: &'static str) -> ConfigError {
        ConfigError::BadValue { key: key.to_owned(), value: self.text(key), expected }
    }

    /// It is a topic, too, and a folder: but unlike those of users it may have dots.
    pub(super) fn name(&self, key: &'static str) -> Result<String, ConfigError> {
        let name = self.text(key);
        let dots = name.bytes().all(|byte| byte == b'.');
        match protocol::name::check_topic(&name.replace('.', "-")) {
            Ok(()) if !dots => Ok(name),
            _ => Err(self.bad(
                key,
                "expected a name that consists of letters, digits, `_`, `-`, `%`, `|` and `.`",
            )),
        }
    }

    /// An address or the name of a host.
    pub(super) fn host(&self, key: &'static str) -> String {
        match self.values[key].as_str() {
            "" => Ipv4Addr::LOCALHOST.to_string(),
            host => host.to_owned(),
        }
    }

    /// The address that a host has now.
    pub(super) fn resolved(&self, key: &'static str) -> Result<IpAddr, ConfigError> {
        let host = self.host(key);
        if let Ok(ip) = host.parse() {
            return Ok(ip);
        }
        if host == "localhost" {
            return Ok(Ipv4Addr::LOCALHOST.into());
        }
        let found = (host.as_str(), 0).to_socket_addrs();
        let found: Vec<IpAddr> = found.into_iter().flatten().map(|found| found.ip()).collect();
        let found = found.iter().find(|ip| ip.is_ipv4()).or_else(|| found.first()).copied();
        found.ok_or_else(|| {
            self.bad(key, "expected an IP address, or a host name that resolves to one")
        })
    }

    pub(super) fn number(&self, key: &'static str, min: i64, max: i64) -> Result<i64, ConfigError> {
        let number: i64 =
            self.values[key].parse().map_err(|_| self.bad(key, "expected a whole number"))?;
        if (min..=max).contains(&number) {
            Ok(number)
        } else {
            Err(self.bad(key, "the number is out of range"))
        }
    }

    /// Without authentication whoever asks could say to be anybody.
    pub(super) fn authorizes(&self) -> Result<bool, ConfigError> {
        let authorizes = self.flag("authorizationEnabled")?;
        if authorizes && !self.flag("authenticationEnabled")? {
            let expected =
                "this requires authenticationEnabled=true; auth.enabled=true sets both keys";
            return Err(self.bad("authorizationEnabled", expected));
        }
        Ok(authorizes)
    }

    pub(super) fn quotas(&self) -> Result<Arc<Vec<Quota>>, ConfigError> {
        let text = Some(self.text("quotas")).filter(|text| text != "null").unwrap_or_default();
        let quotas = Quota::read_all(&text);
        quotas.map(Arc::new).map_err(|error| ConfigError::Quotas(error.to_string()))
    }

    /// Where a stock broker is installed.
    pub(super) fn home(&self) -> PathBuf {
        let given =
            Some(self.text("rocketmqHome")).filter(|it| !it.is_empty() && it != "$ROCKETMQ_HOME");
        given.map(PathBuf::from).unwrap_or_else(|| {
            std::env::var_os("ROCKETMQ_HOME").map_or_else(|| PathBuf::from("."), PathBuf::from)
        })
    }

    pub(super) fn members(&self) -> Result<Option<Credentials>, ConfigError> {
        let key = "innerClientAuthenticationCredentials";
        if matches!(&*self.values[key], "" | "null") {
            return Ok(None);
        }
        // The value is a secret, and not repeated.
        let expected = r#"expected {"accessKey":"…","secretKey":"…"}"#;
        let read = Credentials::read(&self.values[key]);
        read.map(Some).ok_or_else(|| ConfigError::BadSecret { key: key.to_owned(), expected })
    }

    pub(super) fn port(&self, key: &'static str) -> Result<u16, ConfigError> {
        self.number(key, 0, 65_535).map(|port| port as u16)
    }

    pub(super) fn millis(&self, key: &'static str) -> Result<Duration, ConfigError> {
        Ok(Duration::from_millis(self.number(key, 0, i64::MAX)? as u64))
    }

    pub(super) fn flag(&self, key: &'static str) -> Result<bool, ConfigError> {
        match self.values[key].to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err(self.bad(key, TRUE_OR_FALSE)),
        }
    }

    /// `1s 5s 10m` as milliseconds.
    pub(super) fn levels(&self, key: &'static str) -> Result<Vec<i64>, ConfigError> {
        let level = |text: &str| {
            let unit = match text.chars().last()? {
                's' => 1000,
                'm' => 60_000,
                'h' => 3_600_000,
                'd' => 86_400_000,
                _ => return None,
            };
            let count: i64 = text[..text.len() - 1].parse().ok()?;
            count.checked_mul(unit).filter(|ms| *ms >= 0)
        };
        let levels: Option<Vec<i64>> = self.values[key].split_whitespace().map(level).collect();
        let levels = levels.filter(|levels| !levels.is_empty() && levels.len() <= LEVELS_MAX);
        levels.ok_or_else(|| {
            self.bad(key, "expected space-separated numbers, each with the unit s, m, h or d")
        })
    }
}

/// `a:1;b:2` or `a:1,b:2` as addresses.
pub(super) fn addresses(text: &str) -> Vec<String> {
    let parts = text.split([';', ',']).map(str::trim);
    parts.filter(|part| !part.is_empty() && *part != "null").map(str::to_owned).collect()
}
