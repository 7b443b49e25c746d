//! Loads the configuration: one TOML file with a section for each role, or the stock file of a role. The environment
//! overrides the file, and flags override both.

pub(crate) mod command;
mod files;
pub(crate) mod java;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail};
use protocol::{java_properties, json};
use remoting::settings::closest;
use remoting::settings::file::{self, Accepted};
use toml::de::{DeTable, DeValue};

/// The sections of the file, one for each role.
pub(crate) const SECTIONS: [&str; 3] = ["nameserver", "broker", "proxy"];
const ALL_SECTIONS: &str =
    "the sections are [nameserver], [broker] and [proxy]; a controller reads [nameserver]";

/// The key that lists the files of a broker container's brokers.
pub(crate) const CONTAINER_FILES: &str = "brokerConfigPaths";
/// The origin of the `key=value` arguments of RocketMQ's commands.
const COMMAND_LINE: &str = "the command line";

/// The settings of one role, and where each was said.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Given {
    pub(crate) pairs: Vec<(String, String)>,
    origins: BTreeMap<String, String>,
    /// What a stock file says that a stock server passes over, and so do we.
    pub(crate) notes: Vec<String>,
    /// Whether the settings come from a file of RocketMQ, or from one of its commands without a file.
    pub(crate) is_of_rocketmq: bool,
}

/// Whether a file has a section for each role, whatever it is called.
pub(crate) fn is_toml(file: &Path) -> bool {
    has_sections(file, &file::text_of(file).unwrap_or_default())
}

fn has_sections(file: &Path, text: &str) -> bool {
    let begins = |line: &str| {
        let name = line.trim_start().strip_prefix('[').unwrap_or_default().trim_start();
        let rest = SECTIONS.into_iter().find_map(|section| name.strip_prefix(section));
        rest.is_some_and(|rest| rest.trim_start().starts_with([']', '.']))
    };
    file.extension().is_some_and(|it| it.eq_ignore_ascii_case("toml")) || text.lines().any(begins)
}

/// Whether it is JSON as an `rmq-proxy.json` is, whatever it is called.
fn is_json(file: &Path, text: &str) -> bool {
    file.extension().is_some_and(|it| it.eq_ignore_ascii_case("json"))
        || text.trim_start().starts_with('{')
}

fn text_of(path: &Path) -> Result<String> {
    let read = || {
        let text = file::text_of(path)?;
        // Only Java properties may be Latin-1.
        if has_sections(path, &text) || is_json(path, &text) {
            protocol::text::decode(&std::fs::read(path)?)?;
        }
        std::io::Result::Ok(text)
    };
    read().with_context(|| format!("cannot read {}", path.display()))
}

impl Given {
    /// What a file says to a role, and the environment over it.
    pub(crate) fn load(path: Option<&Path>, section: &'static str) -> Result<Self> {
        let mut given = match path {
            Some(path) => Self::read(&path.display().to_string(), &text_of(path)?, section)?,
            None => Self::default(),
        };
        if !given.notes.is_empty() {
            tracing::warn!(file = ?path, "{}", given.notes.join("; "));
        }
        // Variables of other programs need not be UTF-8.
        let text = |it: OsString| it.to_string_lossy().into_owned();
        let variables = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        given.environment(variables, section)?;
        Ok(given)
    }

    /// The same for a role in a process of its own, which reads `$JAVA_OPT` and `$NAMESRV_ADDR` as a stock one does.
    pub(crate) fn load_alone(path: Option<&Path>, section: &'static str) -> Result<Self> {
        let mut given = Self::load(path, section)?;
        java::JavaOptions::load()?.apply(&mut given, section)?;
        given.find_nameservers(section);
        Ok(given)
    }

    /// Takes the nameservers from `$NAMESRV_ADDR`, unless they are set.
    pub(crate) fn find_nameservers(&mut self, section: &str) {
        if section != "nameserver"
            && self.lacks("namesrvAddr")
            && let Ok(addresses) = std::env::var("NAMESRV_ADDR")
            && !addresses.is_empty()
        {
            self.say("namesrvAddr".to_owned(), addresses, "$NAMESRV_ADDR".to_owned());
        }
    }

    /// Sets keys from the command line. Unknown keys and wrong values are treated as in a stock file.
    pub(crate) fn override_leniently(
        &mut self,
        settings: &[(String, String)],
        section: &'static str,
    ) -> Result<()> {
        let pairs = settings.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let read = Self::read(COMMAND_LINE, &java_properties::write(pairs), section)?;
        if !read.notes.is_empty() {
            tracing::warn!("{COMMAND_LINE}: {}", read.notes.join("; "));
        }
        for (key, value) in read.pairs {
            self.say(key, value, COMMAND_LINE.to_owned());
        }
        Ok(())
    }

    fn read(name: &str, text: &str, section: &'static str) -> Result<Self> {
        if has_sections(Path::new(name), text) {
            return read_toml(name, text, section);
        }
        if section == "broker" && find(text, CONTAINER_FILES).is_some() {
            bail!(
                "{name} configures a broker container, not a broker; run `ferromq mqbrokercontainer -c {name}`, or \
                 start one broker with each file in {CONTAINER_FILES}"
            );
        }
        let mut given = Self { is_of_rocketmq: true, ..Self::default() };
        let pairs = if is_json(Path::new(name), text) {
            read_json(name, text)?.into_iter().collect()
        } else {
            let accepted = match section {
                "nameserver" => nameserver::config::Config::read_file(text).map_err(Into::into),
                "proxy" => file::read::<anyhow::Error>(text, |_| Ok(()), |_| false),
                _ => broker::config::read_file(text).map_err(anyhow::Error::from),
            };
            let Accepted { pairs, notes } = accepted.map_err(|error: anyhow::Error| {
                let origin = error.to_string().split('`').nth(1).and_then(|key| find(text, key));
                let origin = origin.map(|(line, column)| format!(":{line}:{column}"));
                error.context(format!("{name}{}", origin.unwrap_or_default()))
            })?;
            given.notes = notes;
            pairs
        };
        for (key, value) in pairs {
            if let Some((line, column)) = find(text, &key) {
                given.origins.insert(key.clone(), format!("{name}:{line}:{column}"));
            }
            given.pairs.push((key, value));
        }
        if section == "proxy" {
            given.pass_over_unknown(name)?;
        }
        Ok(given)
    }

    /// Leaves out the keys that no proxy knows, as a stock proxy does.
    fn pass_over_unknown(&mut self, name: &str) -> Result<()> {
        let known = keys("proxy");
        for (key, value) in self.pairs.iter().filter(|(key, _)| !known.contains_key(key)) {
            let meant = match key.as_str() {
                // The switch of proxies before ACL 2.0.
                "enableACL" => Some(auth::ONE_SWITCH),
                _ => closest(known.keys().map(String::as_str), key),
            };
            let meant = meant.map(|it| format!(", did you mean `{it}`?")).unwrap_or_default();
            if file::protects(key, value) {
                bail!("{name}: unknown key `{key}`{meant}");
            }
            self.notes.push(format!("unknown key `{key}`{meant}; ignored"));
        }
        self.pairs.retain(|(key, _)| known.contains_key(key));
        Ok(())
    }

    /// `FERROMQ_BROKER__FILE_RESERVED_TIME=48`: small and large letters, underscores and dots do not count.
    fn environment(
        &mut self,
        variables: impl Iterator<Item = (String, String)>,
        section: &'static str,
    ) -> Result<()> {
        let prefix = format!("FERROMQ_{}__", section.to_uppercase());
        let known = keys(section);
        for (variable, value) in variables {
            let named = variable.strip_prefix("FERROMQ_").and_then(|rest| rest.split_once("__"));
            if named.is_some_and(|(name, _)| SECTIONS.iter().all(|it| it.to_uppercase() != name)) {
                tracing::warn!(
                    "${variable} has no effect, because it does not name a section of the configuration; {ALL_SECTIONS}"
                );
            }
            let Some(wanted) = variable.strip_prefix(&prefix) else {
                if let Some(key) = misnamed(&variable, section) {
                    let key = key.replace('.', "_").to_uppercase();
                    bail!("${variable} is not a known variable, did you mean ${prefix}{key}?");
                }
                continue;
            };
            let Some((key, _)) = known.iter().find(|(key, _)| plain(key) == plain(wanted)) else {
                let meant = closest(known.keys().map(String::as_str), &plain(wanted));
                bail!(
                    "${variable}: unknown key{}",
                    meant.map(|key| format!(", did you mean `{key}`?")).unwrap_or_default()
                );
            };
            let is_on =
                self.pairs.iter().any(|(old, was)| old == key && was.eq_ignore_ascii_case("true"));
            if is_on && value.trim().is_empty() && file::protects(key, "true") {
                bail!(
                    "${variable} is empty, which would disable `{key}`; unset the variable, or set it to false"
                );
            }
            self.say(key.clone(), value, format!("${variable}"));
        }
        Ok(())
    }

    /// Sets a key, over what was said before.
    pub(crate) fn say(&mut self, key: String, value: String, origin: String) {
        self.pairs.retain(|(old, _)| *old != key);
        self.origins.insert(key.clone(), origin);
        self.pairs.push((key, value));
    }

    /// Whether a key was said that begins so.
    pub(crate) fn has(&self, prefix: &str) -> bool {
        self.pairs.iter().any(|(key, _)| key.starts_with(prefix))
    }

    /// Takes the keys of another role that begin with `prefix`, unless this role has such a key itself.
    pub(crate) fn inherit(&mut self, prefix: &str, from: &[(String, String)]) {
        if !self.has(prefix) {
            self.pairs.extend(from.iter().filter(|(key, _)| key.starts_with(prefix)).cloned());
        }
    }

    /// Sets a key that has no value yet.
    pub(crate) fn fall_back(&mut self, key: &str, value: String) {
        if self.lacks(key) {
            self.say(key.to_owned(), value, "default".to_owned());
        }
    }

    /// The value of a key, unless it is empty.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        let (_, value) = self.pairs.iter().rfind(|(said, _)| said == key)?;
        (!value.is_empty()).then_some(value.as_str())
    }

    fn lacks(&self, key: &str) -> bool {
        self.get(key).is_none()
    }

    /// Whether the command line or a `FERROMQ_` variable sets the key.
    pub(crate) fn is_overridden(&self, key: &str) -> bool {
        self.origins.get(key).is_some_and(|origin| {
            origin == COMMAND_LINE || origin.starts_with('-') || origin.starts_with("$FERROMQ_")
        })
    }

    /// An error about a key, with the place where that was said.
    pub(crate) fn blame(&self, error: impl Into<anyhow::Error>) -> anyhow::Error {
        let error = error.into();
        let said = error.to_string();
        let origin = said.split('`').nth(1).and_then(|key| self.origins.get(key));
        match origin {
            Some(origin) => anyhow!("{origin}: {said}"),
            None => error,
        }
    }
}

fn plain(key: &str) -> String {
    key.replace(['_', '.', '-'], "").to_lowercase()
}

/// The key of access control or TLS that a variable with a wrong prefix is meant to set for this role.
fn misnamed(variable: &str, section: &str) -> Option<&'static str> {
    let variable =
        plain(variable).replace("controller", "nameserver").replace("namesrv", "nameserver");
    let rest = variable.strip_prefix("ferromq")?;
    let rest = rest.trim_start_matches(section).trim_start_matches("standalone");
    let tls = remoting::tls::KEYS.iter().map(|(key, _)| *key);
    auth::Settings::KEYS.into_iter().chain(tls).find(|key| plain(key) == rest)
}

fn read_toml(name: &str, text: &str, section: &'static str) -> Result<Given> {
    let file = DeTable::parse(text).map_err(|error| {
        let (line, column) = position(text, error.span().map_or(0, |span| span.start));
        anyhow!("{name}:{line}:{column}: {}", error.message())
    })?;
    let mut given = Given::default();
    for (key, value) in file.get_ref() {
        let origin = |at: usize| {
            let (line, column) = position(text, at);
            format!("{name}:{line}:{column}")
        };
        let here = origin(key.span().start);
        if !SECTIONS.contains(&key.get_ref().as_ref()) {
            let meant = closest(SECTIONS.into_iter(), key.get_ref());
            let meant = meant.map(|it| format!(", did you mean `[{it}]`?"));
            let all = || format!("; {ALL_SECTIONS}");
            bail!("{here}: unknown section `{}`{}", key.get_ref(), meant.unwrap_or_else(all));
        }
        let DeValue::Table(pairs) = value.get_ref() else {
            bail!(
                "{here}: `{}` is a section: write `[{}]` on its own line, followed by its keys",
                key.get_ref(),
                key.get_ref()
            );
        };
        if key.get_ref() == section {
            take(pairs, "", &origin, &mut given)?;
        }
    }
    Ok(given)
}

/// Takes the keys of a table; those of a table within it have its name before them, as `tls.enable`.
fn take(
    pairs: &DeTable<'_>,
    before: &str,
    origin: &impl Fn(usize) -> String,
    given: &mut Given,
) -> Result<()> {
    for (key, value) in pairs {
        let name = format!("{before}{}", key.get_ref());
        let here = origin(key.span().start);
        let value = match value.get_ref() {
            DeValue::String(text) => text.to_string(),
            DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
                .map_or_else(|_| number.to_string(), |number| number.to_string()),
            DeValue::Float(number) => number.as_str().to_owned(),
            DeValue::Boolean(truth) => truth.to_string(),
            DeValue::Table(pairs) => {
                take(pairs, &format!("{name}."), origin, given)?;
                continue;
            }
            DeValue::Array(_) | DeValue::Datetime(_) => {
                bail!("{here}: `{name}` must be a string, a number, true or false")
            }
        };
        given.say(name, value, here);
    }
    Ok(())
}

/// As a stock proxy reads it: also with comments, and with a comma behind the last value.
fn read_json(name: &str, text: &str) -> Result<BTreeMap<String, String>> {
    json::read(text.as_bytes()).map_err(|error| {
        let (line, column) = position(text, error.at);
        anyhow!("{name}:{line}:{column}: {}", error.what)
    })
}

/// Line and column of a byte, both from 1.
fn position(text: &str, at: usize) -> (usize, usize) {
    let before = text.get(..at).unwrap_or(text);
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    (line, column)
}

/// Where a stock file says a key; the last place counts, as it does in Java.
fn find(text: &str, key: &str) -> Option<(usize, usize)> {
    let lines = text.lines().enumerate().filter_map(|(at, line)| {
        let start = line.trim_start_matches([' ', '\t', '{', ',', '"']);
        let rest = start.strip_prefix(key)?;
        let ends = rest.starts_with(['=', ':', ' ', '\t', '"']) || rest.is_empty();
        ends.then(|| (at + 1, line.chars().count() - start.chars().count() + 1))
    });
    lines.last()
}

/// The keys of a role with their defaults.
fn keys(section: &str) -> BTreeMap<String, String> {
    let of = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let tls = remoting::tls::KEYS.iter().copied().map(of);
    let own: BTreeMap<String, String> = match section {
        "nameserver" => nameserver::config::KEYS
            .iter()
            .chain(controller::config::KEYS)
            .map(|it| of((it.key, it.default.unwrap_or_default())))
            .collect(),
        "proxy" => {
            proxy::config::keys().map(|it| of((it.key, it.default.unwrap_or_default()))).collect()
        }
        _ => broker::config::Config::new([]).map(|config| config.values).unwrap_or_default(),
    };
    let http = remoting::http::KEYS.map(|key| of((key, "")));
    let access = auth::Settings::KEYS.map(|key| of((key, "")));
    access.into_iter().chain(own).chain(tls).chain(http).collect()
}

/// Whether the proxy has this key and the broker does not.
pub(crate) fn is_only_of_proxy(key: &str) -> bool {
    keys("proxy").contains_key(key) && !keys("broker").contains_key(key)
}

/// What is known of a key, a line for each role that has it.
pub(crate) fn explain(key: &str) -> Vec<String> {
    let of = |section: &&'static str| {
        let known = keys(section);
        let (key, default) = known.iter().find(|(name, _)| name.eq_ignore_ascii_case(key))?;
        let default = if default.is_empty() {
            String::new()
        } else {
            format!("; the default is `{default}`")
        };
        let variable = key.replace('.', "_").to_uppercase();
        Some(format!(
            "{key}: a setting of the {section}{default}. Set it in [{section}] or as $FERROMQ_{}__{variable}.",
            section.to_uppercase()
        ))
    };
    SECTIONS.iter().filter_map(of).collect()
}

/// What was probably meant by a key that nobody knows.
pub(crate) fn meant(key: &str) -> String {
    let known: Vec<_> = SECTIONS.iter().flat_map(|section| keys(section).into_keys()).collect();
    let meant = closest(known.iter().map(String::as_str), key);
    meant.map(|key| format!(", did you mean `{key}`?")).unwrap_or_default()
}

/// Where a broker keeps its store if nobody says it: with a stock file where stock does, else where
/// `standalone` does.
pub(crate) fn default_store(stock: bool) -> String {
    let home = std::env::var_os("HOME").filter(|_| stock).map(PathBuf::from);
    home.map_or_else(|| PathBuf::from("data/store"), |home| home.join("store"))
        .display()
        .to_string()
}

#[cfg(test)]
mod tests;
