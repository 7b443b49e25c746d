//! `ferromq mirror create`: builds a definition from flags.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use remoting::clock;
use serde_json::{Value, json};

use crate::events::change;
use crate::events::flags::read_text;
use crate::events::print::say;
use crate::events::server::Server;
use crate::time::{self, Moment};

#[derive(Debug, Clone, Args)]
pub(super) struct CreateArgs {
    /// The name of the mirror.
    pub(super) name: String,
    /// The topics to copy, separated by commas. `*` stands for any characters.
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',', required = true)]
    topics: Vec<String>,
    /// The consumer groups whose offsets are translated [default: all]
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    groups: Option<Vec<String>>,
    /// The topics to leave out.
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    exclude_topics: Vec<String>,
    /// The consumer groups to leave out.
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    exclude_groups: Vec<String>,
    /// The rules whose definitions are copied, with the buses, schemas and connections that they use [default: none]
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    rules: Option<Vec<String>>,
    /// The flows whose definitions are copied [default: none]
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    flows: Option<Vec<String>>,
    /// The maximum number of mirrors over which a message travels [default: 1]
    #[arg(long)]
    hops: Option<u32>,
    /// The first message to copy: `earliest`, `latest`, a time such as 2026-07-30T12:00:00, or an age such as 10m
    /// [default: earliest]
    #[arg(long, value_name = "POSITION", value_parser = position)]
    start: Option<String>,
    /// The limit of bytes a second, such as 10MiB [default: no limit]
    #[arg(long, value_name = "SIZE")]
    bandwidth: Option<String>,
    /// The action if the source has deleted messages that were not copied [default: stop]
    #[arg(long, value_name = "ACTION", value_parser = ["stop", "skip"])]
    on_gap: Option<String>,
    /// How far the offsets of groups that pop from Apache RocketMQ are set back [default: 15m]
    #[arg(long, value_name = "DURATION", value_parser = time::duration)]
    pop_safety: Option<Duration>,
    /// Do not hold the delayed messages that still wait at the source.
    #[arg(long)]
    no_delayed: bool,
    /// Make the topics at the target refuse the sends of applications until a switch.
    #[arg(long)]
    read_only: bool,
    /// The users to copy with their secrets and permissions; --from-connection must have the source's cluster credentials.
    #[arg(long, value_name = "PATTERNS", value_delimiter = ',')]
    users: Option<Vec<String>>,
    /// Create the mirror without starting it.
    #[arg(long)]
    paused: bool,
    /// Your name for the source cluster. Use the same name in all mirrors.
    #[arg(long, value_name = "SITE", help_heading = "Source")]
    from_site: String,
    /// The nameservers of the source, separated by `;` [default: the source is this cluster]
    #[arg(long, value_name = "HOST:PORT", help_heading = "Source")]
    from_nameserver: Option<String>,
    /// The remoting address of a proxy of the source, in place of its nameservers.
    #[arg(long, value_name = "HOST:PORT", help_heading = "Source")]
    from_proxy: Option<String>,
    /// The connection that has the credentials for the source.
    #[arg(long, value_name = "NAME", help_heading = "Source")]
    from_connection: Option<String>,
    /// The namespace of the topics and groups at the source.
    #[arg(long, value_name = "NAME", help_heading = "Source")]
    from_namespace: Option<String>,
    /// Connect to the source with TLS.
    #[arg(long, help_heading = "Source")]
    from_tls: bool,
    /// A PEM file with the certificates that sign those of the source [default: those of the system]
    #[arg(long, value_name = "FILE", help_heading = "Source")]
    from_trust: Option<PathBuf>,
    /// Also accept servers of the source whose certificate is for this host name.
    #[arg(long, value_name = "NAME", help_heading = "Source")]
    from_server_name: Option<String>,
    /// Accept any server as the source, without verifying its certificate.
    #[arg(long, help_heading = "Source")]
    from_insecure: bool,
    /// The connection that has the client certificate for the source.
    #[arg(long, value_name = "NAME", help_heading = "Source")]
    from_certificate: Option<String>,
    /// An existing consumer group in whose name the mirror reads the source.
    #[arg(long, value_name = "NAME", help_heading = "Source")]
    from_group: Option<String>,
    /// Your name for the target cluster. Use the same name in all mirrors.
    #[arg(long, value_name = "SITE", help_heading = "Target")]
    to_site: String,
    /// The nameservers of the target, separated by `;` [default: the target is this cluster]
    #[arg(long, value_name = "HOST:PORT", help_heading = "Target")]
    to_nameserver: Option<String>,
    /// The remoting address of a proxy of the target, in place of its nameservers.
    #[arg(long, value_name = "HOST:PORT", help_heading = "Target")]
    to_proxy: Option<String>,
    /// The connection that has the credentials for the target.
    #[arg(long, value_name = "NAME", help_heading = "Target")]
    to_connection: Option<String>,
    /// The namespace of the topics and groups at the target.
    #[arg(long, value_name = "NAME", help_heading = "Target")]
    to_namespace: Option<String>,
    /// Connect to the target with TLS.
    #[arg(long, help_heading = "Target")]
    to_tls: bool,
    /// A PEM file with the certificates that sign those of the target [default: those of the system]
    #[arg(long, value_name = "FILE", help_heading = "Target")]
    to_trust: Option<PathBuf>,
    /// Also accept servers of the target whose certificate is for this host name.
    #[arg(long, value_name = "NAME", help_heading = "Target")]
    to_server_name: Option<String>,
    /// Accept any server as the target, without verifying its certificate.
    #[arg(long, help_heading = "Target")]
    to_insecure: bool,
    /// The connection that has the client certificate for the target.
    #[arg(long, value_name = "NAME", help_heading = "Target")]
    to_certificate: Option<String>,
    /// An existing consumer group in whose name the mirror reads the target.
    #[arg(long, value_name = "NAME", help_heading = "Target")]
    to_group: Option<String>,
}

/// Converts the value of `--start` to the form of a definition.
fn position(text: &str) -> Result<String, String> {
    match text {
        "earliest" | "latest" => Ok(text.to_owned()),
        time => Ok(Moment::parse(time)?.at(clock::now_ms()).to_string()),
    }
}

fn definition(it: &CreateArgs) -> Result<Value> {
    let read = |file: &Option<PathBuf>| file.as_deref().map(read_text).transpose();
    let from_trust = read(&it.from_trust)?;
    let to_trust = read(&it.to_trust)?;
    let mut definition = json!({
        "from": {"site": it.from_site, "nameserver": it.from_nameserver, "proxy": it.from_proxy,
            "connection": it.from_connection, "namespace": it.from_namespace, "tls": it.from_tls,
            "trust": from_trust, "certificate": it.from_certificate, "group": it.from_group},
        "to": {"site": it.to_site, "nameserver": it.to_nameserver, "proxy": it.to_proxy,
            "connection": it.to_connection, "namespace": it.to_namespace, "tls": it.to_tls,
            "trust": to_trust, "certificate": it.to_certificate, "group": it.to_group},
        "topics": it.topics, "groups": it.groups,
        "rules": it.rules, "flows": it.flows,
        "excludeTopics": it.exclude_topics, "excludeGroups": it.exclude_groups,
        "readOnly": it.read_only.then_some(true), "users": it.users,
        "hops": it.hops, "start": it.start, "bandwidth": it.bandwidth, "onGap": it.on_gap,
        "popSafety": it.pop_safety.map(|it| format!("{}ms", it.as_millis())), "delayed": !it.no_delayed,
    });
    for (side, name, is_insecure) in [
        ("from", &it.from_server_name, it.from_insecure),
        ("to", &it.to_server_name, it.to_insecure),
    ] {
        if let Some(name) = name {
            definition[side]["serverName"] = json!(name);
        }
        if is_insecure {
            definition[side]["insecure"] = true.into();
        }
    }
    if let Some(fields) = definition.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    Ok(definition)
}

pub(super) fn run(server: &Server, args: &CreateArgs, path: &str) -> Result<()> {
    let path = format!("{path}?createOnly=true&paused={}", args.paused);
    let mirror = format!("the mirror `{}`", args.name);
    let body = definition(args)?.to_string();
    let saved = change::send(server, "PUT", &path, &body, &format!("create {mirror}"))?;
    change::warn(&saved);
    server.out.tell(&saved, || say(&format!("created {mirror}")))
}
