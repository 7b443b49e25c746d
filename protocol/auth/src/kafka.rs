//! Kafka's operations as actions of policy entries, so that such an entry decides as Kafka's ACL.
//!
//! Each operation has an action of its own, such as `KafkaRead`. RocketMQ's actions cannot stand
//! for them: one `Update` would be both `Alter` and `AlterConfigs`, and a more specific entry would
//! override a denial.

use protocol::internal;
use protocol::name::DEAD_LETTER_PREFIX;
use serde::{Deserialize, Serialize};

use crate::need::{Action, Kind, Operation};
use crate::policy::{Acl, Decision, Entry, PolicyType};

/// The operations that a request needs, all of them. Without any, only `All` applies to it.
///
/// A request of Kafka's protocol can name its operation among the actions. The actions of any other
/// request stand for each operation that the request could carry out.
pub(crate) fn needed(kind: Kind, any: &[Action]) -> &[Action] {
    use Action::Kafka;
    use Operation::{Alter, AlterConfigs, Create, Delete, Describe, Read, Write};

    if let Some(named) = any.iter().find(|action| action.is_of_kafka()) {
        return std::slice::from_ref(named);
    }
    if Action::View.covers(any) {
        return &[Kafka(Describe)];
    }

    let has = |action| any.contains(&action);
    match kind {
        Kind::Topic | Kind::Group if has(Action::Sub) => &[Kafka(Read)],
        // RocketMQ's request that creates a topic also changes one that exists.
        Kind::Topic if has(Action::Create) => &[Kafka(Create), Kafka(Alter), Kafka(AlterConfigs)],
        Kind::Topic | Kind::TransactionalId if has(Action::Pub) => &[Kafka(Write)],
        Kind::Topic | Kind::Cluster if has(Action::Update) => &[Kafka(Alter), Kafka(AlterConfigs)],
        Kind::Group if has(Action::Update) || has(Action::Create) => &[Kafka(AlterConfigs)],
        Kind::Topic | Kind::Group if has(Action::Delete) => &[Kafka(Delete)],
        _ => &[],
    }
}

/// Whether an entry with these operations decides on a request that needs all of `needed`.
pub(crate) fn applies(decision: Decision, operations: &[Action], needed: &[Action]) -> bool {
    use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};

    let has = |operation| operations.contains(&Action::Kafka(operation));
    if has(Operation::All) {
        return true;
    }
    // Only a permission implies the operations that describe.
    if decision == Decision::Deny {
        return needed.iter().any(|action| operations.contains(action));
    }

    let is_allowed = |action: &Action| match action {
        Action::Kafka(Describe) => [Describe, Read, Write, Delete, Alter].into_iter().any(has),
        Action::Kafka(DescribeConfigs) => has(DescribeConfigs) || has(AlterConfigs),
        _ => operations.contains(action),
    };
    !needed.is_empty() && needed.iter().all(is_allowed)
}

/// Whether Kafka's clients cannot reach a resource. An ACL must not open it to other clients.
pub(crate) fn is_internal(kind: Kind, stored: &str) -> bool {
    match kind {
        Kind::Topic => {
            !stored.starts_with(DEAD_LETTER_PREFIX) && internal::contents(stored).is_some()
        }
        Kind::Group => internal::is_group(stored),
        _ => false,
    }
}

/// Adds and removes single actions of a user's custom policy, so that concurrent changes are kept.
///
/// It is a body of the request that updates an ACL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Amendment {
    pub added: Vec<Entry>,
    pub removed: Vec<Entry>,
}

impl Amendment {
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }

    pub fn apply(&self, acl: &mut Acl) {
        acl.extend(Vec::new());
        let custom =
            acl.policies.iter_mut().filter(|policy| policy.policy_type == PolicyType::Custom);

        for (index, policy) in custom.enumerate() {
            for removed in &self.removed {
                for entry in policy.entries.iter_mut().filter(|entry| is_alike(entry, removed)) {
                    entry.actions.retain(|action| !removed.actions.contains(action));
                }
            }
            policy.entries.retain(|entry| !entry.actions.is_empty());
            if index == 0 {
                self.added.iter().for_each(|added| add(&mut policy.entries, added));
            }
        }
        acl.policies.retain(|policy| !policy.entries.is_empty());
    }
}

fn add(entries: &mut Vec<Entry>, added: &Entry) {
    let Some(entry) = entries.iter_mut().find(|entry| is_alike(entry, added)) else {
        entries.push(added.clone());
        return;
    };
    for action in &added.actions {
        if !entry.actions.contains(action) {
            entry.actions.push(action.clone());
        }
    }
}

/// Whether two entries differ only in their actions. Spellings count, because tools read them back.
fn is_alike(one: &Entry, other: &Entry) -> bool {
    one.resource == other.resource
        && one.decision == other.decision
        && one.source_ips == other.source_ips
        && one.is_of_kafka() == other.is_of_kafka()
}
