//! Change data capture from MySQL and MariaDB, and both as targets.

mod binlog;
mod charset;
mod column;
pub mod fuzz;
mod schema;
mod select;
mod session;
mod source;
mod tables;
mod target;

pub use source::SOURCE;
pub use target::TARGET;
