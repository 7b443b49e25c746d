//! SQL over topics and buses, through the HTTP API and the command line.

mod events;
mod export;
mod failures;
mod figures;
mod random;
mod support;
