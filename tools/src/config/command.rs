//! `ferromq server config`: checks, shows and converts the configuration of roles.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use broker::config::SECRETS;
use cli::output::{Format, Table};
use protocol::java_properties;

use super::{Given, SECTIONS, default_store, is_json, is_toml, keys, meant, read_json, text_of};
use crate::exposure::{Choice, Exposure};

/// Check, show and convert configuration files.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Check a configuration file, and the certificates and keys that it names
    Check {
        /// The configuration file
        #[arg(short, long, value_name = "FILE")]
        file: PathBuf,
        /// The role that a RocketMQ configuration file belongs to; a TOML file is checked for all roles
        #[arg(long, value_parser = SECTIONS)]
        role: Option<String>,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Show the effective settings and the source of each value
    Show {
        /// The configuration file; without it, only the environment and the defaults apply
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Show only the settings of this role
        #[arg(long, value_parser = SECTIONS)]
        role: Option<String>,
        /// Also show settings that have their default value
        #[arg(short, long)]
        all: bool,
        /// Output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Convert RocketMQ configuration files to one TOML file, and print it
    Convert {
        /// The files to convert, such as broker.conf, namesrv.conf and rmq-proxy.json
        #[arg(short, long = "file", value_name = "FILE", num_args = 1.., required = true)]
        files: Vec<PathBuf>,
    },
}

pub(crate) fn run(args: Args, out: &mut dyn Write) -> Result<()> {
    match args.command {
        Command::Check { file, role, output } => check_file(&file, role.as_deref(), output, out),
        Command::Show { file, role, all, output } => {
            let mut table = Table::new("role key value from");
            let sections = match (&file, &role) {
                (None, None) => SECTIONS.to_vec(),
                (None, Some(role)) => SECTIONS.into_iter().filter(|it| it == role).collect(),
                (Some(file), _) => roles(file, role.as_deref())?,
            };
            for section in sections {
                let given = in_force(file.as_deref(), section)?;
                let said: BTreeMap<_, _> =
                    given.pairs.iter().map(|(key, value)| (key, value)).collect();
                let defaults = keys(section);
                for key in defaults
                    .keys()
                    .chain(said.keys().copied().filter(|key| !defaults.contains_key(*key)))
                {
                    let from = given.origins.get(key).map_or("default", String::as_str);
                    let Some(value) =
                        said.get(key).copied().or_else(|| defaults.get(key).filter(|_| all))
                    else {
                        continue;
                    };
                    let is_secret = (SECRETS.contains(&key.as_str())
                        || key.ends_with("Password")
                        || key.ends_with("Secret"))
                        && !value.is_empty();
                    let value = if is_secret { "(hidden)" } else { value };
                    table.row([section, key.as_str(), value, from].map(serde_json::Value::from));
                }
            }
            Ok(table.print(output, out)?)
        }
        Command::Convert { files } => convert(&files, out),
    }
}

/// Fails for what a role refuses, and prints what it passes over.
fn check_file(file: &Path, role: Option<&str>, output: Format, out: &mut dyn Write) -> Result<()> {
    let mut table = Table::new("role note");
    let sections = roles(file, role)?;
    for section in sections.iter().copied() {
        let mut given = Given::load(Some(file), section)?;
        let mut exposure = check(&given, section)?;
        // A file with several sections may be that of a standalone server.
        if exposure.is_refused() && section != "broker" && sections.len() > 1 {
            let broker = check(&Given::load(Some(file), "broker")?, "broker")?;
            if broker.choice != Choice::Missing {
                exposure = exposure.beside(&broker);
                given.notes.push(format!(
                    "[{section}] listens beyond loopback without auth.enabled, so it starts only in a standalone \
                     server, where the broker's choice applies"
                ));
            }
        }
        exposure.check()?;
        for note in given.notes.iter().chain(&super::files::check(&given, section)?) {
            if output.is_for_people() {
                writeln!(out, "{}: {note}", file.display())?;
            }
            table.row([section, note.as_str()].map(serde_json::Value::from));
        }
    }

    if output.is_for_people() {
        out.flush()?;
        cli::notice(&format!("{}: the configuration is valid", file.display()));
    } else {
        table.print(output, out)?;
    }
    Ok(())
}

/// What a role in a process of its own would be started with.
fn in_force(file: Option<&Path>, section: &'static str) -> Result<Given> {
    let mut given = Given::load_alone(file, section)?;
    check(&given, section)?;
    if section == "broker" {
        given.fall_back("storePathRootDir", default_store(file.is_some()));
        let mut pairs = given.pairs.clone();
        crate::monitoring::take(&mut pairs, 0)?;
        let changes = broker::config::Config::new(pairs)?.changes_path();
        // The store may be on another machine, or another user's.
        for (key, value) in java_properties::read(&text_of(&changes).unwrap_or_default()) {
            given.say(key, value, changes.display().to_string());
        }
    }
    Ok(given)
}

/// The roles that a file speaks to.
fn roles(file: &Path, role: Option<&str>) -> Result<Vec<&'static str>> {
    if let Some(role) = role {
        return Ok(SECTIONS.into_iter().filter(|it| *it == role).collect());
    }
    if is_toml(file) {
        return Ok(SECTIONS.to_vec());
    }
    Ok(vec![role_of(file, &text_of(file)?)?])
}

/// Whose stock file this is, by its keys.
pub(super) fn role_of(file: &Path, text: &str) -> Result<&'static str> {
    let (said, usual): (Vec<_>, _) = if is_json(file, text) {
        (read_json(&file.display().to_string(), text)?.into_keys().collect(), "proxy")
    } else {
        (java_properties::lines(text).into_iter().map(|line| line.key).collect(), "broker")
    };
    let known = |section: &&str| {
        let keys = keys(section);
        said.iter().filter(|key| keys.contains_key(*key)).count()
    };
    // What several roles know says nothing, and a file may be empty.
    let likely = SECTIONS.into_iter().max_by_key(|section| (known(section), *section == usual));
    let role = likely.unwrap_or(usual);
    if let Some(first) = said.first().filter(|_| known(&role) == 0) {
        let first: String = first.chars().take(60).collect();
        bail!(
            "{} is not a configuration file of a nameserver, broker or proxy: none of them has the key `{first}`{}",
            file.display(),
            meant(&first)
        );
    }
    Ok(role)
}

/// Reads the settings as the role does when it starts, and returns where it would listen.
pub(super) fn check(given: &Given, section: &str) -> Result<Exposure> {
    let mut pairs = given.pairs.clone();
    if section != "proxy" {
        // The proxy reads these itself.
        crate::monitoring::take(&mut pairs, 0).map_err(|error| given.blame(error))?;
    }
    let checked = match section {
        "nameserver" => {
            let text = java_properties::write(pairs.iter().map(|(k, v)| (k.as_str(), v.as_str())));
            nameserver::config::Config::read(&text, Path::new("."))
                .map(|(config, _)| Exposure::of_nameserver(&config, given))
                .map_err(anyhow::Error::from)
        }
        "proxy" => proxy::config::Config::read("", pairs)
            .map(|(config, _)| Exposure::of_proxy(&config, config.http, given))
            .map_err(anyhow::Error::from),
        _ => broker::config::Config::new(pairs)
            .map(|config| Exposure::of_broker(&config, given))
            .map_err(anyhow::Error::from),
    };
    checked.map_err(|error| given.blame(error))
}

pub(super) fn convert(files: &[PathBuf], out: &mut dyn Write) -> Result<()> {
    let mut sections = toml::Table::new();
    let mut notes = String::new();
    for file in files {
        let name = file.display().to_string();
        let text = text_of(file)?;
        for section in roles(file, None)? {
            let mut given = Given::read(&name, &text, section)?;
            // A file of RocketMQ is open by default, and a TOML file has to say so.
            if std::mem::take(&mut given.is_of_rocketmq) && check(&given, section)?.is_refused() {
                given.fall_back(auth::ONE_SWITCH, "false".to_owned());
            }
            check(&given, section)?;
            for note in given.notes.iter().flat_map(|note| note.lines()) {
                notes += &format!("# {name}: {note}\n");
            }
            if given.pairs.is_empty() {
                continue;
            }
            let pairs: toml::Table =
                given.pairs.iter().map(|(key, value)| (key.clone(), typed(value))).collect();
            if sections.insert(section.to_owned(), pairs.into()).is_some() {
                bail!(
                    "{name} is a second {section} file, but a TOML file can have only one [{section}] section; convert it separately"
                );
            }
        }
    }
    write!(out, "{notes}{}", toml::to_string_pretty(&sections)?)?;
    Ok(())
}

/// A value as people write it in TOML, where that is the same text.
fn typed(value: &str) -> toml::Value {
    match value.parse::<i64>() {
        Ok(number) if number.to_string() == value => toml::Value::Integer(number),
        _ if value == "true" || value == "false" => toml::Value::Boolean(value == "true"),
        _ => toml::Value::String(value.to_owned()),
    }
}
