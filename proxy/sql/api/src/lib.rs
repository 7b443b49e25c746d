#![doc = include_str!("../README.md")]

mod archives;
mod binary;
mod decode;
mod direct;
mod execute;
mod index;
mod lane;
mod merge;
mod output;
mod probe;
mod requests;
mod schema;
mod snapshot;
mod source;
mod types;

use std::sync::Arc;

use api::Permission::AnyUser;
use api::{Context, Routes, Table};
use backend::Backend;
use definitions::Definitions;
use rules::Bridge;

/// The routes of this crate. Without the event bridge, queries can read only topics.
#[rustfmt::skip]
pub fn routes(context: &Context, backend: Arc<Backend>, definitions: Option<Arc<Definitions>>, bridge: Option<Arc<Bridge>>) -> Table {
    let mut routes = Routes::new(Arc::new(execute::State::new(context.clone(), backend, definitions, bridge)));
    routes.post("/v1/sql", "Run an SQL query over the topics and buses that the user may read", AnyUser, execute::execute)
        .id("runSql")
        .reads();
    routes.get("/v1/sql/schema", "List the tables, columns and functions of SQL", AnyUser, |_, call| schema::schema(call))
        .id("getSqlSchema");
    routes.into()
}
