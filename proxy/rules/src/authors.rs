//! Remembers the users who have saved each rule and flow, because these keep running when a user is deleted.
//!
//! The authors of the record `rule/BUS/NAME` are in the record `authors/rule/BUS/NAME`, and likewise for a flow. The
//! definition itself stays as its user wrote it.

use api::Result;
use events::rule::State;
use futures_util::future::try_join_all;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::plan::Configuration;
use crate::plan::keys::{AUTHORS, key};

/// Limit (Rules): Users who are remembered as the authors of one rule or flow. They are the first one and the latest ones.
const AUTHORS_MAX: usize = 32;
/// The number of records that are written at the same time, so that they share the broker's flushes.
const WRITES_IN_FLIGHT: usize = 8;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Authors {
    users: Vec<String>,
}

/// The rules and flows that a user has saved.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct UserDefinitions {
    rules: Vec<UserRule>,
    flows: Vec<UserDefinition>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct UserRule {
    bus: String,
    name: String,
    /// The rule is neither paused nor disabled.
    running: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
struct UserDefinition {
    name: String,
    /// The flow is not paused.
    running: bool,
}

impl Authors {
    fn add(&mut self, user: &str) {
        if self.users.iter().any(|known| known == user) {
            return;
        }
        if self.users.len() >= AUTHORS_MAX {
            self.users.remove(1);
        }
        self.users.push(user.to_owned());
    }
}

/// Records that a user has saved the definitions with these keys. Without access control, there is no user.
pub(crate) async fn record(
    configuration: &Configuration,
    user: Option<&str>,
    definitions: &[String],
) -> Result<()> {
    let Some(user) = user else { return Ok(()) };
    for some in definitions.chunks(WRITES_IN_FLIGHT) {
        let writes =
            Vec::from_iter(some.iter().map(|definition| add(configuration, user, definition)));
        Box::pin(try_join_all(writes)).await?;
    }
    Ok(())
}

async fn add(configuration: &Configuration, user: &str, definition: &str) -> Result<()> {
    let record = key(AUTHORS, &[definition]);
    let (known, _) = configuration.get::<Authors>(&record)?;
    if known.is_some_and(|authors| authors.users.iter().any(|known| known == user)) {
        return Ok(());
    }

    let with_user = |stored: Option<Authors>| {
        let mut authors = stored.unwrap_or_default();
        authors.add(user);
        Ok(Some(authors))
    };
    configuration.update(&record, with_user).await
}

/// Forgets the authors of a deleted definition.
pub(crate) async fn forget(configuration: &Configuration, definition: &str) -> Result<()> {
    configuration.delete(&key(AUTHORS, &[definition])).await
}

pub(crate) fn definitions_of(configuration: &Configuration, user: &str) -> UserDefinitions {
    let mut found = UserDefinitions::default();
    for (definition, value) in configuration.opened_under(&key(AUTHORS, &[""])) {
        let authors = value.read::<Authors>().unwrap_or_default();
        if !authors.users.iter().any(|known| known == user) {
            continue;
        }

        match Vec::from_iter(definition.split('/'))[..] {
            ["rule", bus, name] => {
                let Ok(compiled) = configuration.rule(bus, name) else { continue };
                let running = compiled.rule.state == State::Enabled;
                found.rules.push(UserRule { bus: bus.to_owned(), name: name.to_owned(), running });
            }
            ["flow", name] => {
                let Some(record) = configuration.records.get(&definition) else { continue };
                let running = record.value["paused"] != true;
                found.flows.push(UserDefinition { name: name.to_owned(), running });
            }
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_author_and_the_latest_ones_are_remembered() {
        let mut authors = Authors::default();
        for number in (0..=AUTHORS_MAX).chain([0]) {
            authors.add(&number.to_string());
        }
        assert_eq!(authors.users.len(), AUTHORS_MAX);
        assert_eq!(authors.users[..2], ["0", "2"]);
    }
}
