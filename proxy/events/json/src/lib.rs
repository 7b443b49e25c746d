#![doc = include_str!("../README.md")]

pub mod big_decimal;
mod check;
pub mod decimal;
pub mod edit;
mod exact;
pub mod hash;
mod lexer;
pub mod node;
pub mod number;
mod parse;
pub mod path;
mod print;
pub mod scan;
pub mod yaml;

pub use check::{Keys, check, is_embeddable};
pub use exact::Exact;
pub use lexer::{DEPTH_MAX, JsonError, plain_end, unescape};
pub use parse::{Json, Member, Value, parse};
pub use print::{boundary, compact, escape, indented, quoted, write_text};
