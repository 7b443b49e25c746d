//! Flows with real processes, used as their users do: through the command line and the HTTP API.

mod access;
mod chaos;
mod control;
mod examples;
mod failures;
mod files;
mod nexmark;
mod proxies;
mod schemas;
mod shell;
mod stock;
mod totals;
