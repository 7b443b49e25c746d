//! The access control settings of nameservers and proxies, with the same keys as for brokers.

use std::collections::BTreeMap;

use crate::credentials::Credentials;

/// Access control, whole.
pub const ONE_SWITCH: &str = "auth.enabled";
const AUTHENTICATION: &str = "authenticationEnabled";
const AUTHORIZATION: &str = "authorizationEnabled";
const CREDENTIALS: &str = "innerClientAuthenticationCredentials";
/// What becomes of requests that prove nothing.
pub const MODE: &str = "auth.mode";

/// Whether callers are asked who they are, and who this process is to others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    pub authenticates: bool,
    pub authorizes: bool,
    /// What this process signs with, and what others of the cluster are known by.
    pub own: Option<Credentials>,
    /// The operator has chosen whether callers are asked, so the process may listen beyond loopback.
    pub decided: bool,
    pub mode: Mode,
}

/// What becomes of callers who are asked, and do not say who they are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    #[default]
    Enforcing,
    /// They are served as before, and counted, until all of them sign.
    Permissive,
}

impl Mode {
    /// Reads a name in any case.
    pub fn named(name: &str) -> Option<Self> {
        let all = [Self::Enforcing, Self::Permissive];
        all.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(name.trim()))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Enforcing => "enforcing",
            Self::Permissive => "permissive",
        }
    }
}

/// What callers are asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Asks {
    Nothing,
    /// Who they are.
    Who,
    /// And whether they may.
    Whether,
}

/// Settings that cannot be meant so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("`{0}` must be true or false, not `{1}`")]
    Flag(String, String),
    #[error("`{CREDENTIALS}` must have the form {{\"accessKey\":\"…\",\"secretKey\":\"…\"}}")]
    Credentials,
    #[error(
        "{ONE_SWITCH}=true requires `{CREDENTIALS}={{\"accessKey\":\"…\",\"secretKey\":\"…\"}}` with the same \
         value as on the brokers; this process needs these credentials to look up users on the brokers"
    )]
    Nameless,
    #[error("`{MODE}` must be enforcing or permissive, not `{0}`")]
    Mode(String),
    #[error(
        "`{MODE}`=permissive requires {ONE_SWITCH}=true; without it, signatures are not checked at all"
    )]
    Idle,
    #[error("`{AUTHORIZATION}` requires {AUTHENTICATION}=true; {ONE_SWITCH}=true sets both keys")]
    Unproven,
    #[error("`{ONE_SWITCH}`=false contradicts {AUTHENTICATION}=true; remove one of the two keys")]
    Contradiction,
}

impl Asks {
    pub fn of(authenticates: bool, authorizes: bool) -> Self {
        match (authenticates, authorizes) {
            (false, _) => Self::Nothing,
            (true, false) => Self::Who,
            (true, true) => Self::Whether,
        }
    }
}

impl Settings {
    pub const KEYS: [&str; 5] = [ONE_SWITCH, AUTHENTICATION, AUTHORIZATION, CREDENTIALS, MODE];

    /// Takes its keys out of `values`.
    pub fn take(values: &mut BTreeMap<String, String>) -> Result<Self, Refused> {
        let mut flag = |key: &str| match values.remove(key) {
            None => Ok(None),
            Some(text) if text.trim().is_empty() => Ok(None),
            Some(text) if text.trim().eq_ignore_ascii_case("true") => Ok(Some(true)),
            Some(text) if text.trim().eq_ignore_ascii_case("false") => Ok(Some(false)),
            Some(text) => Err(Refused::Flag(key.to_owned(), text)),
        };
        let [whole, authentication, authorization] =
            [flag(ONE_SWITCH)?, flag(AUTHENTICATION)?, flag(AUTHORIZATION)?];
        if (whole, authentication) == (Some(false), Some(true)) {
            return Err(Refused::Contradiction);
        }
        let authenticates = whole.or(authentication).unwrap_or(false);
        let authorizes = whole.or(authorization).unwrap_or(false);
        if authorizes && !authenticates {
            return Err(Refused::Unproven);
        }
        let own = values.remove(CREDENTIALS).filter(|text| !matches!(text.trim(), "" | "null"));
        let own =
            own.map(|text| Credentials::read(&text).ok_or(Refused::Credentials)).transpose()?;
        let decided = whole.or(authentication).is_some();
        let mode = match values.remove(MODE).filter(|text| !text.trim().is_empty()) {
            None => Mode::default(),
            Some(text) => Mode::named(&text).ok_or(Refused::Mode(text))?,
        };
        if mode == Mode::Permissive && !authenticates {
            return Err(Refused::Idle);
        }
        Ok(Self { authenticates, authorizes, own, decided, mode })
    }

    pub fn asks(&self) -> Asks {
        Asks::of(self.authenticates, self.authorizes)
    }

    /// By which credentials a process without users of its own asks for them, if it asks callers who they are.
    pub fn to_ask_with(&self) -> Result<Option<Credentials>, Refused> {
        match &self.own {
            None if self.authenticates => Err(Refused::Nameless),
            own => Ok(own.clone().filter(|_| self.authenticates)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(pairs: &[(&str, &str)]) -> Result<Settings, Refused> {
        let pairs = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Settings::take(&mut pairs.collect())
    }

    #[test]
    fn one_switch_stands_for_both_and_contradictions_are_refused() {
        assert_eq!(take(&[]), Ok(Settings::default()));
        let own = (CREDENTIALS, r#"{"accessKey":"a","secretKey":"b"}"#);
        let all = take(&[(ONE_SWITCH, "true"), own]).unwrap();
        assert!(all.authenticates && all.authorizes && all.decided && all.own.is_some());
        let open = take(&[(ONE_SWITCH, "false")]).unwrap();
        assert!(!open.authenticates && open.decided);
        let known = take(&[(AUTHENTICATION, "TRUE"), own]).unwrap();
        assert!(known.authenticates && !known.authorizes);
        assert_eq!(known.to_ask_with(), Ok(known.own));
        let nameless = take(&[(AUTHENTICATION, "TRUE"), (CREDENTIALS, "null")]).unwrap();
        assert_eq!(nameless.to_ask_with(), Err(Refused::Nameless));
        assert_eq!(take(&[own]).unwrap().to_ask_with(), Ok(None));
        assert_eq!(take(&[(AUTHORIZATION, "true")]), Err(Refused::Unproven));
        assert_eq!(take(&[(CREDENTIALS, "a:b")]), Err(Refused::Credentials));
        let first = take(&[(ONE_SWITCH, "true"), own, (MODE, "Permissive")]).unwrap();
        assert_eq!((first.mode, all.mode), (Mode::Permissive, Mode::Enforcing));
        assert_eq!(take(&[(MODE, "permissive")]), Err(Refused::Idle));
        assert_eq!(take(&[(MODE, "lax")]), Err(Refused::Mode("lax".to_owned())));
        let wrong = take(&[(ONE_SWITCH, "yes")]).unwrap_err().to_string();
        assert_eq!(wrong, "`auth.enabled` must be true or false, not `yes`");
    }
}
