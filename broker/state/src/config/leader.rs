//! The settings for a master and its followers.

use auth::Mode;
use replication::InSync;
use replication::authentication::Entry;
use replication::leader::Settings;
use replication::replica_set::{Limits, Rule};

use super::Config;
use super::durability::FlushMode;

impl Config {
    /// Who may follow a master with this configuration.
    pub fn follower_entry(&self) -> Entry {
        match (self.members.clone(), self.mode) {
            _ if !self.authenticates => Entry::Anybody,
            (Some(credentials), Mode::Enforcing) => Entry::With(credentials),
            (Some(credentials), Mode::Permissive) => Entry::WithOrWithout(credentials),
            (None, Mode::Enforcing) => Entry::Nobody,
            (None, Mode::Permissive) => Entry::Anybody,
        }
    }

    /// How a master with this configuration treats its followers.
    pub fn leader_settings(&self, epoch: Option<i32>, in_sync: InSync) -> Settings {
        let rule = self.replicas.rule();
        Settings {
            group: self.name.clone(),
            id: self.id,
            epoch,
            goes_on: false,
            waits_for_slave: rule == Rule::Own && !self.role_is_written,
            rule,
            copies_for_senders: (self.replicas.by_controller && !self.replicas.all_acknowledge)
                .then_some(self.replicas.in_sync_replicas),
            synced: self.flush == FlushMode::Sync,
            limits: Limits { behind_max_ms: self.replicas.behind_max_ms, ..Limits::default() },
            in_sync,
            entry: self.follower_entry(),
        }
    }
}
