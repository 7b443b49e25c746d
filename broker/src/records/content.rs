//! The contents of a record in its three forms: as a value, as parts that merge one by one, and as events.

use std::collections::HashMap;

use auth::role::Role;
use auth::{Acl, Entry, Policy, PolicyType, Secret, User, UserStatus, UserType};
use broker_state::State;
use broker_state::events::Event;
use broker_state::records::{Key, Kind, Parts, Stored, Version};
use serde::Serialize;

/// The parts of a user, besides one for the entries of each resource.
pub(crate) const SECRET: &str = "secret";
pub(crate) const STATUS: &str = "status";
pub(crate) const TYPE: &str = "type";
/// The part of a role, besides one for each member.
const PERMISSIONS: &str = "permissions";
const VALUE: &str = "value";

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Content {
    User(Box<User>, Vec<Policy>),
    Role(Box<Role>),
    /// JSON text.
    Value(String),
}

fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("these values have only text as keys")
}

fn prefix(policy_type: PolicyType) -> &'static str {
    match policy_type {
        PolicyType::Custom => "custom ",
        PolicyType::Default => "default ",
    }
}

impl Content {
    /// `None` for a record that does not exist, and for a user whose secret this broker cannot decrypt.
    pub(crate) fn read(state: &State, key: &Key) -> Option<Self> {
        match key.kind {
            Kind::User => {
                let user = state.users.access().user(&key.name).cloned()?;
                Some(Self::of_user(state, user))
            }
            Kind::Role => state.users.access().role(&key.name).cloned().map(Self::of_role),
            Kind::Quota => state.records.value(key.kind, &key.name).map(Self::Value),
        }
    }

    /// A user with the policies that are stored for its name.
    pub(crate) fn of_user(state: &State, user: User) -> Self {
        let acl = state.users.access().acl(&user.name).cloned();
        Self::User(Box::new(user), acl.unwrap_or_default().policies)
    }

    pub(crate) fn of_role(role: Role) -> Self {
        Self::Role(Box::new(role))
    }

    pub(super) fn parts(&self) -> Parts {
        match self {
            Self::User(user, policies) => user_parts(user, policies),
            Self::Role(role) => {
                let mut rest = Role::clone(role);
                let users = std::mem::take(&mut rest.users).into_iter();
                let groups = std::mem::take(&mut rest.groups).into_iter();
                let members = users.map(|user| format!("user {user}"));
                let members = members.chain(groups.map(|group| format!("group {group}")));
                let members = members.map(|member| (member, String::new()));
                members.chain([(PERMISSIONS.to_owned(), text(&rest))]).collect()
            }
            Self::Value(value) => vec![(VALUE.to_owned(), value.clone())],
        }
    }

    /// `None` if the parts are malformed.
    pub(super) fn of_parts(key: &Key, parts: &Parts) -> Option<Self> {
        let part = |name: &str| parts.iter().find(|it| it.0 == name).map(|it| it.1.as_str());
        let members = |prefix: &str| {
            parts.iter().filter_map(|it| it.0.strip_prefix(prefix)).map(str::to_owned).collect()
        };
        let name = key.name.clone();
        Some(match key.kind {
            Kind::User => {
                let secrets: Vec<String> = serde_json::from_str(part(SECRET)?).ok()?;
                let mut secrets = secrets.into_iter().map(Secret::new);
                let user = User {
                    name,
                    secret: secrets.next()?,
                    old_secret: secrets.next(),
                    kind: UserType::named(part(TYPE)?)?,
                    status: UserStatus::named(part(STATUS)?)?,
                };
                Self::User(Box::new(user), policies_of(parts)?)
            }
            Kind::Role => {
                let rest: Role = serde_json::from_str(part(PERMISSIONS)?).ok()?;
                Self::of_role(Role {
                    name,
                    users: members("user "),
                    groups: members("group "),
                    ..rest
                })
            }
            Kind::Quota => Self::Value(part(VALUE)?.to_owned()),
        })
    }
}

fn user_parts(user: &User, policies: &[Policy]) -> Parts {
    let mut parts = vec![
        (SECRET.to_owned(), text(&Vec::from_iter(user.secrets().map(Secret::reveal)))),
        (TYPE.to_owned(), user.kind.name().to_owned()),
        (STATUS.to_owned(), user.status.name().to_owned()),
    ];
    for policy in policies {
        let mut by_resource = HashMap::<&str, Vec<&Entry>>::new();
        for entry in &policy.entries {
            by_resource.entry(&entry.resource).or_default().push(entry);
        }
        for Entry { resource, .. } in &policy.entries {
            if let Some(entries) = by_resource.remove(resource.as_str()) {
                parts.push((format!("{}{resource}", prefix(policy.policy_type)), text(&entries)));
            }
        }
    }
    parts
}

fn policies_of(parts: &Parts) -> Option<Vec<Policy>> {
    let mut policies = Vec::new();
    for policy_type in [PolicyType::Custom, PolicyType::Default] {
        let mut entries = Vec::new();
        for (_, value) in parts.iter().filter(|it| it.0.starts_with(prefix(policy_type))) {
            entries.extend(serde_json::from_str::<Vec<Entry>>(value).ok()?);
        }
        if !entries.is_empty() {
            policies.push(Policy { policy_type, entries });
        }
    }
    Some(policies)
}

/// The events that store a record, or delete it. The version comes last, so that it never promises missing contents.
pub(super) fn events(
    state: &State,
    key: Key,
    content: Option<Content>,
    version: Option<Version>,
) -> Result<Vec<Event>, auth::SealError> {
    let mut value = None;
    let mut events = Vec::new();
    match (content, key.kind) {
        (Some(Content::User(user, policies)), _) => {
            events.push(Event::User(state.users.stored(&user)?));
            events.push(Event::Acl(Acl { subject: format!("User:{}", user.name), policies }));
        }
        (Some(Content::Role(role)), _) => events.push(Event::Role(role)),
        (Some(Content::Value(text)), _) => value = Some(text),
        (None, Kind::User) => events.push(Event::UserDeleted(key.name.clone())),
        (None, Kind::Role) => events.push(Event::RoleDeleted(key.name.clone())),
        (None, Kind::Quota) => {}
    }
    events.extend(version.map(|version| Event::Record(Box::new(Stored { key, version, value }))));
    Ok(events)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_content_is_rebuilt_from_its_parts() {
        let entry = |resource: &str, action: &str| Entry {
            resource: resource.to_owned(),
            actions: vec![action.to_owned()],
            ..Entry::default()
        };
        let custom =
            vec![entry("Topic:z", "Pub"), entry("Topic:z", "Sub"), entry("Group:a", "Sub")];
        let policies = vec![
            Policy { policy_type: PolicyType::Custom, entries: custom },
            Policy { policy_type: PolicyType::Default, entries: vec![entry("Topic:z", "Get")] },
        ];
        let user = User::new("shop", Secret::new("new \"1\""), UserType::Super);
        let user = User { old_secret: Some(Secret::new("old")), ..user };
        let role = Role {
            name: "shop".to_owned(),
            base: Some("viewer".to_owned()),
            users: ["sso:a b".to_owned()].into(),
            groups: ["user x".to_owned()].into(),
            ..Role::default()
        };

        for (kind, content) in [
            (Kind::User, Content::User(Box::new(user), policies)),
            (Kind::Role, Content::of_role(role)),
            (Kind::Quota, Content::Value("{}".to_owned())),
        ] {
            assert_eq!(Content::of_parts(&Key::new(kind, "shop"), &content.parts()), Some(content));
        }
    }
}
