//! The routes of topics, groups and search.

mod clusters;
mod diagnoses;
mod groups;
mod hazards;
mod neighbours;
mod retention;
pub(crate) mod shop;
mod topics;
