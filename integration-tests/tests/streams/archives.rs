//! Archives, through the command line, the HTTP API and Amazon's API.

mod faults;
mod management;
mod missing_groups;
mod reading;
mod restored;
mod retirement;
mod support;
