//! A small shop that gives the console something to show: steady traffic, and a few faults to investigate.

mod consumers;
mod producers;
mod setup;

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use ferromq_client::Options;
use remoting::clock;
use tokio::task::JoinSet;

/// The time in which a starting cluster must accept the shop's topics.
const START_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The cluster on which the shop runs.
#[derive(Debug)]
pub(super) struct Site<'a> {
    pub nameserver: String,
    pub proxies: Vec<String>,
    /// The number of broker groups, all of which get the shop's topics.
    pub brokers: usize,
    /// The directory for `shop.yaml`.
    pub data: &'a Path,
    pub orders_per_second: u32,
}

/// Opens the shop, and runs it until the future is dropped.
pub(super) async fn run(site: Site<'_>) -> Result<Infallible> {
    let crm = setup::start_crm()?;
    let started = clock::instant();
    let _tasks = loop {
        match open(&site, &crm.address.to_string()).await {
            Err(_) if started.elapsed() < START_MAX => tokio::time::sleep(RETRY_PAUSE).await,
            tasks => break tasks.context("cannot open the shop")?,
        }
    };
    greet(&site.proxies[0]);
    std::future::pending().await
}

/// Creates what is missing, and starts the clients. They stop when the tasks are dropped.
async fn open(site: &Site<'_>, crm: &str) -> Result<JoinSet<()>> {
    setup::create_topics_and_groups(&site.nameserver, site.brokers).await?;
    setup::apply_rule_and_flow(&site.proxies[0], crm, site.data).await?;
    let options = Options::new(&site.proxies.join(";"))?.plaintext();
    let mut tasks = JoinSet::new();
    consumers::start(&options, &mut tasks).await?;
    producers::start(&options, site.orders_per_second, &mut tasks).await?;
    Ok(tasks)
}

#[expect(clippy::print_stdout, reason = "this is the output of the command")]
fn greet(proxy: &str) {
    println!("The shop is open. Watch it at http://{proxy}/console/");
    println!("Some of its parts fail on purpose:");
    println!("  shipping      is stuck in one queue, on an order without a postcode");
    println!("  search-index  falls behind after each catalogue import, and catches up");
    println!("  mailer        has dead letters, which a redrive delivers");
    println!("  large-orders  is a rule whose target sometimes refuses events");
    println!("  payments      has transactions that stay open for a few minutes");
    println!("Press Ctrl-C to stop.");
}
