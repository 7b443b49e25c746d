//! A subject of the schema registry that changes before each operation. Only mirrors bring it to the other site.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::sequences::world::World;

const ROUTE: &str = "/v1/subjects/evolving-value";

/// Adds a version at the active site, and deletes the one before it.
pub(crate) fn evolve(world: &mut World) -> Result<()> {
    let before = world.schema_ids.len();
    let field = json!({"name": format!("field{before}"), "type": "long", "default": 0});
    let subject = json!({"format": "avro", "schema": {"type": "record", "name": "Evolving", "fields": [field]}});
    let saved =
        world.until("a new schema", |it| it.site().http(&format!("PUT {ROUTE}"), &subject))?;
    world
        .schema_ids
        .push(saved["versions"][before]["id"].as_u64().with_context(|| saved.to_string())?);
    if before > 0 {
        world.site().http(&format!("DELETE {ROUTE}?version={before}"), &Value::Null)?;
    }
    world.until("the copy of the schema", |it| check(it))
}

/// Every site must have all ids in their order, and only the last version must be live.
pub(crate) fn check(world: &World) -> Result<()> {
    let Some(last) = world.schema_ids.last() else { return Ok(()) };
    for site in &world.sites {
        let subject = site.http(&format!("GET {ROUTE}"), &Value::Null)?;
        let versions = subject["versions"].as_array().into_iter().flatten();
        let found = versions.map(|it| (it["id"].as_u64(), it["deleted"] == true));
        let expected = world.schema_ids.iter().map(|id| (Some(*id), id != last));
        ensure!(
            found.eq(expected),
            "the site {} has {subject} for {:?}",
            site.name,
            world.schema_ids
        );
    }
    Ok(())
}
