//! The `ferromq cluster level` commands.

use std::io::Write;

use admin::Admin;
use protocol::level::Level;

use super::common::{Common, Output};
use crate::failure::Failure;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the level of each broker, and the highest level that each server supports
    Show,
    /// Fail if a running broker has a higher level than this program supports; run it before a rollback
    Check {
        /// Check for a program that supports only the levels up to this one
        #[arg(long, value_name = "LEVEL")]
        supported: Option<u32>,
    },
    /// Raise the cluster to the newest level after an upgrade of all servers; this ends the option of a rollback
    Raise,
}

pub async fn run(common: &Common, command: Command, out: &mut dyn Write) -> Result<(), Failure> {
    let execute = async |admin: &Admin| match command {
        Command::Show => {
            let servers = Box::pin(admin.cluster_level()).await?.servers;
            Ok(Output::table("kind name address level supported error", &servers))
        }
        Command::Check { supported } => check(admin, supported.map_or(Level::NEWEST, Level)).await,
        Command::Raise => raise(admin, common).await,
    };
    common.run(out, execute).await
}

async fn check(admin: &Admin, supported: Level) -> Result<Output, Failure> {
    let Some(level) = Box::pin(admin.highest_level()).await? else {
        return Ok(Output::Unchanged("no broker reports a level".to_owned()));
    };
    level.admit(supported).map_err(|error| Failure::Wrong(error.to_string()))?;
    Ok(Output::Unchanged(format!("the cluster has level {level}, which is supported")))
}

async fn raise(admin: &Admin, common: &Common) -> Result<Output, Failure> {
    let plan = Box::pin(admin.plan_level_raise()).await?;
    let (from, to) = (plan.from, plan.to);
    if from == to {
        return Ok(Output::Unchanged(format!("the cluster already has level {to}")));
    }

    let action = format!("raise the cluster level from {from} to {to}");
    if !common.guard(Some(&action), &plan.hazards)? {
        return Ok(Output::dry_run(&action, &plan.hazards));
    }
    Box::pin(plan.apply()).await?;
    Ok(Output::Change(format!("raised the cluster level from {from} to {to}")))
}
