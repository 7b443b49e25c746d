//! Remembers the users who have saved each rule and flow, because these keep running when a user is deleted.
//!
//! The authors of the record `rule/BUS/NAME` are in the record `authors/rule/BUS/NAME`, and likewise for a flow. The
//! definition itself stays as its user wrote it.

use api::Result;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::keys::{AUTHORS, key};
use crate::store::Definitions;

/// Limit (Rules): Users who are remembered as the authors of one rule or flow. They are the first one and the latest ones.
const AUTHORS_MAX: usize = 32;
/// The number of records that are written at the same time, so that they share the broker's flushes.
const WRITES_IN_FLIGHT: usize = 8;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Authors {
    users: Vec<String>,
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
pub async fn record(definitions: &Definitions, user: Option<&str>, keys: &[String]) -> Result<()> {
    let Some(user) = user else { return Ok(()) };
    for some in keys.chunks(WRITES_IN_FLIGHT) {
        let writes =
            Vec::from_iter(some.iter().map(|definition| add(definitions, user, definition)));
        Box::pin(try_join_all(writes)).await?;
    }
    Ok(())
}

async fn add(definitions: &Definitions, user: &str, definition: &str) -> Result<()> {
    let record = key(AUTHORS, &[definition]);
    let (known, _) = definitions.get::<Authors>(&record)?;
    if known.is_some_and(|authors| authors.users.iter().any(|known| known == user)) {
        return Ok(());
    }

    let with_user = |stored: Option<Authors>| {
        let mut authors = stored.unwrap_or_default();
        authors.add(user);
        Ok(Some(authors))
    };
    definitions.update(&record, with_user).await
}

/// Forgets the authors of a deleted definition.
pub async fn forget(definitions: &Definitions, definition: &str) -> Result<()> {
    definitions.delete(&key(AUTHORS, &[definition])).await
}

/// The keys of the definitions that a user has saved.
pub fn saved_by(definitions: &Definitions, user: &str) -> Vec<String> {
    let is_author = |authors: Authors| authors.users.iter().any(|known| known == user);
    let all = definitions.opened_under(&key(AUTHORS, &[""])).into_iter();
    all.filter(|(_, value)| value.read().is_ok_and(is_author)).map(|(key, _)| key).collect()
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
