//! Parses the flags of RocketMQ's servers. Some have one dash and two letters, which clap cannot express.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};

use super::program::Program;
use super::program::Program::{Broker, Container, Controller, Nameserver, Proxy};

pub(super) const ENABLE_PROXY: &str = "enable-proxy";
/// Marks a broker that `mqbrokercontainer` has started.
pub(super) const IN_CONTAINER: &str = "in-container";

struct Flag {
    short: &'static str,
    long: &'static str,
    takes_value: bool,
    programs: &'static [Program],
    /// A flag without help is not listed.
    help: &'static str,
}

const SERVERS: &[Program] = &[Nameserver, Controller, Broker, Proxy, Container];
const WITH_PROPERTIES: &[Program] = &[Nameserver, Controller, Broker, Container];

#[rustfmt::skip]
const FLAGS: [Flag; 11] = [
    Flag { short: "c", long: "configFile", takes_value: true, programs: WITH_PROPERTIES, help: "The configuration file" },
    Flag { short: "n", long: "namesrvAddr", takes_value: true, programs: SERVERS, help: "Nameserver addresses (host:port), separated by semicolons" },
    Flag { short: "p", long: "printConfigItem", takes_value: false, programs: WITH_PROPERTIES, help: "Print all settings and exit" },
    Flag { short: "m", long: "printImportantConfig", takes_value: false, programs: &[Broker, Container], help: "Print the important settings and exit" },
    Flag { short: "b", long: "brokerConfigFiles", takes_value: true, programs: &[Container], help: "The configuration files of the brokers, separated by colons" },
    Flag { short: ENABLE_PROXY, long: ENABLE_PROXY, takes_value: false, programs: &[Broker], help: "Run a proxy in the same process" },
    Flag { short: "pc", long: "proxyConfigPath", takes_value: true, programs: &[Broker, Proxy], help: "The configuration file of the proxy" },
    Flag { short: "pm", long: "proxyMode", takes_value: true, programs: &[Broker, Proxy], help: "cluster, or local to run a broker in the same process" },
    Flag { short: "bc", long: "brokerConfigPath", takes_value: true, programs: &[Broker, Proxy], help: "The configuration file of the broker in local mode" },
    Flag { short: "h", long: "help", takes_value: false, programs: SERVERS, help: "Print this help" },
    Flag { short: IN_CONTAINER, long: IN_CONTAINER, takes_value: false, programs: &[Broker], help: "" },
];

/// The command line of a server.
#[derive(Debug, Default)]
pub(super) struct Arguments {
    /// The flags by their short names. A flag that takes no value has an empty one.
    flags: BTreeMap<&'static str, String>,
    /// The arguments of the form `key=value`.
    pub(super) settings: Vec<(String, String)>,
    /// The remaining arguments, which RocketMQ ignores.
    pub(super) ignored: Vec<String>,
}

impl Arguments {
    pub(super) fn parse(program: Program, words: &[String]) -> Result<Self> {
        // RocketMQ's scripts split their arguments again, so a manifest may have "-n host:9876" as one argument.
        let split = words.iter().flat_map(|word| match word.trim() {
            "" => Vec::new(),
            flag if flag.starts_with('-') => flag.split_whitespace().collect(),
            value => vec![value],
        });
        let mut words = split.peekable();
        let mut arguments = Self::default();
        while let Some(word) = words.next() {
            let (name, attached) =
                word.split_once('=').map_or((word, None), |it| (it.0, Some(it.1)));
            if !name.starts_with('-') {
                match attached {
                    Some(value) => arguments.settings.push((name.to_owned(), value.to_owned())),
                    None => arguments.ignored.push(word.to_owned()),
                }
                continue;
            }
            let bare = name.trim_start_matches('-');
            let flag = flags(program).find(|flag| flag.short == bare || flag.long == bare);
            let flag = flag.with_context(|| format!("unknown flag {name}"))?;
            let value = match flag.takes_value {
                true => attached.or_else(|| words.next_if(|next| !next.starts_with('-'))),
                false => Some(""),
            };
            let value = value.with_context(|| format!("{name} needs a value"))?;
            // As in RocketMQ, the first of two values counts.
            arguments.flags.entry(flag.short).or_insert_with(|| value.to_owned());
        }
        if program == Broker && !arguments.has(ENABLE_PROXY) {
            let of_proxy = ["pc", "pm", "bc"].into_iter().find(|flag| arguments.has(flag));
            of_proxy
                .map_or(Ok(()), |flag| Err(anyhow::anyhow!("-{flag} needs --{ENABLE_PROXY}")))?;
        }
        Ok(arguments)
    }

    pub(super) fn has(&self, flag: &str) -> bool {
        self.flags.contains_key(flag)
    }

    pub(super) fn value(&self, flag: &str) -> Option<&str> {
        self.flags.get(flag).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Whether the command prints its settings instead of starting a server.
    pub(super) fn prints_settings(&self) -> bool {
        self.has("p") || self.has("m")
    }
}

fn flags(program: Program) -> impl Iterator<Item = &'static Flag> {
    FLAGS.iter().filter(move |flag| flag.programs.contains(&program))
}

pub(super) fn usage(program: Program) -> String {
    let mut text = format!("usage: {} [FLAGS] [KEY=VALUE]...\n", program.name());
    for Flag { short, long, takes_value, help, .. } in flags(program) {
        let short = if short == long { String::new() } else { format!("-{short}, ") };
        let names = format!("{short}--{long}{}", if *takes_value { " VALUE" } else { "" });
        if !help.is_empty() {
            text += &format!("  {names:<30} {help}\n");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(program: Program, words: &[&str]) -> Result<Arguments> {
        Arguments::parse(program, &words.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn a_flag_is_read_in_each_form_that_rocketmq_accepts() {
        for words in [
            &["-n", "a:1;b:2"][..],
            &["-n a:1;b:2"],
            &["", "--namesrvAddr", "a:1;b:2"],
            &["--namesrvAddr=a:1;b:2"],
            &["-n", "a:1;b:2", "-n", "c:3"],
        ] {
            assert_eq!(parse(Broker, words).unwrap().value("n"), Some("a:1;b:2"), "{words:?}");
        }
        let arguments = parse(Broker, &["traceOn=false", "-c", "a=b c.conf", "&"]).unwrap();
        assert_eq!(arguments.value("c"), Some("a=b c.conf"));
        assert_eq!(arguments.settings, [("traceOn".to_owned(), "false".to_owned())]);
        assert_eq!(arguments.ignored, ["&"]);
    }

    #[test]
    fn a_wrong_flag_is_named() {
        for (program, words, error) in [
            (Proxy, &["-c", "file"][..], "unknown flag -c"),
            (Broker, &["-n", "-c", "file"], "-n needs a value"),
            (Broker, &["-pc", "file"], "-pc needs --enable-proxy"),
        ] {
            assert_eq!(parse(program, words).unwrap_err().to_string(), error);
        }
    }
}
