//! The commands for the event bridge. All of them use the HTTP API of a proxy.

pub(crate) mod apply;
pub(crate) mod archive;
pub(crate) mod catalog;
pub(crate) mod change;
mod connection;
mod connector;
mod diff;
mod event;
mod flags;
pub(crate) mod flows;
mod format_files;
pub(crate) mod http;
mod manifest;
mod merge;
pub(crate) mod mirrors;
mod named;
pub(crate) mod numbers;
pub(crate) mod print;
mod rule;
mod schema;
pub(crate) mod server;
mod sql;
mod subject;
pub(crate) mod waiting;
mod webhook;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use apply::ApplyArgs;
use change::Resource;
use event::EventArgs;
use print::text;
use rule::{RuleArgs, TargetArgs};
use server::Server;

/// The event commands.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Manage and test flows, which read a source, transform its events and write them to targets
    Flow(flows::FlowArgs),
    /// Manage mirrors, which copy topics and consumer offsets between clusters, and switch to the copy
    Mirror(Box<mirrors::MirrorArgs>),
    /// Query topics, buses and archives with SQL, or export the result as JSON lines, CSV or Parquet
    Sql(sql::SqlArgs),
    /// Show which event types exist, who owns, sends and receives them, and where they differ from their declarations
    Catalog(catalog::CatalogArgs),
    /// Publish events, trace their delivery, and replay them
    Event(EventArgs),
    /// Manage event buses, which are topics whose messages are events
    Bus(BusArgs),
    /// Manage archives, which keep events of a bus for their own retention time, and export them
    Archive(archive::ArchiveArgs),
    /// Manage rules, which route matching events to targets
    Rule(RuleArgs),
    /// Manage the targets to which a rule delivers events
    Target(TargetArgs),
    /// Manage connections, the named credentials that sources and targets use
    Connection(connection::ConnectionArgs),
    /// Show the types of sources and targets, and their parameters
    Connector(connector::ConnectorArgs),
    /// Manage the JSON Schemas that validate event data
    Schema(schema::SchemaArgs),
    /// Manage the schema registry, which has the versions of JSON Schemas, Avro schemas and Protobuf files
    Subject(Box<subject::SubjectArgs>),
    /// Manage webhook sources, the URLs that verify requests from services such as GitHub and Stripe
    Webhook(Box<webhook::WebhookArgs>),
    /// Create or update the topics, groups, users, buses, rules, flows and other resources defined in files
    Apply(ApplyArgs),
}

pub fn run(command: Command) -> Result<()> {
    match command {
        Command::Flow(args) => args.server.watching(|| flows::run(&args)),
        Command::Mirror(args) => args.server.watching(|| mirrors::run(&args)),
        Command::Sql(args) => sql::run(&args),
        Command::Catalog(args) => args.server.watching(|| catalog::run(&args)),
        Command::Event(args) => args.on.server.watching(|| event::run(args.clone())),
        Command::Bus(args) => args.server.watching(|| bus(args.clone())),
        Command::Archive(args) => args.server.watching(|| archive::run(&args)),
        Command::Rule(args) => args.on.server.watching(|| rule::run(args.clone())),
        Command::Target(args) => args.on.server.watching(|| rule::run_target(args.clone())),
        Command::Connection(args) => args.server.watching(|| connection::run(args.clone())),
        Command::Connector(args) => args.server.watching(|| connector::run(&args)),
        Command::Schema(args) => args.on.server.watching(|| schema::run(args.clone())),
        Command::Subject(args) => args.server.watching(|| subject::run(&args)),
        Command::Webhook(args) => args.on.server.watching(|| webhook::run(&args)),
        Command::Apply(args) => args.server.watching(|| apply::run(&args)),
    }
}

#[derive(Debug, Clone, Args)]
pub struct BusArgs {
    #[command(flatten)]
    server: Server,
    #[command(subcommand)]
    command: BusCommand,
}

#[derive(Debug, Clone, Args)]
struct BusSettings {
    /// The name of the bus.
    name: String,
    /// The topic that stores the events [default: the name of the bus]
    #[arg(long)]
    topic: Option<String>,
    /// A description of the bus.
    #[arg(long)]
    description: Option<String>,
}

#[derive(Debug, Clone, Subcommand)]
enum BusCommand {
    /// List the buses.
    #[command(visible_alias = "ls")]
    List,
    /// Show the settings of a bus.
    Show {
        /// The name of the bus.
        name: String,
    },
    /// Create a bus and its topic, or change the description of a bus.
    Create(BusSettings),
    /// Change the description of an existing bus.
    Update(BusSettings),
    /// Delete a bus. Its topic and events are kept.
    #[command(visible_alias = "rm")]
    Delete {
        /// The name of the bus.
        name: String,
    },
}

fn bus(args: BusArgs) -> Result<()> {
    let server = &args.server;
    let resource = |name: &str| Resource::new(server, format!("/v1/buses/{name}"), "bus", name);
    let is_update = matches!(args.command, BusCommand::Update(_));
    match args.command {
        BusCommand::List => {
            let answer = server.get("/v1/buses")?;
            let row = |bus: &Value| {
                let name = text(&bus["name"]);
                let topic = bus["topic"].as_str().map_or_else(|| name.clone(), str::to_owned);
                [name, topic, text(&bus["description"])]
            };
            named::table(server, ["BUS", "TOPIC", "DESCRIPTION"], &answer["buses"], row)
        }
        BusCommand::Show { name } => {
            let mut bus = server.get(&format!("/v1/buses/{name}"))?;
            if let Some(Value::String(topic)) = bus.get_mut("topic")
                && !server.out.is_for_script()
            {
                named::show(server, vec![topic]);
            }
            server.out.show(&bus)
        }
        BusCommand::Create(settings) | BusCommand::Update(settings) => {
            let BusSettings { name, topic, description } = settings;
            let before = resource(&name).stored(is_update)?;
            let mut bus = before.clone().unwrap_or_else(|| json!({}));
            for (field, value) in [("topic", topic), ("description", description)] {
                if let Some(value) = value {
                    bus[field] = value.into();
                }
            }
            resource(&name).save(before.as_ref(), &bus.to_string()).map(drop)
        }
        BusCommand::Delete { name } => resource(&name).delete(),
    }
}
