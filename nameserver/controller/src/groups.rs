//! The controllers' replicated state: the broker groups, their members and their masters.
//!
//! Pure. The same changes in the same order give the same table, so nothing here depends on the
//! time or on liveness. [`crate::election`] describes the protocol.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A replica's number in its group, from 1 on. (Routes show the master as 0.)
pub type BrokerId = i64;

/// Limit (Replication): Broker groups that a controller manages.
pub const GROUPS_MAX: usize = 16_000;
/// Limit (Replication): Replicas in one broker group with a controller.
pub const REPLICAS_MAX: usize = 64;
/// Limit (Replication): Name, address or check code on a controller.
pub const TEXT_BYTES_MAX: usize = 255;

/// Every broker group by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Groups(BTreeMap<String, Group>);

/// The replicas of one log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub cluster: String,
    pub replicas: BTreeMap<BrokerId, Replica>,
    pub next_id: BrokerId,
    pub master: Option<BrokerId>,
    /// The run of the master's process that was elected. Stock brokers have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub master_incarnation: Option<u64>,
    /// Increases with each election, and with each loss of the master. It is 0 until the first
    /// election.
    pub epoch: i32,
    /// The replicas that have every acknowledged message. Only they may become the master.
    pub in_sync: BTreeSet<BrokerId>,
    pub in_sync_epoch: i32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    pub address: String,
    /// The code that the broker stored before it asked for its id, so that a repeated request gets
    /// the same id.
    pub check_code: String,
}

/// A change of a group. It names the state from which it was decided, and is refused if that has
/// changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A new replica takes an id.
    TakeId { cluster: String, group: String, id: BrokerId, check_code: String },
    /// A replica has a new address.
    Move { group: String, id: BrokerId, address: String },
    /// The group gets a master, or is without one.
    Elect { group: String, epoch: i32, in_sync_epoch: i32, master: Option<Elected> },
    /// The in-sync set changes.
    AlterInSync {
        group: String,
        master: Option<BrokerId>,
        epoch: i32,
        in_sync_epoch: i32,
        in_sync: BTreeSet<BrokerId>,
    },
    /// Replicas are removed permanently. An empty set removes the whole group.
    Forget { group: String, ids: BTreeSet<BrokerId> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Elected {
    pub id: BrokerId,
    /// The in-sync set of the new epoch.
    pub in_sync: BTreeSet<BrokerId>,
    /// It was not in sync. Either the operator has allowed that, or its log is longer than those of
    /// all members.
    pub unclean: bool,
    /// The only run of its process that may lead in the new epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<u64>,
}

/// Why a change is not made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    #[error("Broker-set: {0} hasn't been registered in controller")]
    UnknownGroup(String),
    #[error(
        "Broker-set: {group} hasn't been registered in controller, but broker try to apply \
         brokerId: {id}"
    )]
    NotTheFirst { group: String, id: BrokerId },
    #[error("Fail to apply brokerId: {id} in broker-set: {group}")]
    IdTaken { group: String, id: BrokerId },
    #[error("BrokerId: {id} hasn't been registered in broker-set: {group}")]
    UnknownReplica { group: String, id: BrokerId },
    #[error("the current leader is:{{{is:?}}}, not {{{said:?}}}")]
    NotMaster { is: Option<BrokerId>, said: Option<BrokerId> },
    #[error("the current master epoch is:{{{is}}}, not {{{said}}}")]
    OldEpoch { is: i32, said: i32 },
    #[error("the current syncStateSet epoch is:{{{is}}}, not {{{said}}}")]
    OldInSyncEpoch { is: i32, said: i32 },
    #[error("The newSyncStateSet is equal with oldSyncStateSet, no needed to update syncStateSet")]
    SameInSync,
    #[error("the replicas {{{0}}} don't exist")]
    NoSuchMember(BrokerId),
    #[error("the newSyncStateSet don't contains origin leader {{{0}}}")]
    WithoutMaster(BrokerId),
    #[error("replica {0} is not in sync and cannot become the master")]
    NotInSync(BrokerId),
    #[error("{0}")]
    TooMuch(String),
}

impl Groups {
    pub fn get(&self, name: &str) -> Option<&Group> {
        self.0.get(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &Group)> {
        self.0.iter()
    }

    /// Makes a change, or leaves everything as it is.
    pub fn apply(&mut self, change: &Change) -> Result<(), Refused> {
        match change {
            Change::TakeId { cluster, group, id, check_code } => {
                self.take_id(cluster, group, *id, check_code)
            }
            Change::Move { group, id, address } => {
                check_length("the address", address)?;
                let unknown = || Refused::UnknownReplica { group: group.clone(), id: *id };
                let replica = self.group(group)?.replicas.get_mut(id).ok_or_else(unknown)?;
                replica.address.clone_from(address);
                Ok(())
            }
            Change::Elect { group, epoch, in_sync_epoch, master } => {
                self.group(group)?.elect(*epoch, *in_sync_epoch, master.as_ref())
            }
            Change::AlterInSync { group, master, epoch, in_sync_epoch, in_sync } => {
                self.group(group)?.alter_in_sync(*master, *epoch, *in_sync_epoch, in_sync)
            }
            Change::Forget { group, ids } => self.forget(group, ids),
        }
    }

    fn group(&mut self, name: &str) -> Result<&mut Group, Refused> {
        self.0.get_mut(name).ok_or_else(|| Refused::UnknownGroup(name.to_owned()))
    }

    fn take_id(
        &mut self,
        cluster: &str,
        name: &str,
        id: BrokerId,
        check_code: &str,
    ) -> Result<(), Refused> {
        for (what, text) in [
            ("the broker name", name),
            ("the cluster name", cluster),
            ("the check code", check_code),
        ] {
            check_length(what, text)?;
        }

        let count = self.0.len();
        let group = match self.0.get_mut(name) {
            Some(group) => group,
            None if id != 1 => return Err(Refused::NotTheFirst { group: name.to_owned(), id }),
            None if count >= GROUPS_MAX => {
                return Err(Refused::TooMuch(format!(
                    "the controller has reached its limit of {GROUPS_MAX} broker groups"
                )));
            }
            None => self.0.entry(name.to_owned()).or_insert_with(|| Group {
                cluster: cluster.to_owned(),
                next_id: 1,
                ..Group::default()
            }),
        };

        match group.replicas.get(&id) {
            // The broker repeats a request whose answer was lost.
            Some(replica) if replica.check_code == check_code => return Ok(()),
            Some(_) => return Err(Refused::IdTaken { group: name.to_owned(), id }),
            // The id of a removed replica is not issued again, because its log may still exist.
            None if id != group.next_id => {
                return Err(Refused::IdTaken { group: name.to_owned(), id });
            }
            None if group.replicas.len() >= REPLICAS_MAX => {
                return Err(Refused::TooMuch(format!(
                    "broker group {name} has reached the limit of {REPLICAS_MAX} replicas"
                )));
            }
            None => {}
        }

        let address = check_code.split(';').next().unwrap_or_default().to_owned();
        group.replicas.insert(id, Replica { address, check_code: check_code.to_owned() });
        group.next_id = id + 1;
        group.forget_replaced();
        Ok(())
    }

    fn forget(&mut self, name: &str, ids: &BTreeSet<BrokerId>) -> Result<(), Refused> {
        let group = self.group(name)?;
        group.replicas.retain(|id, _| !ids.contains(id));
        if ids.is_empty() || group.replicas.is_empty() {
            self.0.remove(name);
            return Ok(());
        }

        let before = group.in_sync.len();
        group.in_sync.retain(|id| !ids.contains(id));
        if group.in_sync.len() != before {
            group.in_sync_epoch += 1;
        }
        if group.master.is_some_and(|master| ids.contains(&master)) {
            group.master = None;
            group.master_incarnation = None;
            group.epoch += 1;
        }
        Ok(())
    }
}

impl Group {
    /// Removes the replicas whose address a newer replica has. Such a broker has lost its disk and
    /// registered again, so its old id never returns. The master and the members of the in-sync set
    /// are kept.
    fn forget_replaced(&mut self) {
        let replicas = &self.replicas;
        let in_sync = &self.in_sync;
        let master = self.master;
        let is_replaced = |id: BrokerId, address: &str| {
            let mut younger = replicas.range(id + 1..);
            younger.any(|(_, other)| other.address == address)
                && !in_sync.contains(&id)
                && master != Some(id)
        };
        let gone: Vec<BrokerId> = replicas
            .iter()
            .filter(|(id, replica)| is_replaced(**id, &replica.address))
            .map(|(id, _)| *id)
            .collect();
        self.replicas.retain(|id, _| !gone.contains(id));
    }

    /// Whether this run of a replica's process is the elected master.
    pub fn is_master(&self, id: BrokerId, incarnation: Option<u64>) -> bool {
        self.master == Some(id)
            && (self.master_incarnation.is_none() || self.master_incarnation == incarnation)
    }

    /// Whether this id was issued under another check code, so that a broker with `check_code` has
    /// its id from other controllers or from an earlier registration of the group.
    pub fn has_reissued(&self, id: BrokerId, check_code: Option<&str>) -> bool {
        let issued = self.replicas.get(&id).map(|replica| replica.check_code.as_str());
        issued.zip(check_code).is_some_and(|(issued, shown)| issued != shown)
    }

    /// The master's address, if there is one.
    pub fn master_address(&self) -> Option<&str> {
        let master = self.replicas.get(&self.master?)?;
        Some(&master.address)
    }

    fn elect(
        &mut self,
        epoch: i32,
        in_sync_epoch: i32,
        master: Option<&Elected>,
    ) -> Result<(), Refused> {
        self.check_epochs(epoch, in_sync_epoch)?;
        let Some(Elected { id, in_sync, unclean, incarnation }) = master else {
            self.master = None;
            self.master_incarnation = None;
            self.epoch += 1;
            return Ok(());
        };

        self.check_members(in_sync, *id)?;
        // The first master of a group has all messages.
        let first = self.epoch == 0 && self.in_sync.is_empty();
        if !first && !unclean {
            let stranger = in_sync.iter().find(|member| !self.in_sync.contains(member));
            if let Some(stranger) = stranger {
                return Err(Refused::NotInSync(*stranger));
            }
        }

        self.master = Some(*id);
        self.master_incarnation = *incarnation;
        self.epoch += 1;
        self.in_sync.clone_from(in_sync);
        self.in_sync_epoch += 1;
        self.forget_replaced();
        Ok(())
    }

    fn alter_in_sync(
        &mut self,
        master: Option<BrokerId>,
        epoch: i32,
        in_sync_epoch: i32,
        in_sync: &BTreeSet<BrokerId>,
    ) -> Result<(), Refused> {
        if *in_sync == self.in_sync {
            return Err(Refused::SameInSync);
        }
        let Some(is) = self.master.filter(|_| self.master == master) else {
            return Err(Refused::NotMaster { is: self.master, said: master });
        };
        self.check_epochs(epoch, in_sync_epoch)?;
        self.check_members(in_sync, is)?;

        self.in_sync.clone_from(in_sync);
        self.in_sync_epoch += 1;
        self.forget_replaced();
        Ok(())
    }

    fn check_epochs(&self, epoch: i32, in_sync_epoch: i32) -> Result<(), Refused> {
        if epoch != self.epoch {
            return Err(Refused::OldEpoch { is: self.epoch, said: epoch });
        }
        if in_sync_epoch != self.in_sync_epoch {
            return Err(Refused::OldInSyncEpoch { is: self.in_sync_epoch, said: in_sync_epoch });
        }
        Ok(())
    }

    fn check_members(&self, in_sync: &BTreeSet<BrokerId>, master: BrokerId) -> Result<(), Refused> {
        if let Some(stranger) = in_sync.iter().find(|id| !self.replicas.contains_key(id)) {
            return Err(Refused::NoSuchMember(*stranger));
        }
        if !in_sync.contains(&master) {
            return Err(Refused::WithoutMaster(master));
        }
        Ok(())
    }
}

fn check_length(what: &str, text: &str) -> Result<(), Refused> {
    if text.len() <= TEXT_BYTES_MAX {
        return Ok(());
    }
    Err(Refused::TooMuch(format!(
        "{what} is {} bytes long; the limit is {TEXT_BYTES_MAX}",
        text.len()
    )))
}

#[cfg(test)]
mod tests;
