//! Shows the policy entries of a user and of its roles as ACLs.
//!
//! An entry with Kafka's operations is its ACLs. Any other entry is shown only as far as Kafka's
//! rule, that each denial wins, gives its effect. A denial with an exception is therefore left out,
//! together with the permissions that it limits.

use std::cmp::Reverse;

use auth::role::Role;
use auth::{Action, Decision, Entry, Kind, Operation, Pattern, PolicyType, network};
use protocol::kafka::kafka_name;
use protocol::naming::{KAFKA_DEAD_LETTER_PREFIX, is_kafka_topic};

use super::binding::{
    ALLOW, Binding, CLUSTER, CLUSTER_NAME, DENY, GROUP, LITERAL, PREFIXED, Resource, TOPIC,
    TRANSACTIONAL_ID, USER_PREFIX, WILDCARD,
};

const KINDS: [(Kind, i8); 4] = [
    (Kind::Topic, TOPIC),
    (Kind::Group, GROUP),
    (Kind::Cluster, CLUSTER),
    (Kind::TransactionalId, TRANSACTIONAL_ID),
];

/// The policies of a user on one master.
#[derive(Debug, Default)]
pub(super) struct Account {
    pub(super) entries: Vec<(PolicyType, Entry)>,
    pub(super) roles: Vec<Role>,
}

/// The ACLs for which the policies of one user stand.
#[derive(Debug)]
pub(super) struct View {
    rules: Vec<Rule>,
    /// The indexes of the denials that no listing has.
    unlisted_denials: Vec<usize>,
}

/// One ACL, and the action of an entry from which it comes.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) binding: Binding,
    /// The entry, with only that action.
    pub(super) entry: Entry,
    /// All operations for which the action stands.
    pub(super) operations: Vec<Operation>,
    pub(super) origin: Origin,
    pub(super) is_listed: bool,
    rank: Rank,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Origin {
    Own(PolicyType),
    Role(String),
}

/// The precedence of an entry, as `auth` has it. The lowest rank decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    tier: Tier,
    has_all_kinds: bool,
    name_bytes: Reverse<usize>,
    allows: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    KafkaDenial,
    Custom,
    KafkaPermission,
    Default,
}

impl View {
    pub(super) fn new(user: &str, account: &Account, cluster: &str) -> Self {
        let mut rules = Vec::new();
        for (policy_type, entry) in &account.entries {
            rules.extend(rules_of(user, entry, &Origin::Own(*policy_type), cluster));
        }
        for role in &account.roles {
            let origin = Origin::Role(role.name.clone());
            for entry in role.policy().entries {
                rules.extend(rules_of(user, &entry, &origin, cluster));
            }
        }

        let unlisted = (0..rules.len()).filter(|index| is_unlisted_denial(&rules[*index], &rules));
        let mut view = Self { unlisted_denials: unlisted.collect(), rules };
        for index in 0..view.rules.len() {
            view.rules[index].is_listed = view.is_listed(index);
        }
        view
    }

    pub(super) fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// A denial that no listing has, and that leaves nothing of an ACL that allows.
    pub(super) fn cancelling(&self, binding: &Binding) -> Option<&Rule> {
        self.unlisted().find(|denial| {
            binding.permission == ALLOW
                && denial.rank.tier < Tier::KafkaPermission
                && covers(&denial.binding, binding)
        })
    }

    fn is_listed(&self, index: usize) -> bool {
        let Rule { binding, rank, .. } = &self.rules[index];
        match rank.tier {
            _ if !rank.allows => self.unlisted_denials.binary_search(&index).is_err(),
            Tier::KafkaPermission => self.cancelling(binding).is_none(),
            _ => !self
                .unlisted()
                .any(|denial| denial.rank < *rank && overlaps(&denial.binding, binding)),
        }
    }

    fn unlisted(&self) -> impl Iterator<Item = &Rule> {
        self.unlisted_denials.iter().map(|index| &self.rules[*index])
    }
}

fn is_unlisted_denial(rule: &Rule, all: &[Rule]) -> bool {
    if rule.rank.allows || rule.rank.tier == Tier::KafkaDenial {
        return false;
    }
    // A user who may send or receive can describe a topic, although `Get` and `View` are denied.
    let only_describes = rule.operations.first() == Some(&Operation::Describe);
    let is_exception = |other: &Rule| {
        other.rank.allows && other.rank < rule.rank && overlaps(&other.binding, &rule.binding)
    };
    only_describes || rule.rank.tier == Tier::Default || all.iter().any(is_exception)
}

fn rules_of(user: &str, entry: &Entry, origin: &Origin, cluster: &str) -> Vec<Rule> {
    let Some((own_kind, pattern)) = entry.target().filter(|_| entry.why_unmatched().is_none())
    else {
        return Vec::new();
    };
    let rank = rank(entry, origin, own_kind, pattern);
    let all_hosts = [WILDCARD.to_owned()];
    let hosts = if entry.source_ips.is_empty() { &all_hosts[..] } else { &entry.source_ips[..] };

    let mut rules = Vec::new();
    for (kind, number) in KINDS {
        let resource = resource(number, pattern, cluster);
        let Some(resource) = resource.filter(|_| own_kind.is_none_or(|own| own == kind)) else {
            continue;
        };
        for name in &entry.actions {
            let operations = Action::named(name).map_or_else(Vec::new, |action| of(action, kind));
            let pairs =
                hosts.iter().flat_map(|host| operations.iter().map(move |one| (host, *one)));
            for (host, operation) in pairs {
                let binding = Binding {
                    resource: resource.clone(),
                    principal: format!("{USER_PREFIX}{user}"),
                    host: host.clone(),
                    operation: operation as i8,
                    permission: if rank.allows { ALLOW } else { DENY },
                };
                rules.push(Rule {
                    binding,
                    entry: Entry { actions: vec![name.clone()], ..entry.clone() },
                    operations: operations.clone(),
                    origin: origin.clone(),
                    is_listed: true,
                    rank,
                });
            }
        }
    }
    rules
}

fn rank(entry: &Entry, origin: &Origin, kind: Option<Kind>, pattern: Pattern<'_>) -> Rank {
    let allows = entry.decision == Decision::Allow;
    let tier = match origin {
        Origin::Own(PolicyType::Default) => Tier::Default,
        _ if !entry.is_of_kafka() => Tier::Custom,
        _ if allows => Tier::KafkaPermission,
        _ => Tier::KafkaDenial,
    };
    let name_bytes = match pattern {
        Pattern::Exact(_) => Reverse(usize::MAX),
        Pattern::Prefix(length, _) => length,
        Pattern::Any => Reverse(0),
    };
    Rank { tier, has_all_kinds: kind.is_none(), name_bytes, allows }
}

/// The operations for which an action on this kind of resource stands.
fn of(action: Action, kind: Kind) -> Vec<Operation> {
    use Kind::{Cluster, Group, Topic, TransactionalId};
    use Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};

    match (action, kind) {
        (Action::Kafka(operation), _) => vec![operation],
        // Kafka's `All` on the cluster would also create topics.
        (Action::All, Cluster) => vec![Alter, AlterConfigs, Describe, DescribeConfigs],
        (Action::All, _) => vec![Operation::All],
        (Action::Sub, Topic | Group) => vec![Operation::Read],
        (Action::Pub, Topic | TransactionalId) => vec![Operation::Write],
        (Action::Create, Topic) => vec![Operation::Create],
        (Action::Delete, Topic | Group) => vec![Operation::Delete],
        (Action::Update, Topic | Cluster) => vec![Alter, AlterConfigs],
        (Action::Update, Group) => vec![AlterConfigs],
        (Action::Get | Action::View, TransactionalId) => vec![Describe],
        (Action::Get | Action::View, _) => vec![Describe, DescribeConfigs],
        _ => Vec::new(),
    }
}

/// The names of an entry as Kafka's clients know them. `None` if they cannot reach these names.
fn resource(kind: i8, pattern: Pattern<'_>, cluster: &str) -> Option<Resource> {
    let literal = |name: &str| Resource { kind, name: name.to_owned(), pattern: LITERAL };
    let (written, pattern) = match pattern {
        _ if kind == CLUSTER => return pattern.matches(cluster).then(|| literal(CLUSTER_NAME)),
        Pattern::Any => return Some(literal(WILDCARD)),
        Pattern::Exact(name) => (name, LITERAL),
        Pattern::Prefix(_, prefix) => (prefix, PREFIXED),
    };

    let name = if kind == TRANSACTIONAL_ID { written.to_owned() } else { kafka_name(written) };
    let is_reachable = match kind {
        TOPIC if name.starts_with('.') => name.starts_with(KAFKA_DEAD_LETTER_PREFIX),
        TOPIC => is_kafka_topic(&name),
        GROUP => !name.starts_with('.') && !written.contains('|'),
        _ => true,
    };
    // A response has two bytes for the length of a name.
    (is_reachable && name.len() <= i16::MAX as usize).then_some(Resource { kind, name, pattern })
}

/// Whether one ACL applies to each request to which the other applies.
fn covers(one: &Binding, other: &Binding) -> bool {
    one.resource.covers(&other.resource)
        && covers_operation(one, other)
        && covers_host(&one.host, &other.host)
}

/// Whether two ACLs apply to the same request.
fn overlaps(one: &Binding, other: &Binding) -> bool {
    (one.resource.covers(&other.resource) || other.resource.covers(&one.resource))
        && (covers_operation(one, other) || covers_operation(other, one))
        && (covers_host(&one.host, &other.host) || covers_host(&other.host, &one.host))
}

fn covers_operation(one: &Binding, other: &Binding) -> bool {
    one.operation == Operation::All as i8 || one.operation == other.operation
}

fn covers_host(one: &str, other: &str) -> bool {
    let networks = || network::parse(one).zip(network::parse(other));
    one == WILDCARD || networks().is_some_and(|(one, other)| one.contains(&other))
}
