#![doc = include_str!("../README.md")]

pub mod append;
pub mod archives;
pub mod attributes;
pub mod body;
pub mod copies;
pub mod deliveries;
pub mod duration;
pub mod fields;
pub mod flows;
pub mod frame;
pub mod header;
pub mod id;
pub mod internal;
pub mod java_properties;
pub mod json;
pub mod kafka;
pub mod language;
pub mod light;
pub mod message;
pub mod mirrors;
pub mod naming;
pub mod offsets;
pub mod paging;
pub mod perm;
pub mod proxy_header;
pub mod read_queues;
pub mod recall;
pub mod record;
pub mod reply;
pub mod request;
pub mod spelling;
pub mod sql;
pub mod whole_batch;
pub mod wildcard;

pub use ferromq_protocol::{compression, grpc, hex, mac, name, properties, text};
