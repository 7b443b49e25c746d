//! The `ferromq group lane` commands.

use admin::Admin;
use admin::delivery::Lane;
use admin::groups::GroupSettings;
use protocol::lanes::MAIN_NAME;
use serde_json::json;

use super::common::{Common, Output};
use super::group::{GroupName, save};
use crate::failure::Failure;
use crate::output::Table;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the lanes of a group with their connected consumers
    #[command(visible_alias = "ls")]
    List(GroupName),
    /// Add a lane
    Create(Settings),
    /// Change the given settings of a lane, or add it if it is missing
    Update(Settings),
    /// End a lane; its messages and consumers return to the main lane
    #[command(visible_alias = "rm")]
    Delete(LaneName),
}

#[derive(Debug, clap::Args)]
pub struct LaneName {
    #[command(flatten)]
    of: GroupName,
    /// Lane name
    lane: String,
}

#[derive(Debug, clap::Args)]
pub struct Settings {
    #[command(flatten)]
    name: LaneName,
    /// Percentage of the keys that the lane gets
    #[arg(long, value_name = "PERCENT", value_parser = percent, conflicts_with = "filter")]
    share: Option<u8>,
    /// SQL92 expression that selects the lane's messages by their properties
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// User whose consumers enter the lane; `*` matches any text
    #[arg(long = "for-user", value_name = "PATTERN")]
    users: Vec<String>,
    /// Client id that enters the lane; `*` matches any text
    #[arg(long = "for-client", value_name = "PATTERN")]
    clients: Vec<String>,
}

fn percent(text: &str) -> Result<u8, &'static str> {
    let share = text.trim_end_matches('%').trim().parse().ok();
    share.filter(|share| *share <= 100).ok_or("expected a whole number from 0 to 100")
}

pub(super) async fn run(
    admin: &Admin,
    common: &Common,
    command: &Command,
) -> Result<Output, Failure> {
    match command {
        Command::List(GroupName { group }) => {
            Ok(Output::Table(table(admin, &admin.group(group).await?).await?, Vec::new()))
        }
        Command::Create(settings) | Command::Update(settings) => {
            let Settings { name: LaneName { of, lane: name }, share, filter, users, clients } =
                settings;
            let known =
                admin.group(&of.group).await?.lanes.into_iter().find(|lane| lane.name == *name);
            if known.is_some() && matches!(command, Command::Create(_)) {
                let text =
                    format!("the lane `{name}` exists; change it with `ferromq group lane update`");
                return Err(admin::Error::Invalid(text).into());
            }

            let mut lane = known.unwrap_or_else(|| Lane { name: name.clone(), ..Lane::default() });
            if share.is_some() || filter.is_some() {
                (lane.share, lane.filter) = (*share, filter.clone());
            }
            if !users.is_empty() || !clients.is_empty() {
                (lane.users, lane.clients) = (users.clone(), clients.clone());
            }
            let plan = admin.plan_change_lane(&of.group, name, Some(lane)).await?;
            save(common, plan, &format!("set the lane {name} of")).await
        }
        Command::Delete(LaneName { of, lane }) => {
            let plan = admin.plan_change_lane(&of.group, lane, None).await?;
            save(common, plan, &format!("deleted the lane {lane} of")).await
        }
    }
}

/// The lanes of a group, with the main lane last.
pub(super) async fn table(admin: &Admin, group: &GroupSettings) -> Result<Table, Failure> {
    let members = admin.group_members(&group.name).await?;
    let others: u8 = group.lanes.iter().filter_map(|lane| lane.share).sum();
    let main = Lane { name: MAIN_NAME.to_owned(), share: Some(100 - others), ..Lane::default() };

    let mut table = Table::new("lane share filter users clients members");
    for Lane { name, share, filter, users, clients } in group.lanes.iter().chain([&main]) {
        let count = members
            .iter()
            .filter(|member| member.lane.as_deref().unwrap_or(MAIN_NAME) == name)
            .count();
        table.row([
            json!(name),
            json!(share),
            json!(filter),
            json!(users),
            json!(clients),
            json!(count),
        ]);
    }
    Ok(table)
}
