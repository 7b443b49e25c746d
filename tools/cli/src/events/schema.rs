//! The commands for event schemas.

mod code;

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::catalog::impact::add_to_check;
use super::change::Resource;
use super::flags::{OnBus, Since, exact_json_of, read_text};
use super::numbers;
use super::print::{list, say, text, time};
use super::server::encoded;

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
struct Settings {
    /// How to treat events whose data violates the schema: `reject` refuses them, `tag` stores them with an attribute
    /// that describes the error, and `off` does not validate.
    #[arg(long, value_parser = ["off", "tag", "reject"])]
    enforce: Option<String>,
    /// The compatibility required of a new version. `backward`: the new version accepts events of the previous version.
    /// `forward`: the previous version accepts events of the new one. `full`: both. The `_transitive` forms check
    /// against all earlier versions.
    #[arg(long, value_parser = COMPATIBILITIES)]
    compatibility: Option<String>,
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
        /// The event type, such as `order.created`.
        r#type: String,
        /// A file with the JSON Schema to check; `-` reads standard input.
        #[arg(short, long)]
        file: PathBuf,
        /// The compatibility to check [default: the schema's saved setting]
        #[arg(long, value_parser = COMPATIBILITIES)]
        compatibility: Option<String>,
    },
    /// Infer a schema from stored events, by default those of the last 24 hours, and print or save it.
    Infer {
        /// The event type, such as `order.created`.
        r#type: String,
        #[command(flatten)]
        since: Since,
        /// The maximum number of events to sample.
        #[arg(long, short_alias = 'n', default_value_t = 1000)]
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

impl Settings {
    fn saving(self, schema: Option<Value>) -> Value {
        let mut saving = json!({});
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
        if let Some(schema) = schema {
            saving["schema"] = schema;
        }
        saving
    }
}

fn read(file: &Path) -> Result<Value> {
    exact_json_of(&read_text(file)?, "schema")
}

fn fault(fault: &Value) -> String {
    format!("`{}` {}", text(&fault["path"]), text(&fault["error"]))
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
            save(&r#type, settings.saving(schema))
        }
        SchemaCommand::Check { r#type, file, compatibility } => {
            let mut saving = json!({"schema": read(&file)?});
            if let Some(compatibility) = compatibility {
                saving["compatibility"] = compatibility.into();
            }
            let path = format!("{}/check", one(&r#type));
            let mut answer = server.query(&path, &numbers::to_json(&saving))?;
            add_to_check(server, &args.on.bus, &r#type, &saving["schema"], &mut answer);
            let faults: Vec<String> = list(&answer["faults"]).map(fault).collect();
            server.out.tell(&answer, || {
                rules(&answer)?;
                if faults.is_empty() { say("compatible") } else { Ok(()) }
            })?;
            ensure!(faults.is_empty(), "not compatible: {}", faults.join("; "));
            Ok(())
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
