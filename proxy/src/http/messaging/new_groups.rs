//! Stores the Kafka name of a group that a broker creates automatically for its first `receive`.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use admin::Admin;
use backend::Backend;
use parking_lot::Mutex;
use protocol::naming::Name;
use remoting::clock;
use tracing::debug;

/// A group is looked up only once in this time, because the lookup asks every master.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const GROUPS_MAX: usize = 10_000;

#[derive(Debug)]
pub(super) struct NewGroups {
    admin: Option<Admin>,
    /// The time of the last lookup, by stored name.
    checked: Mutex<HashMap<String, Instant>>,
}

impl NewGroups {
    pub(super) fn new(admin: Option<Admin>) -> Self {
        Self { admin, checked: Mutex::default() }
    }

    /// Creates a missing group that has a Kafka name. A failure is no error, because the stored name works too.
    pub(super) async fn prepare(&self, backend: &Backend, written: &str) {
        let name = Name::group(written).ok().filter(Name::is_translated);
        let Some((admin, name)) = self.admin.as_ref().zip(name) else { return };

        let checked_at = self.checked.lock().get(name.stored()).copied();
        if checked_at.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return;
        }

        if let Err(error) = Box::pin(create_if_missing(admin, backend, &name)).await {
            debug!(group = written, %error, "cannot store the Kafka name of the group");
        }

        let mut checked = self.checked.lock();
        if checked.len() >= GROUPS_MAX {
            checked.clear();
        }
        checked.insert(name.into_stored(), clock::instant());
    }
}

async fn create_if_missing(
    admin: &Admin,
    backend: &Backend,
    name: &Name,
) -> Result<(), admin::Error> {
    let asking = admin.ask_masters(|cluster, master| async move {
        cluster.group_if_any(&master.address, name.stored()).await
    });
    let answers = Box::pin(asking).await?;

    // A consumer must not change a group that exists.
    if !answers.missing.is_empty() || answers.found.iter().any(|(_, group)| group.is_some()) {
        return Ok(());
    }

    // Only the brokers know whether they create groups automatically. If they do not, `receive` reports that.
    if backend.group(name.stored()).await.is_err() {
        return Ok(());
    }

    for (master, _) in &answers.found {
        Box::pin(admin.cluster().name_new_group(&master.address, name)).await?;
    }
    admin.invalidate_figures();
    Ok(())
}
