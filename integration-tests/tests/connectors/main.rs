//! Connectors against their real servers. `integration-tests/connectors/install` installs the servers.
//!
//! Each connector has a module that starts its server, implements the traits in [`contract`], and has a test named
//! `TYPE_fulfils_the_contract`. The test reads and writes with the server's own tools.
//!
//! ```text
//! use crate::contract::{Access, Contract, PASSWORD, Promise, Security, Server, Source, Target, USER};
//! use crate::support::{Cluster, Daemon, Folder, certificates, free_port, manual, run};
//!
//! struct Redis { daemon: Daemon, port: u16, … }
//!
//! fn start() -> Redis {
//!     let folder = Folder::new();
//!     let port = free_port();
//!     let tls = certificates().write(&folder);
//!     let mut command = folder.command("redis-server");
//!     command.args(["--port", &port.to_string()]).arg("--tls-cert-file").arg(&tls.server_certificate);
//!     Redis { daemon: Daemon::start(folder, command, port), port }
//! }
//!
//! impl Server for Redis { … }   // also Source, Target or both
//!
//! #[test]
//! #[ignore = "needs Redis"]
//! fn redis_fulfils_the_contract() {
//!     Contract::of(&start()).source().target().run();
//! }
//! ```
//!
//! | variable | effect |
//! | --- | --- |
//! | `FERROMQ_CONNECTORS=whole` | Large sizes and more faults. |
//! | `FERROMQ_CONNECTOR_CASES=source_tls,round_trip` | Runs only the cases whose names contain one of these texts. |
//! | `FERROMQ_CONNECTOR_PATIENCE=20` | The time limit of each wait, in seconds. The default is 180. |
#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]
#![allow(clippy::print_stdout, reason = "the contract prints the result of each case")]

mod amqp;
mod catalog;
mod contract;
mod kafka;
mod mqtt;
mod mysql;
mod nats;
mod object_stores;
mod postgres;
mod record_table;
mod redis;
mod s3;
mod services;
mod support;
mod tls_modes;
