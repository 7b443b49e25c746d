//! The commands for event schemas.

mod code;
pub(super) mod file;

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::file::FileFlags;
use super::catalog::impact::{self, add_to_check, fault};
use super::change::Resource;
use super::flags::{OnBus, Since, exact_json_of, read_text};
use super::numbers;
use super::print::{list, say, text, time};
use super::server::{Server, encoded, has_status};

const COMPATIBILITIES: [&str; 7] = [
    "none",
    "backward",
    "backward_transitive",
    "forward",
    "forward_transitive",
    "full",
    "full_transitive",
];

#[derive(Debug, Clone, Args)]
pub struct SchemaArgs {
    #[command(flatten)]
    pub(super) on: OnBus,
    #[command(subcommand)]
    command: SchemaCommand,
}

/// The settings of a schema. An omitted flag keeps its stored value.
#[derive(Debug, Clone, Args)]
pub(super) struct Settings {
    /// How to treat events whose data violates the schema: `reject` refuses them, `tag` stores them with an attribute
    /// that describes the error, and `off` does not validate.
    #[arg(long, value_parser = ["off", "tag", "reject"])]
    enforce: Option<String>,
    /// The compatibility required of a new version. `backward`: the new version accepts events of the previous version.
    /// `forward`: the previous version accepts events of the new one. `full`: both. The `_transitive` forms check
    /// against all earlier versions.
    #[arg(long, value_parser = COMPATIBILITIES)]
    pub(super) compatibility: Option<String>,
    /// A description of the schema.
    #[arg(long)]
    description: Option<String>,
}

#[derive(Debug, Clone, Args)]
struct SaveArgs {
    /// The event type, such as `order.created`.
    r#type: String,
    /// A file with the JSON Schema of the event data; `-` reads standard input.
    #[arg(short, long)]
    file: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
}

/// The schema to check.
#[derive(Debug, Clone, Args)]
pub(super) struct CheckFlags {
    /// A file with a JSON Schema, an Avro schema or Protobuf messages; `-` reads standard input.
    #[arg(short, long)]
    file: PathBuf,
    #[command(flatten)]
    reading: FileFlags,
    /// The compatibility to check [default: the schema's saved setting]
    #[arg(long, value_parser = COMPATIBILITIES)]
    compatibility: Option<String>,
}

#[derive(Debug, Clone, Subcommand)]
enum SchemaCommand {
    /// List the schemas of a bus.
    #[command(visible_alias = "ls")]
    List,
    /// Print a version of a schema; by default the newest.
    Show {
        /// The event type, such as `order.created`.
        r#type: String,
        /// The version to print.
        #[arg(long)]
        version: Option<u32>,
    },
    /// Create a schema, or save a new version or new settings of an existing one.
    #[command(alias = "save")]
    Create(SaveArgs),
    /// Save a new version or new settings of an existing schema.
    Update(SaveArgs),
    /// Check whether a new version would break compatibility or any rule, and name its consumers, without saving it.
    Check {
        /// The event type, such as `order.created`. With --topic, a tag [default: the whole topic]
        #[arg(required_unless_present = "topic")]
        r#type: Option<String>,
        /// Check the schema of this topic, instead of one of a bus.
        #[arg(long, conflicts_with = "bus")]
        topic: Option<String>,
        #[command(flatten)]
        flags: CheckFlags,
    },
    /// Infer a schema from stored events, by default those of the last 24 hours, and print or save it.
    Infer {
        /// The event type, such as `order.created`.
        r#type: String,
        #[command(flatten)]
        since: Since,
        /// The maximum number of events to sample.
        #[arg(long, default_value_t = 1000)]
        limit: usize,
        /// Save the schema instead of printing it.
        #[arg(long)]
        save: bool,
    },
    /// Generate types, a producer and a consumer for Java, Go, Python, TypeScript or Rust.
    Code(code::CodeArgs),
    /// Delete a schema with all its versions, or one old version.
    #[command(visible_alias = "rm")]
    Delete {
        /// The event type, such as `order.created`.
        r#type: String,
        /// Delete only this version.
        #[arg(long)]
        version: Option<u32>,
    },
}

impl CheckFlags {
    /// The body for the catalogue's route `impact`, without the subject or the channel.
    pub(super) fn request(&self) -> Result<Value> {
        let mut request = self.reading.read(&self.file)?;
        request["compatibility"] = json!(self.compatibility);
        Ok(request)
    }
}

impl Settings {
    pub(super) fn added_to(self, mut saving: Value) -> Value {
        let settings = [
            ("enforce", self.enforce),
            ("compatibility", self.compatibility),
            ("description", self.description),
        ];
        for (name, value) in settings {
            if let Some(value) = value {
                saving[name] = value.into();
            }
        }
        saving
    }
}

fn read(file: &Path) -> Result<Value> {
    let text = read_text(file)?;
    let is_json = file::format_of(file, &text).is_none_or(|it| it == "json");
    ensure!(
        is_json,
        "this command saves JSON Schemas; use `ferromq subject create` for Avro and Protobuf"
    );
    exact_json_of(&text, "schema")
}

/// Prints the rules that a schema version breaks.
fn rules(answer: &Value) -> Result<()> {
    let mut broken = list(&answer["rules"]);
    broken
        .try_for_each(|one| say(&format!("breaks the rule {}: {}", text(&one["rule"]), fault(one))))
}

fn say_saved(schema: &Value) -> Result<()> {
    rules(schema)?;
    let cell = |name: &str| text(&schema[name]);
    say(&format!(
        "{} has version {}, enforcement mode {}, compatibility mode {}",
        cell("type"),
        cell("version"),
        cell("enforce"),
        cell("compatibility")
    ))
}

pub(super) fn run(args: SchemaArgs) -> Result<()> {
    let server = &args.on.server.exact();
    let all = format!("/v1/buses/{}/schemas", args.on.bus);
    let one = |kind: &str| format!("{all}/{}", encoded(kind));
    let is_update = matches!(args.command, SchemaCommand::Update(_));
    let save = |kind: &str, saving: Value| {
        let resource = Resource::new(server, one(kind), "schema", kind);
        let before =
            if is_update || server.is_dry_run() { resource.stored(is_update)? } else { None };
        let schema = resource.put(before.as_ref(), &numbers::to_json(&saving))?;
        server.out.tell(&schema, || say_saved(&schema))
    };
    match args.command {
        SchemaCommand::List => {
            let answer = server.get(&all)?;
            let row = |schema: &Value| {
                let cell = |name: &str| text(&schema[name]);
                let changed = time(&schema["modifiedMs"]);
                [cell("type"), cell("version"), cell("enforce"), cell("compatibility"), changed]
            };
            let head = ["TYPE", "VERSION", "ENFORCE", "COMPATIBILITY", "CHANGED"];
            server.out.table(head, &answer["schemas"], row)
        }
        SchemaCommand::Show { r#type, version } => {
            let version =
                version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
            let answer = server.get(&format!("{}/versions/{version}", one(&r#type)))?;
            server.out.show(&answer["schema"])
        }
        SchemaCommand::Create(SaveArgs { r#type, file, settings })
        | SchemaCommand::Update(SaveArgs { r#type, file, settings }) => {
            let schema = file.as_deref().map(read).transpose()?;
            save(
                &r#type,
                settings.added_to(schema.map_or_else(|| json!({}), |it| json!({"schema": it}))),
            )
        }
        SchemaCommand::Check { r#type, topic: Some(topic), flags } => {
            check_on_topic(server, &topic, r#type.as_deref(), &flags)
        }
        SchemaCommand::Check { r#type, flags, .. } => {
            check_on_bus(server, &args.on.bus, &r#type.unwrap_or_default(), &flags)
        }
        SchemaCommand::Infer { r#type, since, limit, save: saves } => {
            let path =
                format!("{}/infer?limit={limit}&fromMs={}", one(&r#type), since.or_hours_ago(24));
            let answer = server.query(&path, "")?;
            if saves {
                return save(&r#type, json!({"schema": answer["schema"]}));
            }
            server.out.show(&answer["schema"])
        }
        SchemaCommand::Code(code) => code::run(&args.on, &code),
        SchemaCommand::Delete { r#type, version: None } => {
            Resource::new(server, one(&r#type), "schema", &r#type).delete()
        }
        SchemaCommand::Delete { r#type, version: Some(version) } => {
            let path = format!("{}/versions/{version}", one(&r#type));
            Resource::new(server, path, &format!("version {version} of the schema"), &r#type)
                .delete()
        }
    }
}

fn check_on_topic(
    server: &Server,
    topic: &str,
    tag: Option<&str>,
    flags: &CheckFlags,
) -> Result<()> {
    let mut request = flags.request()?;
    let mut first = request.clone();
    (request["channel"], request["type"]) = (json!(format!("topic:{topic}")), json!(tag));
    let answer = match impact::ask(server, &request) {
        // The catalogue does not know a topic without traffic and schemas.
        Err(error) if has_status(&error, &[404]) => {
            server.get(&format!("/v1/topics/{}", encoded(topic)))?;
            first["subject"] = tag
                .map_or_else(|| format!("{topic}-value"), |it| format!("topic:{topic}:{it}"))
                .into();
            impact::ask(server, &first)?
        }
        answer => answer?,
    };
    impact::report_check(server, &answer)
}

fn check_on_bus(server: &Server, bus: &str, kind: &str, flags: &CheckFlags) -> Result<()> {
    let mut request = flags.request()?;
    if request["format"].as_str().is_some_and(|it| it != "json")
        || request["references"] != json!([])
    {
        (request["channel"], request["type"]) = (json!(format!("bus:{bus}")), json!(kind));
        return impact::report_check(server, &impact::ask(server, &request)?);
    }
    let saving = json!({"schema": exact_json_of(&text(&request["schema"]), "schema")?, "compatibility": flags.compatibility});
    let mut answer = server.query(
        &format!("/v1/buses/{bus}/schemas/{}/check", encoded(kind)),
        &numbers::to_json(&saving),
    )?;
    add_to_check(server, bus, kind, &saving["schema"], &mut answer);
    let verdict = impact::require_compatible(&answer);
    server.out.tell(&answer, || {
        rules(&answer)?;
        if verdict.is_ok() { say("compatible") } else { Ok(()) }
    })?;
    verdict
}
