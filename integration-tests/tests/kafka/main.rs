//! The Kafka protocol of the proxy, against real processes.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod access;
mod acls;
mod changes;
mod client;
mod clients;
mod commands;
mod consumer_protocol;
mod decoding;
mod definitions;
mod engines;
mod faults;
mod features;
mod figures;
mod gaps;
mod group_clients;
mod group_operations;
mod group_tools;
mod groups;
mod http;
mod joins;
mod keys;
mod limits;
mod moving;
mod readers;
mod records;
mod replaced;
mod retirement;
mod settings;
mod setup;
mod share;
mod topics;
mod transactions;
mod under_faults;
mod versions;
