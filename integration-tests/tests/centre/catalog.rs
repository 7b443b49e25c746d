//! The catalogue, through the HTTP API and the command line.

mod declarations;
mod discovery;
mod documents;
mod figures;
mod lineage;
mod permissions;
mod support;
