//! Decodes the contents of binlog events, without I/O.

pub(crate) mod consequences;
pub(crate) mod cursor;
pub(crate) mod ddl;
pub(crate) mod gtid;
pub(crate) mod json;
pub(crate) mod layout;
mod packed;
pub(crate) mod rows;
pub(crate) mod statement;
pub(crate) mod table_map;
pub(crate) mod tokens;
