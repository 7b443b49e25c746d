//! Shared code of the management commands: flags, printing, and the confirmation before a destructive action.

use std::io::Write;

use admin::Admin;
use admin::masters::MissingBroker;
use admin::order_keys::{self, MovedKeys};
use serde::Serialize;

use crate::failure::Failure;
use crate::output::{Format, Table};
use crate::target::Target;
use crate::terminal;
use crate::watch::Watch;

/// The flags of every management command.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Common {
    #[command(flatten)]
    pub target: Target,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t, help_heading = "Output")]
    pub output: Format,
    #[command(flatten)]
    pub watch: Watch,
    /// Show the changes without applying them
    #[arg(long, global = true, help_heading = "Changes")]
    pub dry_run: bool,
    /// Do not ask for confirmation before a destructive change
    #[arg(short, long, global = true, help_heading = "Changes")]
    pub yes: bool,
}

/// Settings of a topic or group that have no flag of their own.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Attributes {
    /// Set an attribute of the topic or group; an empty value (NAME=) removes it
    #[arg(long = "attribute", value_name = "NAME=VALUE", value_parser = attribute)]
    pub(super) attributes: Vec<(String, String)>,
}

fn attribute(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=') {
        Some(("", _)) | None => Err("expected NAME=VALUE"),
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
    }
}

/// The result of a command.
#[derive(Debug)]
pub(crate) enum Output {
    /// A table, and warnings about it for standard error.
    Table(Table, Vec<String>),
    /// A sentence that describes a change.
    Change(String),
}

impl Output {
    /// A table without warnings; see [`Table::of`].
    pub(crate) fn table<T: Serialize>(columns: &'static str, records: &[T]) -> Self {
        Self::Table(Table::of(columns, records), Vec::new())
    }

    /// A table that lacks the part of the `missing` brokers.
    pub(crate) fn partial<T: Serialize>(
        columns: &'static str,
        records: &[T],
        missing: &[MissingBroker],
    ) -> Self {
        let warning = |it: &MissingBroker| format!("cannot read {}: {}", it.broker, it.error);
        Self::Table(Table::of(columns, records), missing.iter().map(warning).collect())
    }

    /// Describes a change that was not applied because of `--dry-run`.
    pub(crate) fn dry_run(change: &str) -> Self {
        Self::Change(format!("dry run, nothing was changed: {change}"))
    }
}

impl Common {
    /// Runs a command and prints its result. With `--watch`, a command that prints a table is repeated.
    pub(crate) async fn run(
        &self,
        out: &mut dyn Write,
        command: impl AsyncFn(&Admin) -> Result<Output, Failure>,
    ) -> Result<(), Failure> {
        let admin = Admin::from(self.target.cluster()?);
        loop {
            let output = command(&admin).await?;
            // Clear the screen only when the new output is ready.
            self.watch.clear(out)?;
            let (table, warnings) = match output {
                Output::Change(text) => {
                    return Ok(self.output.print_change(!self.dry_run, &text, out)?);
                }
                Output::Table(table, warnings) => (table, warnings),
            };
            table.print(self.output, out)?;
            out.flush()?;
            for warning in &warnings {
                terminal::notice(warning);
            }
            let Some(pause) = self.watch.pause() else { return Ok(()) };
            tokio::time::sleep(pause).await;
        }
    }

    /// Whether a listing without `--all` has this topic or group. Only tables hide those of event rules and flows,
    /// because programs may rely on the rows of the other formats.
    pub(crate) fn lists(&self, name: &str) -> bool {
        !self.output.is_for_people() || !admin::setup::is_of_event_runtime(name)
    }

    /// Asks the user to confirm a destructive `action`, such as "delete the topic orders". Returns false for a dry run.
    ///
    /// Fails if the user declines, or if there is no terminal and `--yes` is missing.
    pub(crate) fn confirm(&self, action: &str) -> Result<bool, Failure> {
        if self.dry_run {
            return Ok(false);
        }
        if self.yes {
            return Ok(true);
        }
        terminal::require_confirmation(action).map(|()| true)
    }
}

/// Prints one object with nested values in a format for programs. CSV has a row for each field.
pub(crate) fn print_record(
    record: &impl Serialize,
    format: Format,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    if format == Format::Json {
        serde_json::to_writer_pretty(&mut *out, record)?;
        return writeln!(out);
    }
    let serde_json::Value::Object(fields) = serde_json::json!(record) else { return Ok(()) };
    if format == Format::Yaml {
        return fields.iter().try_for_each(|(name, value)| writeln!(out, "{name}: {value}"));
    }
    let mut table = Table::new("name value");
    fields.into_iter().for_each(|(name, value)| table.row([name.into(), value]));
    table.print(format, out)
}

/// Warns about the broker groups that a change of users will not reach.
pub(crate) fn warn_of_skipped(groups: &[String]) {
    for name in groups {
        terminal::notice(&format!(
            "{name} is skipped because it has no master. Its users are unchanged; repeat the command when it has a master"
        ));
    }
}

/// Warns about the topics whose keys move without a confirmation.
pub(crate) fn warn_of_other_keys(moved: &MovedKeys) {
    if let Some(warning) = moved.warning() {
        terminal::notice(&format!("warning: {warning}"));
    }
}

/// Warns about the ordered topics of a broker group that stops or starts to accept messages. A cluster that cannot list
/// them must not prevent such a change.
pub(crate) async fn warn_of_keys_on(admin: &Admin, broker: &str) {
    let action = match Box::pin(admin.ordered_topics_on(broker)).await {
        Ok(topics) if topics.is_empty() => return,
        Ok(topics) => order_keys::describe(&topics),
        Err(_) => order_keys::describe(&[format!("any ordered topics of {broker}")]),
    };
    terminal::notice(&format!("warning: this change will {action}"));
}

/// Describes, for a prompt, the messages that a change would hide; `None` if there are none.
pub(crate) fn hiding_action(hidden: &[String]) -> Option<String> {
    const LISTED_MAX: usize = 10;
    let more = match hidden.len().saturating_sub(LISTED_MAX) {
        0 => String::new(),
        more => format!("; {more} more"),
    };
    let listed = hidden[..hidden.len().min(LISTED_MAX)].join("; ");
    (!hidden.is_empty()).then(|| format!("hide messages from consumers ({listed}{more})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attribute_needs_a_name_and_may_lack_a_value() {
        assert_eq!(attribute("a.b=chats"), Ok(("a.b".to_owned(), "chats".to_owned())));
        assert_eq!(attribute("a.b="), Ok(("a.b".to_owned(), String::new())));
        assert!(attribute("a.b").is_err() && attribute("=chats").is_err());
    }
}
