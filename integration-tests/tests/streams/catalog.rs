//! The catalogue, through the HTTP API and the command line.

mod confluent;
mod declarations;
mod discovery;
mod documents;
mod figures;
mod formats;
mod lineage;
mod migration;
mod permissions;
mod records;
mod schema_names;
mod subjects;
pub(crate) mod support;
