//! Keeps each topic with a deduplication window writable on one broker group.

use protocol::{dedup, perm};

use super::{Action, ImportPlan};
use crate::batch::topic_config;
use crate::error::Error;
use crate::handle::Admin;
use crate::setup::{Kind, Topic};
use crate::topics::window;

impl ImportPlan {
    /// Limits the change of such a topic to its home, and plans a read-only copy of the change for the other masters.
    pub(super) async fn confine_windows(&mut self, admin: &Admin) -> Result<(), Error> {
        for change in &mut self.changes {
            let new = self.desired.topics.get(&change.name);
            let is_spread = (change.kind, change.action) == (Kind::Topic, Action::Change)
                && change.masters.len() > 1;
            let Some(new) = new.filter(|new| is_spread && dedup::has_window(&new.attributes))
            else {
                continue;
            };

            let mut holders = Vec::new();
            for master in &change.masters {
                let config = self.cluster.topic_config(&master.address, &change.name).await?;
                holders.extend(config.map(|config| (master.clone(), config)));
            }
            let (home, hazard) = window::home(admin, &holders).await?;
            self.hazards.extend(hazard);

            for (master, old) in holders.into_iter().filter(|(master, _)| *master != home) {
                let mut config = topic_config(&change.name, new, Some(&Topic::from(&old)));
                config.attributes.extend(self.retention.of(&change.name, &master.name));
                config.perm &= !perm::WRITE;
                self.read_only.push((master, config));
            }
            change.masters = vec![home];
        }
        Ok(())
    }
}
