//! Nameservers, brokers and proxies as real processes, with official clients and stock servers.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test may panic and print, in its helpers too"
)]

mod access;
mod append;
mod clients;
mod controllers;
mod crash;
mod disk;
mod failover;
mod faults;
mod grpc_clients;
mod grpc_kills;
mod level;
mod memory;
mod migration;
mod monitoring;
mod mqadmin;
mod operations;
mod power;
mod process;
mod recovery;
mod registration;
mod relay;
mod replicas;
mod runbooks;
mod safeguards;
mod sdk;
mod swap;
mod tiered;
mod timers;
mod topics;
mod unread;
