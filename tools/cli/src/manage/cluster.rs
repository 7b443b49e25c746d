//! The `ferromq cluster` commands, which list clusters, their servers and their clients.

use std::cell::Cell;
use std::io::Write;

use admin::Admin;
use admin::scaling::owner::Owners;
use serde_json::json;

use super::common::{Args, Common, Output};
use super::{broker, level, quota, static_topic};
use crate::bundle;
use crate::failure::Failure;

#[derive(Debug, clap::Subcommand)]
pub enum Listing {
    /// List clusters
    #[command(visible_alias = "ls")]
    List,
    /// List the nameservers, with the number of brokers and topics that each one knows
    Nameservers,
    /// List the controllers that the brokers use, and show which one is the leader
    Controllers,
    /// List the proxies, with the number of their gRPC clients
    Proxies,
    /// List the connected producers and consumers, with their languages and versions
    Clients,
}

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    #[command(flatten)]
    Listing(Listing),
    /// List, configure, add and retire brokers
    #[command(subcommand)]
    Broker(broker::Command),
    /// Spread the queues of static topics, such as those of Kafka clients, evenly over the broker groups
    Balance,
    /// Show or raise the cluster level, which keeps a rollback possible after an upgrade
    #[command(subcommand)]
    Level(level::Command),
    /// Limit the rates, storage and queues of teams, users, topics and groups
    #[command(subcommand)]
    Quota(quota::Command),
    /// Write the settings, statistics, topics, groups and clients of a cluster to one JSON file, without secrets or messages
    Bundle {
        /// File to write [default: standard output]
        #[arg(long = "out", value_name = "FILE")]
        file: Option<std::path::PathBuf>,
    },
}

pub async fn run(
    Args { common, command }: Args<Command>,
    owners: Owners,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    match command {
        Command::Listing(listing) => list(&common, listing, out).await,
        Command::Broker(command) => broker::run(&common, command, owners, out).await,
        Command::Balance => {
            common.run(out, async |admin: &Admin| static_topic::balance(admin, &common).await).await
        }
        Command::Level(command) => level::run(&common, command, out).await,
        Command::Quota(command) => quota::run(&common, command, out).await,
        Command::Bundle { file } => {
            bundle::run(&common.target, file.as_deref(), common.output, out).await
        }
    }
}

async fn list(common: &Common, listing: Listing, out: &mut dyn Write) -> Result<(), Failure> {
    // If no nameserver answers, the command prints its table and then fails.
    let error = Cell::new(None);
    let execute = async |admin: &Admin| match listing {
        Listing::List => Ok(Output::table("name groups brokers masters", &admin.clusters().await?)),
        Listing::Nameservers => {
            let all = admin.nameservers().await;
            let has_answer = all.iter().any(|it| it.brokers.is_some());
            error.set(all.last().filter(|_| !has_answer).and_then(|it| it.error.clone()));
            Ok(Output::table("address brokers topics | error", &all))
        }
        Listing::Controllers => {
            let (all, missing) = admin.controllers().await?;
            Ok(Output::partial("address leader error", &all, &missing))
        }
        Listing::Proxies => {
            let rows = admin.proxy_reports().await?.into_iter().map(|it| {
                json!({
                    "id": it.id, "name": it.name, "addresses": it.addresses, "version": it.version,
                    "startedMs": it.started_ms, "clients": it.client_count,
                })
            });
            Ok(Output::table(
                "name addresses version started clients | id",
                &rows.collect::<Vec<_>>(),
            ))
        }
        Listing::Clients => {
            let (all, missing) = admin.clients().await?;
            let columns = "id protocol language version address user | consumerGroups producerGroups topics servers";
            Ok(Output::partial(columns, &all, &missing))
        }
    };
    common.run(out, execute).await?;
    error.take().map_or(Ok(()), |error| Err(error.into()))
}
