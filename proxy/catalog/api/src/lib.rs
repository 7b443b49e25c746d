#![doc = include_str!("../README.md")]

mod access;
mod binary;
mod collections;
mod decoding;
mod export;
mod format;
mod hooks;
mod impact;
mod import;
mod inputs;
mod lineage;
mod lists;
mod migration;
mod reader;
mod samples;
mod save;
mod schemas;
mod shapes;
mod state;
mod store;
mod types;

use std::sync::Arc;

use api::Permission::{AnyUser, SuperUser};
use api::{Routes, Table};
use catalog::declaration::{Service, Team};

pub use crate::hooks::{CatalogExtension, resource};
pub use crate::migration::migrate_formats;
pub use crate::shapes::sample_periodically;
pub use crate::state::Catalogs;

/// The routes of this crate. Each shows only the topics, buses and consumers that the caller may see.
#[rustfmt::skip]
pub fn routes(catalogs: &Arc<Catalogs>) -> Table {
    let mut routes = Routes::new(catalogs.clone());
    routes.get("/v1/catalog/types", "List the event types and tags that were observed or declared", AnyUser, types::list).id("listCatalogTypes");
    routes.get("/v1/catalog/type", "Show a type with its producers, consumers and fields", AnyUser, types::show).id("getCatalogType");
    routes.get("/v1/catalog/channels", "List the topics and buses of the catalogue", AnyUser, lists::channels).id("listCatalogChannels");
    routes.get("/v1/catalog/services", "List the services of the catalogue", AnyUser, lists::services).id("listCatalogServices");
    routes.get("/v1/catalog/teams", "List the teams of the catalogue", AnyUser, lists::teams).id("listCatalogTeams");
    routes.get("/v1/catalog/search", "Search the names, descriptions, owners and field names of the catalogue", AnyUser, lists::search).id("searchCatalog");
    routes.get("/v1/catalog/samples", "Read the newest messages of a type", AnyUser, samples::list).id("listCatalogSamples");
    routes.get("/v1/catalog/inferred-schema", "Infer a schema from the newest messages of a type", AnyUser, samples::infer).id("inferCatalogSchema");
    routes.post("/v1/catalog/validation", "Check example data against the newest schema of a type, without sending it", AnyUser, samples::validate).id("validateCatalogExample").reads();
    routes.post("/v1/catalog/sampling", "Sample the shapes of types now", AnyUser, shapes::round).id("sampleCatalog").reads();
    routes.get("/v1/catalog/findings", "List the differences between traffic, configuration and declarations", AnyUser, lineage::findings).id("listCatalogFindings");
    routes.get("/v1/catalog/loops", "List the feedback loops", AnyUser, lineage::loops).id("listCatalogLoops");
    routes.get("/v1/graph", "Show where the messages of a node come from, and where they go", AnyUser, lineage::graph).id("getGraph");
    routes.post("/v1/catalog/impact", "Show the consumers, owners and stored messages that a new schema affects", AnyUser, impact::impact).id("checkCatalogImpact").reads();
    routes.get("/v1/catalog/export", "Describe a service, a topic, a bus or the whole catalogue in AsyncAPI or OpenAPI", AnyUser, export::export).id("exportCatalog");
    routes.post("/v1/catalog/import", "Add the declarations of an AsyncAPI or OpenAPI document to the catalogue", SuperUser, import::import).id("importCatalog").dry_run().body_bytes_max(import::BODY_BYTES_MAX);

    let update = access::update_channel;
    routes.get("/v1/catalog/declarations", "List the declarations in the form of a manifest", AnyUser, save::declarations).id("listCatalogDeclarations");
    routes.put("/v1/catalog/types", "Create or replace the declaration of a type", update(), save::put_type).id("putCatalogType").dry_run().versioned();
    routes.delete("/v1/catalog/types", "Delete the declaration of a type, and its schema if it belongs to a plain topic", update(), save::delete_type).id("deleteCatalogType").versioned();
    routes.put("/v1/catalog/channels", "Create or replace the declaration of a topic or bus", update(), save::put_channel).id("putCatalogChannel").dry_run().versioned();
    routes.delete("/v1/catalog/channels", "Delete the declaration of a topic or bus", update(), save::delete_channel).id("deleteCatalogChannel").versioned();
    routes.get("/v1/catalog/formats", "List the Protobuf and Avro formats of types, topics and buses", AnyUser, binary::list).id("listCatalogFormats");
    routes.put("/v1/catalog/formats", "Set the Protobuf or Avro format of a type, topic or bus", update(), binary::put).id("putCatalogFormat").dry_run().versioned();
    routes.delete("/v1/catalog/formats", "Remove the format from the declaration of a type, topic or bus", update(), binary::delete).id("deleteCatalogFormat").versioned();
    routes.put("/v1/catalog/services", "Create or replace a service", SuperUser, save::put::<Service>).id("putCatalogService").dry_run().versioned();
    routes.delete("/v1/catalog/services", "Delete a service", SuperUser, save::delete_named::<Service>).id("deleteCatalogService").versioned();
    routes.put("/v1/catalog/teams", "Create or replace a team", SuperUser, save::put::<Team>).id("putCatalogTeam").dry_run().versioned();
    routes.delete("/v1/catalog/teams", "Delete a team", SuperUser, save::delete_named::<Team>).id("deleteCatalogTeam").versioned();
    routes.into()
}
