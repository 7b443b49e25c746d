//! All roles of a cluster, indexed by their members.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::permissions::{CompiledEntries, compile};
use crate::person::normalized;
use crate::policy::Decision;
use crate::role::Role;
use crate::temporary::{Grant, GroupId, group_id};

#[derive(Debug, Default)]
pub(crate) struct Roles {
    pub(crate) by_name: BTreeMap<String, Arc<CompiledRole>>,
    /// By normalized name. The roles themselves keep the spelling that was given.
    by_user: HashMap<String, Vec<Arc<CompiledRole>>>,
    by_group: HashMap<GroupId, Vec<Arc<CompiledRole>>>,
}

#[derive(Debug)]
pub(crate) struct CompiledRole {
    pub(crate) role: Role,
    pub(crate) entries: CompiledEntries,
}

impl Roles {
    /// The roles of a user or a person with this grant. A role can appear several times.
    pub(crate) fn of<'a>(
        &'a self,
        user: &'a str,
        grant: Option<&'a Grant>,
    ) -> impl Iterator<Item = &'a CompiledRole> + Clone + use<'a> {
        let is_id = grant.is_some_and(|grant| grant.marks.is_id);
        let own = self.by_user.get(&*normalized(user)).into_iter().flatten();
        let own = own.filter(move |compiled| !is_id || compiled.role.users.contains(user));

        let groups = grant.map_or(&[][..], |grant| &grant.groups);
        let of_groups = groups.iter().filter_map(|group| self.by_group.get(group)).flatten();
        own.chain(of_groups).map(|it| &**it)
    }

    pub(crate) fn has_group(&self, group: &GroupId) -> bool {
        self.by_group.contains_key(group)
    }

    /// Whether a role denies something to a group.
    pub(crate) fn restricts_a_group(&self) -> bool {
        let roles = self.by_name.values().map(|compiled| &compiled.role);
        let mut entries =
            roles.filter(|role| !role.groups.is_empty()).flat_map(|role| &role.entries);
        entries.any(|entry| entry.decision == Decision::Deny)
    }

    pub(crate) fn put(&mut self, role: Role) {
        self.remove(&role.name);
        let compiled = Arc::new(CompiledRole { entries: compile(&[role.policy()]), role });
        for user in &compiled.role.users {
            self.by_user.entry(normalized(user).into_owned()).or_default().push(compiled.clone());
        }
        for group in &compiled.role.groups {
            self.by_group.entry(group_id(group)).or_default().push(compiled.clone());
        }
        self.by_name.insert(compiled.role.name.clone(), compiled);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        let Some(old) = self.by_name.remove(name) else { return };
        let is_emptied = |roles: &mut Vec<_>| {
            roles.retain(|it| !Arc::ptr_eq(it, &old));
            roles.is_empty()
        };
        for user in old.role.users.iter().map(|user| normalized(user)) {
            if self.by_user.get_mut(&*user).is_some_and(is_emptied) {
                self.by_user.remove(&*user);
            }
        }
        for group in old.role.groups.iter().map(|it| group_id(it)) {
            if self.by_group.get_mut(&group).is_some_and(is_emptied) {
                self.by_group.remove(&group);
            }
        }
    }

    /// Takes a user out of all roles, so that a later user of the same name does not inherit them.
    pub(crate) fn remove_user(&mut self, user: &str) {
        for compiled in self.by_user.remove(user).unwrap_or_default() {
            let mut role = compiled.role.clone();
            role.users.remove(user);
            self.put(role);
        }
    }
}
