//! The management commands, one module for each resource. They parse flags, prompt and print; the crate `admin` does the work.

pub mod broker;
pub mod cluster;
pub mod common;
mod contents;
pub mod context;
pub(crate) mod dead_letters;
mod definitions;
mod found;
pub mod group;
mod history;
mod lane;
pub mod level;
pub mod message;
mod permissions;
pub mod quota;
pub(crate) mod readers;
pub mod removal;
mod reset;
pub mod role;
pub mod scaling;
mod static_topic;
pub mod status;
mod text_search;
pub mod topic;
pub mod transaction;
pub mod user;
