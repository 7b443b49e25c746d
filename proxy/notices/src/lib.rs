#![doc = include_str!("../README.md")]

mod reading;
mod response;
mod table;
mod template;

pub use response::{Notice, annotate, describe};
