#![doc = include_str!("../README.md")]

mod elements;
mod error;
mod functions;
mod message;
mod meter;
mod path;
mod plan;
mod rewrite;
mod row;
mod run;
mod source;
mod tables;
mod times;
mod value;
mod vtab;

pub use error::{Error, ErrorKind};
pub use functions::{FUNCTIONS, Function};
pub use message::Message;
pub use meter::{Meter, READ_BYTES_MAX, Reservation, Totals};
pub use row::{Content, Delivery, Row};
pub use run::{MEMORY_BYTES_MAX, Options, Output, ResultColumn, VALUE_BYTES_MAX, run};
pub use source::{Body, Decoder, Lookup, Order, Rows, Scan, Source};
pub use tables::{Column, TABLES, Table, TableKind, Type};
