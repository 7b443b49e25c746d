//! The queries, bodies and answers of the routes for messages and dead letters.

pub(crate) mod dead_letters;
pub(crate) mod messages;
pub(crate) mod trace;
