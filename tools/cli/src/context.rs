//! Named clusters with their connection settings: `contexts.toml` in the user's configuration folder.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use auth::Credentials;
use machine::atomic_file::write_secret;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::failure::Failure;
use crate::output::{Format, Table};
use crate::secret;

/// All contexts of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Contexts {
    /// The name of the context that applies when `--context` is not given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    pub contexts: BTreeMap<String, Context>,
}

/// The addresses, credentials and TLS settings of one cluster.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Context {
    /// The nameserver addresses (`host:port`), separated by semicolons. Without them, the proxy is asked.
    #[serde(default)]
    pub namesrv: String,
    /// The name of the cluster, if several share the nameservers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<String>,
    /// Whether connections are encrypted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,
    /// The PEM file with the trusted CA certificates. Without this file, the authorities of the system are trusted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust: Option<PathBuf>,
    /// A host name for which the certificates of the servers may be valid in place of their addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_server_name: Option<String>,
    /// Whether any server is accepted, without verifying its certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub insecure: bool,
    /// The client certificate that is presented to servers, and its private key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_cert: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_key: Option<PathBuf>,
    /// The address of a proxy (`host:port`) for the event commands. Without it, the brokers are asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
}

impl std::fmt::Debug for Context {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Context")
            .field("namesrv", &self.namesrv)
            .field("access_key", &self.access_key)
            .finish_non_exhaustive()
    }
}

impl Context {
    pub fn credentials(&self) -> Option<Credentials> {
        Some(Credentials::new(self.access_key.clone()?, self.secret_key.clone()?))
    }

    /// Whether one of these nameservers is a nameserver of this context.
    pub(crate) fn has_any_of(&self, nameservers: &str) -> bool {
        let own = Vec::from_iter(self.namesrv.split([';', ',']).map(str::trim));
        nameservers.split([';', ',']).map(str::trim).any(|it| !it.is_empty() && own.contains(&it))
    }
}

/// Reads the credentials of RocketMQ's `mqadmin` from `$ROCKETMQ_HOME/conf/tools.yml`.
pub(crate) fn of_stock_tools() -> Option<Credentials> {
    let home = std::env::var_os("ROCKETMQ_HOME")?;
    let bytes = std::fs::read(Path::new(&home).join("conf/tools.yml")).ok()?;
    let text = protocol::text::decode_properties(&bytes).ok()?;
    let value = |name: &str| {
        let mut lines = text.lines().filter_map(|line| line.split_once(':'));
        let (_, value) = lines.find(|(key, _)| key.trim() == name)?;
        Some(value.trim().trim_matches(['"', '\'']).to_owned()).filter(|it| !it.is_empty())
    };
    Some(Credentials::new(value("accessKey")?, value("secretKey")?))
}

/// The path of the contexts file.
pub fn path() -> Option<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    set("FERROMQ_CONTEXTS").or_else(|| {
        let folder = set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")))?;
        Some(folder.join("ferromq/contexts.toml"))
    })
}

impl Contexts {
    /// Loads the current user's contexts. The result is empty if the contexts file does not exist.
    pub fn load() -> Result<Self, Failure> {
        let Some(path) = path() else { return Ok(Self::default()) };
        let read =
            || std::io::Result::Ok(protocol::text::decode(&std::fs::read(&path)?)?.into_owned());
        match read() {
            Ok(text) => Self::read(&text)
                .map_err(|error| Failure::Wrong(format!("{}: {error}", path.display()))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(Failure::Wrong(format!("cannot read {}: {error}", path.display()))),
        }
    }

    fn read(text: &str) -> Result<Self, String> {
        let given: serde_json::Value = toml::from_str(text).map_err(|error| error.to_string())?;
        events::unknown::check::<Self>(&given).map_err(|unknown| unknown.to_string())?;
        toml::from_str(text).map_err(|error| error.to_string())
    }

    /// Replaces the contexts file atomically. Only its owner may read the file.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        let path = path()
            .ok_or_else(|| Failure::Wrong("cannot find the contexts file, because $HOME is not set; set it or $FERROMQ_CONTEXTS".to_owned()))?;
        let text =
            toml::to_string_pretty(self).map_err(|error| Failure::Wrong(error.to_string()))?;
        Ok(write_secret(&path, text.as_bytes())?)
    }

    /// Returns the context with this name, or the current context if no name is given.
    pub fn find(&self, name: Option<&str>) -> Result<Option<&Context>, Failure> {
        let Some(name) = name.or(self.current.as_deref()) else { return Ok(None) };
        let known: Vec<_> = self.contexts.keys().map(String::as_str).collect();
        let missing = || {
            Failure::NotFound(format!(
                "unknown context `{name}`; the contexts are: {}",
                known.join(", ")
            ))
        };
        self.contexts.get(name).ok_or_else(missing).map(Some)
    }
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Saved {
    /// List contexts; secrets are not shown
    #[command(visible_alias = "ls")]
    List,
    /// Create or replace a context; with --access-key, the secret key is read from standard input
    Create {
        /// Name of the context
        name: String,
        /// Nameserver addresses (`host:port`), separated by semicolons [default: those of the proxy]
        #[arg(short, long, required_unless_present = "proxy")]
        namesrv: Option<String>,
        /// Name of the cluster, if several share the nameservers
        #[arg(long, value_name = "NAME")]
        cluster: Option<String>,
        /// Access key of the user that signs requests; omit it if standard input is the file first-user.txt, which a server writes for its first user
        #[arg(long)]
        access_key: Option<String>,
        /// Encrypt connections with TLS
        #[arg(long)]
        tls: bool,
        /// PEM file with the trusted certificates; implies --tls
        #[arg(long)]
        trust: Option<PathBuf>,
        /// Also accept servers whose certificate is for this host name; implies --tls
        #[arg(long, value_name = "NAME")]
        tls_server_name: Option<String>,
        /// Accept any server, without verifying its certificate; implies --tls
        #[arg(long, conflicts_with = "trust")]
        insecure: bool,
        /// PEM file with the client certificate; implies --tls
        #[arg(long)]
        tls_cert: Option<PathBuf>,
        /// Private key of the client certificate, if it is in a separate file
        #[arg(long, requires = "tls_cert")]
        tls_key: Option<PathBuf>,
        /// Proxy address (`host:port`) for the event commands [default: one that the brokers know]
        #[arg(long)]
        proxy: Option<String>,
    },
    /// Select the current context
    Use {
        /// Name of the context
        name: String,
    },
    /// Delete a context
    #[command(visible_alias = "rm")]
    Delete {
        /// Name of the context
        name: String,
    },
}

pub(crate) fn manage(command: Saved, output: Format, out: &mut dyn Write) -> Result<(), Failure> {
    let mut all = Contexts::load()?;
    match command {
        Saved::List => {
            let mut table = Table::new("name current namesrv accessKey | tls cluster proxy");
            for (name, it) in &all.contexts {
                let current = all.current.as_ref() == Some(name);
                let person = it.access_key.as_deref().and_then(auth::temporary::person);
                table.row([
                    json!(name),
                    json!(current),
                    json!(it.namesrv),
                    json!(person.as_ref().or(it.access_key.as_ref())),
                    json!(it.tls),
                    json!(it.cluster),
                    json!(it.proxy),
                ]);
            }
            table.print(output, out)?;
            return Ok(());
        }
        Saved::Create {
            name,
            namesrv,
            cluster,
            access_key,
            tls,
            trust,
            tls_server_name,
            insecure,
            tls_cert,
            tls_key,
            proxy,
        } => {
            crate::target::server_names(
                "--tls-server-name",
                tls_server_name.as_deref().unwrap_or_default(),
            )?;
            let access_key = access_key.or_else(secret::offered_access_key);
            let secret_key =
                access_key.as_deref().map(|user| secret::read(Some(user))).transpose()?;
            // Store absolute paths, so that the context works from any working directory.
            let whole = |path: Option<PathBuf>| path.map(std::path::absolute).transpose();
            let trust = whole(trust)?;
            let tls_cert = whole(tls_cert)?;
            let tls_key = whole(tls_key)?;
            let tls = tls
                || insecure
                || tls_server_name.is_some()
                || trust.is_some()
                || tls_cert.is_some();
            if all.current.is_none() {
                let text =
                    format!("{name} is now the current context, so commands go to its cluster");
                crate::terminal::notice(&text);
                all.current = Some(name.clone());
            }
            all.contexts.insert(
                name,
                Context {
                    namesrv: namesrv.unwrap_or_default(),
                    cluster,
                    access_key,
                    secret_key,
                    tls,
                    trust,
                    tls_server_name,
                    insecure,
                    tls_cert,
                    tls_key,
                    proxy,
                },
            );
        }
        Saved::Use { name } => {
            all.find(Some(&name))?;
            all.current = Some(name);
        }
        Saved::Delete { name } => {
            all.find(Some(&name))?;
            all.contexts.remove(&name);
            all.current.take_if(|current| *current == name);
        }
    }
    all.save()?;
    if !output.is_for_people() {
        output.print_change(true, "saved the contexts", out)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_comes_back_as_it_was_and_a_typo_is_placed() {
        let context = Context {
            namesrv: "a:1;b:1".to_owned(),
            access_key: Some("key".to_owned()),
            secret_key: Some("secret".to_owned()),
            ..Context::default()
        };
        let all = Contexts {
            current: Some("prod".to_owned()),
            contexts: [("prod".to_owned(), context)].into(),
        };
        let text = toml::to_string_pretty(&all).unwrap();
        assert_eq!(Contexts::read(&text).unwrap(), all);
        assert!(!format!("{all:?}").contains("secret\""), "{all:?}");
        assert_eq!(all.find(None).unwrap().unwrap().credentials().unwrap().access_key, "key");
        assert!(all.find(Some("test")).is_err());
        let said = Contexts::read("[contexts.a]\nnamesrv = 'x:1'\nnamesvr = 'y'\n").unwrap_err();
        assert!(said.starts_with("contexts.a.namesvr: ") && said.ends_with("`namesrv`?"), "{said}");
    }
}
