//! The routes for topics, groups, servers, clients and users.

mod brokers;
mod changes;
mod clients;
mod groups;
mod level;
mod lists;
pub(crate) mod partial;
mod quotas;
mod roles;
mod search;
mod servers;
mod topics;
mod types;
mod users;
mod versions;
mod visible;

use std::sync::Arc;

use api::{Context, Routes, Table};

/// The routes of this module.
pub fn routes(context: &Context) -> Table {
    let mut routes = Routes::new(Arc::new(context.clone()));
    topics::add_routes(&mut routes);
    groups::add_routes(&mut routes);
    changes::add_routes(&mut routes);
    search::add_routes(&mut routes);
    brokers::add_routes(&mut routes);
    servers::add_routes(&mut routes);
    level::add_routes(&mut routes);
    clients::add_routes(&mut routes);
    users::add_routes(&mut routes);
    roles::add_routes(&mut routes);
    quotas::add_routes(&mut routes);
    routes.into()
}
