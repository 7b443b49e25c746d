//! The routes of topics, groups and search.

mod clusters;
mod groups;
mod hazards;
mod shop;
mod topics;
