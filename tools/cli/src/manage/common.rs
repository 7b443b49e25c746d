//! Shared code of the management commands: flags, printing, and the confirmation before a destructive action.

use std::io::Write;
use std::time::Duration;

use admin::cluster::Cluster;
use admin::hazard::{Hazard, Severity, Summary};
use admin::masters::{MissingBroker, QUERY_TIMEOUT};
use admin::text_search::Phrase;
use admin::{Admin, ErrorKind};
use serde::Serialize;

use crate::failure::Failure;
use crate::output::{Format, Table};
use crate::target::Target;
use crate::watch::{Rounds, Watch};
use crate::{names, terminal};

/// The arguments of a management command that has subcommands.
#[derive(Debug, clap::Args)]
pub struct Args<C: clap::Subcommand> {
    #[command(flatten)]
    pub(super) common: Common,
    #[command(subcommand)]
    pub(super) command: C,
}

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

/// The value parser of `--text`. An empty text would select everything, as after an unset variable in a script.
pub(super) fn phrase(text: &str) -> Result<Phrase, String> {
    if text.trim().is_empty() { Err("the text is empty".to_owned()) } else { Phrase::parse(text) }
}

/// The result of a command.
#[derive(Debug)]
pub(crate) enum Output {
    /// A table, and warnings about it for standard error.
    Table(Table, Vec<String>),
    /// A sentence that describes a change.
    Change(String),
    /// A sentence about a command that found nothing to change.
    Unchanged(String),
    /// A sentence that describes a planned change, and the hazards of that change.
    DryRun(String, Vec<Hazard>),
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
        Self::Table(Table::of(columns, records), missing.iter().map(cannot_read).collect())
    }

    /// Describes a change that was not applied because of `--dry-run`.
    pub(crate) fn dry_run(change: &str, hazards: &[Hazard]) -> Self {
        let effects =
            effects(None, hazards).map(|it| format!("; this would {it}")).unwrap_or_default();
        Self::DryRun(format!("dry run, nothing was changed: {change}{effects}"), hazards.to_vec())
    }
}

impl Common {
    /// Runs a command and prints its result. With `--watch`, a command that prints a table is repeated.
    pub(crate) async fn run(
        &self,
        out: &mut dyn Write,
        command: impl AsyncFn(&Admin) -> Result<Output, Failure>,
    ) -> Result<(), Failure> {
        self.run_on(&self.admin_for(None).await?, out, command).await
    }

    /// The handle for a command. The `topic` that the command names is replaced by its stored name.
    pub(crate) async fn admin_for(&self, topic: Option<&mut String>) -> Result<Admin, Failure> {
        let admin = Admin::from(self.target.cluster()?);
        if let Some(topic) = topic {
            names::resolve(admin.cluster(), topic).await?;
        }
        Ok(admin)
    }

    /// Like [`Self::run`], with the handle from [`Self::admin_for`].
    pub(crate) async fn run_on(
        &self,
        admin: &Admin,
        out: &mut dyn Write,
        command: impl AsyncFn(&Admin) -> Result<Output, Failure>,
    ) -> Result<(), Failure> {
        let mut rounds = self.watch.rounds();
        loop {
            let mut output = match command(admin).await {
                Ok(output) => output,
                Err(failure) => {
                    let pause = pause_after(&mut rounds, admin.cluster(), failure).await?;
                    tokio::time::sleep(pause).await;
                    continue;
                }
            };
            if let Output::Table(table, warnings) = &mut output {
                Box::pin(table.show_kafka_names(self.output, admin.cluster())).await;
                let more = missing_groups(admin.cluster(), warnings).await;
                warnings.extend(more);
            }
            // Clear the screen only when the new output is ready.
            self.watch.clear(out)?;
            self.print(&output, out)?;
            let (Output::Table(..), Some(pause)) = (output, rounds.pause()) else {
                return Ok(());
            };
            tokio::time::sleep(pause).await;
        }
    }

    pub(crate) fn print(&self, output: &Output, out: &mut dyn Write) -> std::io::Result<()> {
        match output {
            Output::DryRun(text, hazards) if self.output == Format::Json && !hazards.is_empty() => {
                let mut table = Table::new("changed message hazards");
                table.row([false.into(), names::shown(text).into(), serde_json::json!(hazards)]);
                table.print(self.output, out)
            }
            Output::Change(text) | Output::DryRun(text, _) => {
                self.output.print_change(!self.dry_run, text, out)
            }
            Output::Unchanged(text) => self.output.print_change(false, text, out),
            Output::Table(table, warnings) => {
                table.print(self.output, out)?;
                out.flush()?;
                warnings.iter().for_each(|warning| terminal::notice(warning));
                Ok(())
            }
        }
    }

    /// Looks up all Kafka names for a change of a broker group, whose messages can mention any topic or group.
    pub(crate) async fn look_up_names(&self, admin: &Admin) {
        if self.output.is_for_people() {
            names::look_up_all(admin.cluster()).await;
        }
    }

    /// Whether a listing without `--all` has this topic or group. Only tables hide those of event rules and flows,
    /// because programs may rely on the rows of the other formats.
    pub(crate) fn lists(&self, name: &str) -> bool {
        !self.output.is_for_people() || !protocol::internal::is_of_proxies(name)
    }

    /// Decides whether a plan is applied, and prints its warnings. Returns false for a dry run.
    ///
    /// The user must confirm a `destructive` action, such as "delete the topic orders", and each hazard that is more
    /// than a warning. This fails if the user declines, or if there is no terminal and `--yes` is missing.
    pub(crate) fn guard(
        &self,
        destructive: Option<&str>,
        hazards: &[Hazard],
    ) -> Result<bool, Failure> {
        let summaries = Vec::from_iter(hazards.iter().map(Hazard::summary));
        if let Some(refusal) = summaries.iter().find(|it| it.severity == Severity::Refusal) {
            return Err(Failure::Wrong(format!("this command would {}", refusal.effect)));
        }
        for Summary { severity, effect, .. } in summaries {
            // The question or the result of a dry run names the other hazards.
            if severity.is_warning() || self.yes && !self.dry_run {
                terminal::notice(&format!("warning: this change will {effect}"));
            }
        }
        if let Some(question) = effects(destructive, hazards).filter(|_| !self.dry_run && !self.yes)
        {
            terminal::require_confirmation(&question)?;
        }
        Ok(!self.dry_run)
    }
}

/// The time to wait after a failed round of `--watch`. Returns the failure if it ends the command.
async fn pause_after(
    rounds: &mut Rounds,
    cluster: &Cluster,
    failure: Failure,
) -> Result<Duration, Failure> {
    // The object may be on a missing group.
    let missing = match &failure {
        Failure::Admin(error) if error.kind() == ErrorKind::NotFound => {
            Box::pin(cluster.with_timeout(QUERY_TIMEOUT).missing_groups_if_known()).await
        }
        _ => Vec::new(),
    };
    let pause = match missing.first() {
        Some(group) => rounds.pause_after(&admin::Error::from(group.clone())),
        None => rounds.pause_after(&failure),
    };
    if pause.is_none() {
        missing.iter().for_each(|group| terminal::notice(&cannot_read(group)));
    }
    pause.ok_or(failure)
}

pub(super) fn cannot_read(group: &MissingBroker) -> String {
    format!("cannot read {}: {}", group.broker, group.error)
}

/// A warning for each broker group that no route shows, unless one of the `earlier` warnings names it.
pub async fn missing_groups(cluster: &Cluster, earlier: &[String]) -> Vec<String> {
    let cluster = cluster.with_timeout(QUERY_TIMEOUT);
    let mut missing = Box::pin(cluster.missing_groups_if_known()).await;
    missing.retain(|it| earlier.iter().all(|warning| !warning.contains(&it.error)));
    missing.iter().map(cannot_read).collect()
}

/// Joins an action and the effects of the hazards that are more than warnings; `None` if there are neither.
pub(crate) fn effects(action: Option<&str>, hazards: &[Hazard]) -> Option<String> {
    let serious = hazards.iter().map(Hazard::summary).filter(|it| !it.severity.is_warning());
    let all = action.map(str::to_owned).into_iter().chain(serious.map(|it| it.effect));
    all.reduce(|all, it| format!("{all}, and {it}"))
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
