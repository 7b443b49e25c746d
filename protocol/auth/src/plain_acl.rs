//! Converts the ACL file of RocketMQ 4.x, `plain_acl.yml`, to ACL 2.0 users and policies.

use std::collections::HashSet;

use serde::Deserialize;

use crate::need::Action;
use crate::policy::{Acl, Decision, Entry, Policy, PolicyType, same_resource};
use crate::secret::Secret;
use crate::user::{User, UserType};

/// Bytes of such a file.
pub const FILE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// What a file comes to.
#[derive(Debug, Default)]
pub struct Imported {
    pub users: Vec<(User, Acl)>,
    /// What is not taken over, in sentences.
    pub left: Vec<String>,
}

/// A file that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    #[error("the file is larger than {FILE_BYTES_MAX} bytes")]
    TooLong,
    #[error("{0}")]
    NotYaml(String),
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct File {
    global_white_remote_addresses: Option<Vec<String>>,
    accounts: Option<Vec<Account>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Account {
    access_key: String,
    secret_key: Option<String>,
    white_remote_address: Option<String>,
    /// Text, as templates put quotes around it and RocketMQ takes that.
    admin: Option<String>,
    default_topic_perm: Option<String>,
    default_group_perm: Option<String>,
    topic_perms: Option<Vec<String>>,
    group_perms: Option<Vec<String>>,
}

/// Reads such a file.
pub fn read(text: &str) -> Result<Imported, Unreadable> {
    if text.len() > FILE_BYTES_MAX {
        return Err(Unreadable::TooLong);
    }
    if text.trim().is_empty() {
        return Ok(Imported::default());
    }
    let file: File = serde_saphyr::from_str(text).map_err(|error| not_yaml(&error))?;
    let mut imported = Imported::default();
    if file.global_white_remote_addresses.is_some_and(|all| !all.is_empty()) {
        let left = "globalWhiteRemoteAddresses is ignored; clients at these addresses must now sign their requests";
        imported.left.push(left.to_owned());
    }
    let mut names = HashSet::new();
    for account in file.accounts.unwrap_or_default() {
        let name = account.access_key.clone();
        let secret = account.secret_key.clone().unwrap_or_default();
        if name.is_empty() || secret.is_empty() {
            imported.left.push(format!("account `{name}` has no accessKey or no secretKey"));
            continue;
        }
        if !names.insert(name.clone()) {
            imported
                .left
                .push(format!("account `{name}` has the same accessKey as an earlier account"));
            continue;
        }
        if account.white_remote_address.as_ref().is_some_and(|text| !text.trim().is_empty()) {
            let left = format!(
                "whiteRemoteAddress of `{name}` is ignored; this account must sign its requests from every address"
            );
            imported.left.push(left);
        }
        let acl = account.acl(&mut imported.left);
        let admin = account.admin.unwrap_or_default().to_ascii_lowercase();
        let kind = if matches!(admin.as_str(), "true" | "yes" | "y" | "on") {
            UserType::Super
        } else {
            UserType::Normal
        };
        let secret = Secret::new(secret);
        imported.users.push((User::new(name, secret, kind), acl));
    }
    Ok(imported)
}

/// Only the place is told: the parser's own words quote lines of the file, secrets among them.
fn not_yaml(error: &serde_saphyr::Error) -> Unreadable {
    let location =
        error.location().map(|at| format!(" at line {}, column {}", at.line(), at.column()));
    let location = location.unwrap_or_default();
    Unreadable::NotYaml(format!(
        "invalid YAML, a duplicate key or a value of the wrong type{location}"
    ))
}

impl Account {
    fn acl(&self, left: &mut Vec<String>) -> Acl {
        let mut named: Vec<Entry> = Vec::new();
        let kinds = [
            ("Topic", &self.topic_perms, &self.default_topic_perm),
            ("Group", &self.group_perms, &self.default_group_perm),
        ];
        for (kind, perms, default) in kinds {
            left.extend(default.as_deref().and_then(|perm| self.misread(perm)));
            for text in perms.iter().flatten() {
                match text.split_once('=') {
                    Some((name, perm)) if !name.trim().is_empty() => {
                        left.extend(self.misread(perm));
                        let own = entry(format!("{kind}:{}", name.trim()), perm);
                        let denial = withheld(&own, default.as_deref().unwrap_or_default());
                        // The last line about a name counts.
                        named.retain(|old| !same_resource(&old.resource, &own.resource));
                        named.push(own);
                        named.extend(denial);
                    }
                    _ => left.push(format!(
                        "entry `{text}` of account `{}` does not have the form NAME=PERM",
                        self.access_key
                    )),
                }
            }
        }
        let defaults =
            [("Topic:*", &self.default_topic_perm), ("Group:*", &self.default_group_perm)];
        let defaults = defaults.into_iter().filter_map(|(resource, perm)| {
            let perm = perm.as_deref().filter(|perm| !perm.trim().is_empty())?;
            Some(entry(resource.to_owned(), perm))
        });
        let policies = [(PolicyType::Custom, named), (PolicyType::Default, defaults.collect())];
        let policies = policies.into_iter().filter(|(_, entries)| !entries.is_empty());
        Acl {
            subject: format!("User:{}", self.access_key),
            policies: policies
                .map(|(policy_type, entries)| Policy { policy_type, entries })
                .collect(),
        }
    }

    /// A sentence about a permission that denies everything without saying so.
    fn misread(&self, perm: &str) -> Option<String> {
        let perm = perm.trim();
        let name = &self.access_key;
        let says_so = perm.is_empty() || perm.eq_ignore_ascii_case("DENY");
        (!says_so && allowed(perm).is_none()).then(|| {
            format!(
                "permission `{perm}` of `{name}` is not PUB, SUB, PUB|SUB or DENY, and is treated as DENY"
            )
        })
    }
}

/// Denies what the default allows beyond an entry: in 4.x the default does not count for a name that is listed.
fn withheld(own: &Entry, default: &str) -> Option<Entry> {
    let mut rest = entry(own.resource.clone(), default);
    rest.actions.retain(|action| !own.actions.contains(action));
    if own.decision == Decision::Deny || rest.decision == Decision::Deny || rest.actions.is_empty()
    {
        return None;
    }
    Some(Entry { decision: Decision::Deny, ..rest })
}

/// `PUB`, `SUB`, or both.
fn allowed(perm: &str) -> Option<Vec<Action>> {
    let action = |word| Action::named(word).filter(|it| matches!(it, Action::Pub | Action::Sub));
    perm.split('|').map(action).collect()
}

/// What allows nothing denies everything.
fn entry(resource: String, perm: &str) -> Entry {
    let (actions, decision) = match allowed(perm) {
        Some(actions) => (actions, Decision::Allow),
        None => (vec![Action::All], Decision::Deny),
    };
    let actions = actions.into_iter().map(|action| action.name().to_owned()).collect();
    Entry { resource, actions, source_ips: Vec::new(), decision }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Access;
    use crate::need::{Kind, Named};

    const FILE: &str = "
globalWhiteRemoteAddresses:
- 10.10.103.*

accounts:
- accessKey: RocketMQ
  secretKey: 12345678
  whiteRemoteAddress:
  admin: false
  defaultTopicPerm: DENY
  defaultGroupPerm: SUB
  topicPerms:
  - topicA=DENY
  - topicB=PUB|SUB
  - topicC=SUB
  groupPerms:
  # the group should convert to retry topic
  - groupA=DENY
  - groupB=PUB|SUB

- accessKey: rocketmq2
  secretKey: '12345678'
  whiteRemoteAddress: 192.168.1.*
  # if it is admin, it could access all resources
  admin: true
";

    #[test]
    fn what_was_allowed_stays_allowed_and_what_was_denied_denied() {
        let imported = read(FILE).unwrap();
        assert_eq!(imported.left.len(), 2, "{:?}", imported.left);
        let mut access = Access::default();
        for (user, acl) in imported.users {
            acl.policies
                .iter()
                .flat_map(|policy| &policy.entries)
                .for_each(|it| it.check().unwrap());
            access.put_acl(&user.name, acl);
            access.put_user(user);
        }
        let log_in = |name: &str| access.log_in(name, &Secret::new("12345678")).unwrap();
        let may = |kind, name, action| {
            let who = log_in("RocketMQ");
            let named = Named { kind, name };
            access.authorize(&who, named, &[action], [10, 0, 0, 1].into()).is_ok()
        };
        for (kind, name, may_pub, may_sub) in [
            (Kind::Topic, "topicA", false, false),
            (Kind::Topic, "topicB", true, true),
            (Kind::Topic, "topicC", false, true),
            (Kind::Topic, "other", false, false),
            (Kind::Group, "groupA", false, false),
            (Kind::Group, "groupB", true, true),
            (Kind::Group, "other", false, true),
        ] {
            let found = [Action::Pub, Action::Sub].map(|action| may(kind, name, action));
            assert_eq!(found, [may_pub, may_sub], "{name}");
        }
        assert!(log_in("rocketmq2").is_super());
    }

    #[test]
    fn a_default_does_not_widen_what_is_listed() {
        let imported = read(&FILE.replace("Perm: DENY", "Perm: PUB|SUB")).unwrap();
        let (_, acl) = &imported.users[0];
        for (name, action, wanted) in [
            ("topicC", Action::Pub, Decision::Deny),
            ("topicC", Action::Sub, Decision::Allow),
            ("other", Action::Pub, Decision::Allow),
        ] {
            let named = Named { kind: Kind::Topic, name };
            assert_eq!(
                crate::Permissions::new(&acl.policies).decide(
                    named,
                    &[action],
                    [10, 0, 0, 1].into()
                ),
                Some(wanted),
                "{name}"
            );
        }
    }

    #[test]
    fn a_mistake_is_told_without_the_secret_beside_it() {
        let said = read(&FILE.replace("192.168.1.*", "*")).unwrap_err().to_string();
        assert!(said.contains("at line") && !said.contains("12345678"), "{said}");
    }

    #[test]
    fn an_empty_secret_leaves_out_its_account_alone() {
        assert_eq!(read(&FILE.replace("'12345678'", "")).unwrap().users.len(), 1);
    }

    #[test]
    fn an_admin_may_be_said_so_in_quotes() {
        let file = FILE.replace("true", "'true'").replace("false", "\"false\"");
        let kinds: Vec<_> = read(&file).unwrap().users.iter().map(|(user, _)| user.kind).collect();
        assert_eq!(kinds, [UserType::Normal, UserType::Super]);
    }

    #[test]
    fn of_two_accounts_with_one_key_the_first_counts() {
        let Imported { users, left } = read(&FILE.replace("rocketmq2", "RocketMQ")).unwrap();
        assert_eq!((users.len(), users[0].0.kind), (1, UserType::Normal));
        assert!(left[1].contains("an earlier account"), "{left:?}");
    }

    #[test]
    fn a_permission_that_denies_by_mistake_is_named() {
        for (right, wrong) in [("Perm: SUB", "Perm: ANY"), ("topicC=SUB", "topicC=ANY")] {
            let left = read(&FILE.replace(right, wrong)).unwrap().left;
            assert!(left[1].starts_with("permission `ANY` of `RocketMQ`"), "{left:?}");
        }
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        assert!(read("").unwrap().users.is_empty());
        assert!(matches!(read("accounts: 7"), Err(Unreadable::NotYaml(_))));
        let left =
            read("accounts:\n- accessKey: a\n- accessKey: b\n  secretKey: c\n  topicPerms: [x]");
        let left = left.unwrap();
        assert_eq!((left.users.len(), left.left.len()), (1, 2), "{:?}", left.left);
    }
}
