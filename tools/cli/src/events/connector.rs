//! The command `ferromq connector`, which shows the types of sources and targets that a proxy has.

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use serde_json::Value;

use super::connection;
use super::print::{list, say, text};
use super::server::Server;

#[derive(Debug, Clone, Args)]
pub struct ConnectorArgs {
    #[command(flatten)]
    pub(super) server: Server,
    #[command(subcommand)]
    command: ConnectorCommand,
}

#[derive(Debug, Clone, Subcommand)]
enum ConnectorCommand {
    /// List the types of sources and targets.
    #[command(visible_alias = "ls")]
    List,
    /// Show the parameters of a type.
    Show {
        /// The type, such as `postgres`.
        #[arg(value_name = "TYPE")]
        kind: String,
    },
    /// Manage connections, the named credentials that sources and targets use.
    #[command(subcommand)]
    Connection(connection::ConnectionCommand),
}

pub(super) fn run(args: &ConnectorArgs) -> Result<()> {
    if let ConnectorCommand::Connection(command) = &args.command {
        return connection::run(&args.server, command.clone());
    }

    let out = &args.server.out;
    let mut rows = rows(&args.server.get("/v1/connectors")?);
    let ConnectorCommand::Show { kind } = &args.command else {
        let row = |it: &Value| ["type", "role", "title", "promise"].map(|field| text(&it[field]));
        return out.table(["TYPE", "ROLE", "SYSTEM", "GUARANTEE"], &rows.into(), row);
    };
    rows.retain(|row| row["type"] == kind.as_str());
    ensure!(
        !rows.is_empty(),
        "there is no connector `{kind}`; `ferromq connector list` shows the types"
    );
    let parameters = rows.iter().flat_map(|row| {
        list(&row["parameters"]).cloned().map(move |mut parameter| {
            parameter["role"] = row["role"].clone();
            parameter
        })
    });
    if out.format().is_for_people() {
        for row in &rows {
            let [role, description, page] =
                ["role", "description", "page"].map(|it| text(&row[it]));
            let kinds: Vec<String> = list(&row["credentials"]).map(text).collect();
            let kinds = if kinds.is_empty() { "not used".to_owned() } else { kinds.join(", ") };
            say(&format!("{role}: {description}"))?;
            say(&format!("  connections: {kinds}; manual: {page}"))?;
        }
        say("")?;
    }
    out.table(
        ["ROLE", "PARAMETER", "VALUE", "DEFAULT", "DESCRIPTION"],
        &parameters.collect(),
        parameter_row,
    )
}

/// The sources and the targets in one list, ordered by type. Each gets the field `role`.
fn rows(answer: &Value) -> Vec<Value> {
    let mut rows = Vec::new();
    for (role, key) in [("source", "sources"), ("target", "targets")] {
        for mut row in list(&answer[key]).filter(|row| row.is_object()).cloned() {
            row["role"] = role.into();
            rows.push(row);
        }
    }
    rows.sort_by_key(|row| text(&row["type"]));
    rows
}

fn parameter_row(parameter: &Value) -> [String; 5] {
    let field = |name: &str| text(&parameter[name]);
    let choices: Vec<String> = list(&parameter["choices"]).map(text).collect();
    let value = if choices.is_empty() { field("kind") } else { choices.join("|") };
    let default =
        if parameter["required"] == true { "(required)".to_owned() } else { field("default") };
    [field("role"), field("name"), value, default, field("description")]
}
