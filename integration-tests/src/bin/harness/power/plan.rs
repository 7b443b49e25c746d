//! The rounds of a run: which machines lose power, what the others do, and the order in which they return.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// Machines are numbered by their role at the start of a round: the master is 0.
const NAMES: [&str; 3] = ["master", "replica 1", "replica 2"];
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [1, 2, 0], [2, 0, 1], [0, 2, 1], [2, 1, 0], [1, 0, 2]];
/// The subsets of three machines that are not empty.
const SUBSETS: usize = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Roles {
    /// A `SYNC_MASTER` with default settings and two slaves
    #[value(name = "fixed-2")]
    Fixed2,
    /// The same with `inSyncReplicas=3`
    #[value(name = "fixed-3")]
    Fixed3,
    /// Three brokers and three controllers with default settings
    Controller,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Flush {
    /// No `flushDiskType`
    Default,
    /// `SYNC_FLUSH`
    Sync,
}

/// The configuration of a broker group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Setup {
    pub(crate) roles: Roles,
    pub(crate) flush: Flush,
}

/// What happens to the machines that keep their power.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Others {
    KeepRunning,
    Terminated,
    Killed,
}

#[derive(Debug, Clone)]
pub(crate) struct Round {
    /// Counts from 1 within the run.
    pub(crate) number: usize,
    pub(crate) setup: Setup,
    pub(crate) loses_power: [bool; 3],
    pub(crate) others: Others,
    pub(crate) return_order: [usize; 3],
    /// Whether each controller shares the fate of one broker. Otherwise the controllers keep running.
    pub(crate) includes_controllers: bool,
    /// How long the load runs before the cut.
    pub(crate) load_time: Duration,
    /// The time from the cut until the other machines stop, in which a failover may begin.
    pub(crate) stop_delay: Duration,
    /// How long each returning machine stays away, unless the group accepts a message earlier.
    pub(crate) return_delays: [Duration; 3],
}

/// Plans `count` rounds. For each setup, 7 rounds cover every subset, 42 cover every subset with every order of
/// return, and 126 cover these with every fate of the other machines.
pub(crate) fn rounds(setups: &[Setup], count: usize, seed: u64) -> Vec<Round> {
    let mut random = StdRng::seed_from_u64(seed);
    let shifts: Vec<usize> = setups.iter().map(|_| random.random_range(0..126)).collect();
    let round = |index: usize| {
        let step = index / setups.len() + shifts[index % setups.len()];
        let subset = step % SUBSETS + 1;
        let order = step / SUBSETS;
        let pass = step / SUBSETS / 6;
        let setup = setups[index % setups.len()];
        let load_time = Duration::from_millis(random.random_range(200..900));
        let includes_controllers = setup.roles == Roles::Controller && random.random();
        let mut one_of =
            |millis: &[u64]| Duration::from_millis(millis[random.random_range(0..millis.len())]);
        Round {
            number: index + 1,
            setup,
            loses_power: [1, 2, 4].map(|bit| subset & bit != 0),
            others: [Others::KeepRunning, Others::Terminated, Others::Killed]
                [(subset + order + pass) % 3],
            return_order: ORDERS[order % 6],
            includes_controllers,
            load_time,
            stop_delay: one_of(&[0, 0, 50, 1000]),
            return_delays: [
                one_of(&[0, 0, 2000]),
                one_of(&[0, 500, 2000]),
                one_of(&[0, 1000, 4000]),
            ],
        }
    };
    (0..count).map(round).collect()
}

impl Round {
    /// Whether the settings promise that every acknowledged message survives this round.
    pub(crate) fn must_keep_all(&self) -> bool {
        // A controller may shrink the in-sync set to `minInSyncReplicas`.
        let copies = if self.setup.roles == Roles::Fixed3 { 3 } else { 2 };
        let cut = self.loses_power.iter().filter(|cut| **cut).count();
        self.setup.flush == Flush::Sync || cut < copies
    }

    pub(crate) fn goes_down(&self, machine: usize) -> bool {
        self.loses_power[machine] || self.others != Others::KeepRunning
    }
}

impl Flush {
    pub(crate) fn setting(self) -> &'static str {
        match self {
            Self::Default => "",
            Self::Sync => "flushDiskType=SYNC_FLUSH",
        }
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles = match self.roles {
            Roles::Fixed2 => "fixed roles",
            Roles::Fixed3 => "fixed roles, inSyncReplicas=3",
            Roles::Controller => "controller",
        };
        let flush = if self.flush == Flush::Sync { "SYNC_FLUSH" } else { "default flush" };
        write!(f, "{roles}, {flush}")
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cut: Vec<_> = (0..3).filter(|at| self.loses_power[*at]).map(|at| NAMES[at]).collect();
        write!(f, "round {} ({}): power cut of {}", self.number, self.setup, cut.join(", "))?;
        match self.others {
            _ if cut.len() == 3 => {}
            Others::KeepRunning => write!(f, "; the others keep running")?,
            Others::Terminated => {
                write!(f, "; SIGTERM for the others after {:?}", self.stop_delay)?
            }
            Others::Killed => write!(f, "; SIGKILL for the others after {:?}", self.stop_delay)?,
        }
        if self.includes_controllers {
            write!(f, "; controllers included")?;
        }
        let down = self.return_order.into_iter().filter(|at| self.goes_down(*at));
        write!(f, "; order of return: {}", down.map(|at| NAMES[at]).collect::<Vec<_>>().join(", "))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn consecutive_rounds_cover_every_combination() {
        let setups =
            [Flush::Default, Flush::Sync].map(|flush| Setup { roles: Roles::Controller, flush });
        for seed in 0..20 {
            let all = rounds(&setups, 2 * 126, seed);
            let subsets: BTreeSet<_> =
                all[..2 * 7].iter().map(|it| (it.setup, it.loses_power)).collect();
            let orders: BTreeSet<_> = all[..2 * 42]
                .iter()
                .map(|it| (it.setup, it.loses_power, it.return_order))
                .collect();
            let fates: BTreeSet<_> = all
                .iter()
                .map(|it| (it.setup, it.loses_power, it.return_order, it.others))
                .collect();
            assert_eq!((subsets.len(), orders.len(), fates.len()), (2 * 7, 2 * 42, 2 * 126));
        }
    }
}
