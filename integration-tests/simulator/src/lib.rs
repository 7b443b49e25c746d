#![doc = include_str!("../README.md")]
#![cfg(all(target_os = "linux", target_env = "gnu"))]

mod cluster;
mod faults;
mod http;
mod kafka;
mod ledger;
mod operator;
mod pops;
mod run;
mod scenarios;
mod seeds;
mod servers;
mod traffic;
mod verdict;
mod world;

pub use seeds::{Args, run};
