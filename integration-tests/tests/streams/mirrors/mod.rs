//! Mirrors between real clusters, used as their users do: through the command line and with official clients.

mod acceptance;
mod blockers;
mod clients;
mod copying;
mod delayed;
mod faults;
mod groups;
mod guards;
#[allow(dead_code, reason = "each test uses a part of the harness")]
pub(crate) mod harness;
mod leftovers;
mod management;
mod pops;
mod queues;
mod relocations;
mod resets;
mod retirements;
mod rules;
mod runbooks;
mod sites;
mod slaves;
mod standby;
mod standby_flows;
mod standby_retention;
mod switches;
mod topologies;
