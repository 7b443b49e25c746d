//! The rows in which an official Java client generates the load.

use anyhow::{Context as _, Result};

use super::clusters::{Cluster, PROXY_HEAP, Shape};
use super::java_client::{Client, Library, TOPIC};
use super::servers::Kind;
use super::table::Runs;
use super::{Comparison, PAUSE_AFTER_SYNC, RUN_WARMUP, say};
use crate::bench::figures::Figures;
use crate::bench::pages::WarmPages;
use crate::bench::wire::Wire;
use crate::bench::{disk, process, target};

/// A cluster and its client. Both are frozen between their runs.
struct Side {
    cluster: Cluster,
    client: Client,
}

pub(super) fn row(comparison: &Comparison, library: &Library) -> Result<Vec<Runs>> {
    let Comparison { args, effort, ground, .. } = comparison;
    let mut sides = Vec::new();
    let mut all = Vec::new();
    for kind in &args.servers {
        let shape = match kind {
            Kind::Ferromq => Shape::One,
            Kind::Before => Shape::OneBefore,
            Kind::Stock => Shape::Stock,
            Kind::StockPwrite => continue,
        };
        let proxy_heap = library.uses_proxy.then_some(PROXY_HEAP);
        let cluster = Cluster::start(ground, shape, library.flush, proxy_heap, true)?;
        target::create_topics(&mut Wire::connect(&cluster.broker)?, &[TOPIC.to_owned()], 8)?;
        let address = if library.uses_proxy { &cluster.proxy } else { &cluster.nameserver };
        let client = Client::start(ground, library, address)?;
        let workload = library.row.to_owned();
        let server = kind.name();
        // The client is a JVM, so FerroMQ's side needs the whole warm-up too.
        say(&format!("{workload}: {server} is up, warming up for {} s", effort.warmup));
        let start_ms = cluster.started_in.as_secs_f64() * 1000.0;
        let mut side = Side { cluster, client };
        side.client.run(effort.warmup, &[]).context(server)?;
        side.freeze()?;
        sides.push(side);
        all.push(Runs { workload, server, start_ms, ..Runs::default() });
    }
    comparison.pairs(&mut all, |index| {
        disk::write_back(&ground.dir)?;
        let _pages = WarmPages::for_messages(effort.messages_max / 3)?;
        let side = &mut sides[index];
        side.run(effort.seconds).context(side.cluster.shape.name())
    })?;
    sides.into_iter().try_for_each(|side| side.cluster.end(ground))?;
    Ok(all)
}

impl Side {
    /// Returns the figures of one run, and the cores that other processes used meanwhile.
    fn run(&mut self, seconds: f64) -> Result<(Figures, f64)> {
        let Self { cluster, client } = self;
        cluster.thaw()?;
        client.process.thaw()?;
        std::thread::sleep(PAUSE_AFTER_SYNC);
        client.run(RUN_WARMUP, &[])?;
        let known = [cluster.all_pids(), vec![client.process.id()]].concat();
        let outcome = process::with_others(&known, || client.run(seconds, &cluster.charged_pids()));
        self.freeze()?;
        outcome
    }

    fn freeze(&self) -> Result<()> {
        self.client.process.freeze()?;
        self.cluster.freeze()
    }
}
