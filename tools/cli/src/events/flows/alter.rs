//! `flow alter`, which runs the statements for which the copies of tables wait.

use std::time::Duration;

use admin::text::counted;
use anyhow::{Result, bail};
use clap::Args;
use flow::api::{Flow, FlowAlterRequest, FlowAlteration};
use protocol::wildcard;
use remoting::clock;
use serde_json::json;

use super::exact::{self, Raw, flow_path};
use crate::events::change;
use crate::events::print::say;
use crate::events::server::Server;
use crate::progress::Progress;
use crate::terminal::notice;

/// A waiting table makes its next attempt within 10 seconds.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_PERIOD: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Args)]
pub(super) struct AlterArgs {
    /// The name of the flow.
    name: String,
    /// Tables such as `shop.orders`. A `*` stands for any text. The default is all tables that wait.
    tables: Vec<String>,
}

pub(super) fn alter(server: &Server, args: &AlterArgs) -> Result<()> {
    let name = &args.name;
    let alterations = awaited(server, args)?;
    if alterations.is_empty() {
        bail!(
            "no such table of the flow `{name}` waits for statements; `ferromq flow show {name}` shows its state"
        );
    }

    for FlowAlteration { target, table, statements, needs_snapshot } in &alterations {
        notice(&format!("for {table} at the target `{target}`:"));
        for statement in statements {
            notice(&format!("  {};", statement.trim_end_matches(';')));
        }
        if *needs_snapshot {
            notice("  and then a snapshot of the table");
        }
    }
    let tables = counted(alterations.len(), "table");
    let action = format!("run these statements for {tables}");
    server.confirm(&action)?;

    let path = format!("{}/alter", flow_path(name));
    let body = json!(FlowAlterRequest { alterations: Some(alterations.clone()) }).to_string();
    let answer = change::send(server, "POST", &path, &body, &action)?;
    change::warn(&answer);

    // Until its next attempt, the flow still offers the statements that have just run.
    let progress = Progress::start("waiting for the flow");
    let started = clock::instant();
    while started.elapsed() < ATTEMPT_TIMEOUT
        && awaited(server, args)?.iter().any(|alteration| alterations.contains(alteration))
    {
        std::thread::sleep(POLL_PERIOD);
    }
    drop(progress);

    server.out.tell(&answer, || {
        say(&format!("altered {tables}; `ferromq flow show {name}` shows how the flow catches up"))
    })
}

/// The statements for which the selected tables wait now.
fn awaited(server: &Server, args: &AlterArgs) -> Result<Vec<FlowAlteration>> {
    let flow: Flow<Raw> = exact::send(server, "GET", &flow_path(&args.name), "")?.read()?;
    let mut alterations = flow.status.unwrap_or_default().alterations;

    alterations.retain(|FlowAlteration { table, .. }| {
        let bare = table.split_once('.').map_or(table.as_str(), |(_, name)| name);
        let matches = |pattern: &String| {
            wildcard::matches(pattern, table) || wildcard::matches(pattern, bare)
        };
        args.tables.is_empty() || args.tables.iter().any(matches)
    });
    Ok(alterations)
}
