//! The commands for the catalogue.

mod documents;
pub(super) mod format;
mod graph;
pub(super) mod impact;
pub(crate) mod requests;
mod show;

use admin::text::counted;
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::requests::{all, channel, get, only_channel, parameter};
use super::print::{joined, list, say, say_lines, text, time};
use super::server::{Server, encoded};
use crate::output::Format;
use crate::progress::Progress;
use crate::terminal::notice;

#[derive(Debug, Clone, Args)]
pub(super) struct CatalogArgs {
    #[command(flatten)]
    pub(super) server: Server,
    #[command(subcommand)]
    command: CatalogCommand,
}

#[derive(Debug, Clone, Args)]
struct TypeName {
    /// A topic or bus, as `topic:NAME`, `bus:NAME` or only the name of its topic.
    channel: String,
    /// The event type or the tag; `""` stands for messages without a tag.
    r#type: String,
}

#[derive(Debug, Clone, Subcommand)]
enum CatalogCommand {
    /// List the event types and tags that were observed or declared.
    #[command(visible_alias = "ls")]
    List {
        /// Only the types of this topic or bus.
        channel: Option<String>,
        /// Only the types that this team owns.
        #[arg(long)]
        owner: Option<String>,
    },
    /// Show a type with its producers, consumers and fields.
    Show(TypeName),
    /// Search names, descriptions, owners and field names.
    Search {
        /// Words that must all occur.
        #[arg(required = true)]
        words: Vec<String>,
        /// The maximum number of hits.
        #[arg(long, default_value_t = 50)]
        limit: usize,
    },
    /// Print the data of the newest messages of a type, with sensitive fields masked.
    Samples {
        #[command(flatten)]
        name: TypeName,
        /// The maximum number of messages, up to 100.
        #[arg(long, default_value_t = 5)]
        limit: usize,
    },
    /// Sample the shapes of types now, instead of in the next ten minutes.
    Sample {
        /// Sample all types of this topic or bus [default: buses, declared types and recently opened topics]
        channel: Option<String>,
    },
    /// Print all declarations as a JSON file for `ferromq apply`.
    Declarations,
    /// Print an AsyncAPI or OpenAPI document, as YAML or with `-o json` as JSON.
    Export(documents::ExportArgs),
    /// Add the services, channels, types and schemas of an AsyncAPI or OpenAPI document.
    Import(documents::ImportArgs),
    /// Compare traffic with the declarations, and exit with status 1 if they differ.
    Check(CheckArgs),
    /// Show where the messages of a topic, bus, service, group, rule, flow or mirror come from, and where they go.
    Graph(GraphArgs),
}

#[derive(Debug, Clone, Args)]
struct CheckArgs {
    /// Check only this topic or bus.
    channel: Option<String>,
    /// Check only the types and channels that this team owns, and the loops that it takes part in.
    #[arg(long)]
    owner: Option<String>,
    /// Kinds of findings to leave out, such as `undeclaredType,possibleLoop`.
    #[arg(long, value_name = "KINDS", value_delimiter = ',')]
    ignore: Vec<String>,
}

#[derive(Debug, Clone, Args)]
struct GraphArgs {
    /// A topic, or `bus:NAME`, `service:NAME`, `group:NAME`, `rule:BUS/NAME`, `archive:NAME`, `flow:NAME` or `mirror:NAME`.
    focus: String,
    /// Show only the edges that can carry this type.
    #[arg(long)]
    r#type: Option<String>,
    /// The steps in each direction, up to 8.
    #[arg(long, default_value_t = 2)]
    depth: usize,
    /// Print the source of a diagram instead of a table.
    #[arg(long, value_enum)]
    diagram: Option<graph::Diagram>,
}

impl TypeName {
    fn query(&self) -> String {
        format!("channel={}&type={}", encoded(&channel(&self.channel)), encoded(&self.r#type))
    }
}

/// The text of an answer whose numbers must stay exact.
fn exact(server: &Server, path: &str) -> Result<String> {
    Ok(super::flows::exact::send(server, "GET", path, "")?.text)
}

/// Runs a whole round of sampling and prints its errors. Returns the numbers of sampled and of failed types.
fn sample(server: &Server, only: Option<&str>, owner: Option<&str>) -> Result<(u64, usize)> {
    let _progress = Progress::start("sampling messages");
    let mut request = json!({"channel": only.map(channel), "owner": owner});
    let mut sampled = 0;
    let mut errors = Vec::new();
    loop {
        let mut round = server.query("/v1/catalog/sampling", &request.to_string())?;
        sampled += round["sampled"].as_u64().unwrap_or(0);
        errors.extend(list(&round["errors"]).map(text));
        request["from"] = round["next"].take();
        if request["from"].is_null() {
            errors.iter().for_each(|error| notice(error));
            return Ok((sampled, errors.len()));
        }
    }
}

fn ensure_all_sampled(failed: usize) -> Result<()> {
    ensure!(failed == 0, "{} could not be sampled", counted(failed, "type"));
    Ok(())
}

fn type_row(it: &Value) -> [String; 9] {
    let cell = |field: &str| text(&it[field]);
    let traffic = &it["traffic"];
    [
        cell("channel"),
        cell("type"),
        cell("state"),
        cell("owner"),
        cell("producerCount"),
        cell("consumerCount"),
        text(&traffic["messages"]),
        traffic["perSecond"].as_f64().map(|it| format!("{it:.1}")).unwrap_or_default(),
        time(&traffic["lastMs"]),
    ]
}

pub(super) fn run(CatalogArgs { server, command }: &CatalogArgs) -> Result<()> {
    match command {
        CatalogCommand::List { channel, owner } => {
            let query = only_channel(channel.as_deref()) + &parameter("owner", owner.as_deref());
            let head = [
                "CHANNEL",
                "TYPE",
                "STATE",
                "OWNER",
                "PRODUCERS",
                "CONSUMERS",
                "MESSAGES",
                "RATE",
                "LAST",
            ];
            super::named::table(
                server,
                head,
                &all(server, "/v1/catalog/types", &query)?.0,
                type_row,
            )
        }
        CatalogCommand::Show(name) => {
            let mut answer = get(server, &format!("/v1/catalog/type?{}", name.query()))?;
            if let Some(Value::String(channel)) = answer.get_mut("channel") {
                super::named::show(server, vec![channel]);
            }
            server.out.tell(&answer, || show::print(&answer))
        }
        CatalogCommand::Search { words, limit } => search(server, words, *limit),
        CatalogCommand::Samples { name, limit } => show::samples(
            server,
            &exact(server, &format!("/v1/catalog/samples?{}&limit={limit}", name.query()))?,
        ),
        CatalogCommand::Sample { channel } => {
            let (sampled, failed) = sample(server, channel.as_deref(), None)?;
            ensure_all_sampled(failed)?;
            let sampled = json!({ "sampled": sampled });
            server.out.tell(&sampled, || {
                say(&format!("sampled {}", counted(&sampled["sampled"], "type")))
            })
        }
        CatalogCommand::Declarations => {
            show::declarations(&exact(server, "/v1/catalog/declarations")?)
        }
        CatalogCommand::Export(args) => documents::export(server, args),
        CatalogCommand::Import(args) => documents::import(server, args),
        CatalogCommand::Check(args) => check(server, args),
        CatalogCommand::Graph(args) => print_graph(server, args),
    }
}

fn check(server: &Server, CheckArgs { channel, owner, ignore }: &CheckArgs) -> Result<()> {
    const PATH: &str = "/v1/catalog/findings";
    let (_, failed) = match ignore.iter().any(|it| it == "schemaMismatch") {
        true => (0, 0),
        false => sample(server, channel.as_deref(), owner.as_deref())?,
    };
    let ignored: String = ignore.iter().map(|kind| parameter("ignore", Some(kind))).collect();
    let query = only_channel(channel.as_deref()) + &parameter("owner", owner.as_deref()) + &ignored;
    let (found, is_complete) = all(server, PATH, &query)?;
    let count = list(&found).count();
    if count == 0 && server.out.format().is_for_people() {
        say("no findings")?;
    } else {
        let row = |it: &Value| {
            ["kind", "channel", "type", "owner", "message"].map(|field| text(&it[field]))
        };
        super::named::table(
            server,
            ["FINDING", "CHANNEL", "TYPE", "OWNER", "DETAILS"],
            &found,
            row,
        )?;
    }
    if let Some(team) = owner {
        // A misspelled name must not pass unnoticed.
        let owned = server.get(&format!("/v1/catalog/types?limit=1&owner={}", encoded(team)))?;
        if list(&owned["items"]).next().is_none() {
            notice(&format!("warning: the team `{team}` owns no type that you may see"));
        }
    }
    ensure_all_sampled(failed)?;
    ensure!(count == 0, "the catalogue has {}", counted(count, "finding"));
    ensure!(is_complete, "the check is incomplete, because the catalogue lacks a broker");
    Ok(())
}

fn print_graph(
    server: &Server,
    GraphArgs { focus, r#type, depth, diagram }: &GraphArgs,
) -> Result<()> {
    let only = parameter("type", r#type.as_deref());
    let answer =
        get(server, &format!("/v1/graph?focus={}&depth={depth}{only}", encoded(&channel(focus))))?;
    match (diagram, server.out.format()) {
        (Some(diagram), _) => say_lines(&diagram.draw(&answer)),
        (_, Format::Json | Format::Yaml) => server.out.show(&answer),
        _ => super::named::table(
            server,
            ["FROM", "TO", "TYPES", "RATE", "LAST"],
            &answer["edges"],
            |edge| graph::row(&answer, edge),
        ),
    }
}

fn search(server: &Server, words: &[String], limit: usize) -> Result<()> {
    let answer =
        get(server, &format!("/v1/catalog/search?limit={limit}&q={}", encoded(&words.join(" "))))?;
    if answer["total"].as_u64() > Some(limit as u64) {
        notice(&format!("showing {limit} of {} hits; use --limit for more", answer["total"]));
    }
    let row = |it: &Value| {
        [
            text(&it["kind"]),
            text(&it["channel"]),
            text(&it["name"]),
            text(&it["owner"]),
            joined(&it["fields"]),
        ]
    };
    super::named::table(
        server,
        ["KIND", "CHANNEL", "NAME", "OWNER", "FIELDS"],
        &answer["items"],
        row,
    )
}
