//! The features that a run uses.

mod applications;
mod failover;
mod flows;
mod kafka;
mod mirrors;
mod pops;
mod rules;
mod scaling;
mod standby;

use std::fmt;
use std::rc::Rc;

use anyhow::Result;
use clap::ValueEnum;
use futures_util::FutureExt as _;

use crate::world::{Activity, World};

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Scenario {
    Flows,
    Rules,
    Standby,
    Kafka,
    Pops,
    Failover,
}

impl Scenario {
    pub(crate) fn of(seed: u64) -> Self {
        let all = Self::value_variants();
        all[(seed % all.len() as u64) as usize]
    }

    pub(crate) fn sites(self) -> usize {
        if matches!(self, Self::Standby | Self::Failover) { 2 } else { 1 }
    }

    /// Creates the topics and definitions, and starts the checks.
    pub(crate) async fn start(self, world: Rc<World>) -> Result<Activity> {
        match self {
            Self::Flows => flows::start(world).boxed_local().await,
            Self::Rules => rules::start(world).boxed_local().await,
            Self::Standby => standby::start(world).boxed_local().await,
            Self::Kafka => kafka::start(world).boxed_local().await,
            Self::Pops => pops::start(world).boxed_local().await,
            Self::Failover => failover::start(world).boxed_local().await,
        }
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}
