#![doc = include_str!("../README.md")]

mod copy;
mod create;
mod delete;
mod error;
mod image;
mod keys;
mod location;
mod lock;
mod manifest;
mod migration;
mod objects;
mod observer;
mod offsets;
mod piece;
mod registry_records;
mod repository;
mod restore;
mod review;
mod select;
mod session;
mod state;
mod topic;
mod verify;

pub use create::{CreateOptions, create};
pub use delete::{Deletion, Selection, delete, plan_delete};
pub use error::Error;
pub use keys::{GivenKeys, NeededKey};
pub use location::Location;
pub use manifest::{Group, Manifest};
pub use observer::Observer;
pub use repository::{Listing, Repository};
pub use restore::{Destination, RestorePlan, plan_restore};
pub use review::{Counts, Definition, Effects, Retention};
pub use select::{Point, earliest_ms};
pub use topic::{TopicGroup, TopicOptions, TopicReport, restore_topic};
pub use verify::{Problem, Verification, verify};
