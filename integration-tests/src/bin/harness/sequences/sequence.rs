//! One seed: selects the kinds of state, starts the sites, and runs the operations.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration_tests::demo::free_ports;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use remoting::clock;

use crate::sequences::kinds::{FEATURES, Feature, KINDS};
use crate::sequences::model::Topic;
use crate::sequences::operations::{OPERATIONS, retention};
use crate::sequences::site::{PORTS, Site};
use crate::sequences::target::Target;
use crate::sequences::world::{Refusal, World};
use crate::sequences::{checks, setup};

/// The number of topics that a seed selects.
const TOPICS: usize = 4;

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) operations: usize,
    /// Names from the tables. A table without any of these names is not restricted.
    pub(crate) only: Vec<String>,
    pub(crate) without: Vec<String>,
    /// Replaces the random choice of operations.
    pub(crate) script: Vec<String>,
    pub(crate) patience: Duration,
}

impl Settings {
    /// The rows of a table that may be used, and whether the user has named them.
    fn rows<T>(&self, table: &'static [T], name: fn(&T) -> &str) -> (Vec<&'static T>, bool) {
        let is_in = |names: &[String], row| names.iter().any(|it| it == name(row));
        let is_named = table.iter().any(|row| is_in(&self.only, row));
        let rows = table.iter().filter(|row| !is_named || is_in(&self.only, row));
        (rows.filter(|row| !is_in(&self.without, row)).collect(), is_named)
    }
}

/// What a seed has done so far.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) kinds: Vec<&'static str>,
    /// Each operation, with the reason if it was refused.
    pub(crate) operations: Vec<(&'static str, Option<String>)>,
    pub(crate) acknowledged: u64,
}

pub(crate) fn run(
    seed: u64,
    settings: &Settings,
    folder: &Path,
    history: &mut History,
) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let (mut kinds, is_named) = settings.rows(KINDS, |it| it.name);
    if !is_named {
        kinds = kinds.sample(&mut random, TOPICS).copied().collect();
    }
    let (mut features, are_named) = settings.rows(FEATURES, |it| it.0);
    features.retain(|it| are_named || random.random_ratio(it.2, 100));
    history.kinds = kinds.iter().map(|it| it.name).chain(features.iter().map(|it| it.0)).collect();
    // The claim outlives the processes.
    let (first_port, _claim) = free_ports()?;
    let mut world = World {
        sites: Vec::new(),
        active: 0,
        features: features.iter().map(|it| it.1).collect(),
        topics: kinds.into_iter().map(Topic::new).collect(),
        target: Target::start()?,
        schema_ids: Vec::new(),
        replays: Default::default(),
        resume_ms: None,
        random,
        patience: settings.patience,
        journal: File::create(folder.join("journal.log"))?,
    };
    start(&mut world, folder, first_port).context("the start")?;
    for step in 0..settings.operations {
        let is_done = operate(&mut world, settings, step, history)?;
        if !is_done {
            break;
        }
    }
    // The last check also waits for all timers and retries.
    checks::all(&mut world, i64::MAX).context("the last check")?;
    world.consume().context("the last check")?;
    for topic in &world.topics {
        let acknowledged = topic.paths[0].ledger.counts.acknowledged;
        ensure!(acknowledged > 0, "the topic {} has accepted no message", topic.kind.name);
        history.acknowledged += acknowledged;
    }
    world.sites.iter().try_for_each(Site::check_logs)
}

fn start(world: &mut World, folder: &Path, first_port: u16) -> Result<()> {
    let names = ["main", "spare"].into_iter().take(1 + usize::from(world.has(Feature::Standby)));
    for (index, name) in names.enumerate() {
        let port = first_port + PORTS * index as u16;
        let is_tiered = world.has(Feature::Tiered);
        let has_replica = index == 0 && world.has(Feature::Replicas);
        let mut site = Site::new(name, folder, port, is_tiered, has_replica)?;
        for _ in 0..if index == 0 { 2 } else { world.random.random_range(1..=2) } {
            site.add_group();
        }
        site.start()?;
        world.sites.push(site);
        setup::define(world, index)?;
    }
    setup::start_mirror(world)?;
    world.produce(4);
    checks::all(world, clock::now_ms())
}

/// Runs one operation and the check after it. Returns false if no operation is possible.
fn operate(
    world: &mut World,
    settings: &Settings,
    step: usize,
    history: &mut History,
) -> Result<bool> {
    let (mut operations, _) = settings.rows(OPERATIONS, |it| it.name);
    if let Some(name) = settings.script.get(step) {
        operations.retain(|it| it.name == name);
    }
    operations.retain(|it| (it.is_possible)(world));
    let Some(operation) = operations.into_iter().choose(&mut world.random) else {
        return Ok(false);
    };
    let name = operation.name;
    world.log(&format!("==== operation {}: {name}", step + 1));
    history.operations.push((name, None));
    // The operation meets acknowledged messages, waiting retries and unread messages, or the backlog of a reset.
    if world.topics.iter().flat_map(|it| &it.paths).all(|path| path.rewound.is_empty()) {
        world.produce(4);
        world.consume().with_context(|| format!("before {name}"))?;
    }
    super::registry::evolve(world).with_context(|| format!("before {name}"))?;
    // Every operation of such a seed meets messages whose log files are gone.
    if world.topics.iter().any(|topic| topic.kind.has_retention()) && retention::can_flood(world) {
        retention::flood(world).with_context(|| format!("before {name}"))?;
    }
    world.produce(2);
    if let Err(error) = (operation.run)(world) {
        let Refusal(reason) =
            error.downcast::<Refusal>().with_context(|| format!("during {name}"))?;
        history.operations[step].1 = Some(reason);
    }
    world.resume_mirror(i64::MAX)?;
    // Some operations follow each other without a check, which would let every reader catch up.
    if world.random.random_ratio(3, 4) {
        checks::all(world, clock::now_ms()).with_context(|| format!("after {name}"))?;
    }
    Ok(true)
}
