//! The names that a user sees in lists, counts and histories. Brokers, nameservers and proxies share this rule.
//!
//! A super user sees everything, and so does a user with `Get`, `List` or `Update` on the cluster, as in RocketMQ. Any
//! other user sees the names on which it has a permission. Unless these are all topics and all groups, the user is a
//! *member of a team*, and also sees no other users, roles and clients.

use std::net::IpAddr;
use std::sync::Arc;

use protocol::body::history::GrpcClient;
use protocol::body::{ConnectedClient, OpenTransaction};
use protocol::{light, name};

use crate::access::Access;
use crate::copies::resource_of;
use crate::need::{Action, Kind, Named, Operation};
use crate::permissions::{CompiledEntry, Permissions};
use crate::policy::Decision;
use crate::principal::Principal;
use crate::quota::{self, Of};
use crate::role::Role;
use crate::spelling::stored_name;

const ANY_USE: &[Action] = &[Action::List, Action::Get, Action::Pub, Action::Sub];
/// The permissions on the cluster that show everything. `Sub` keeps `View` from counting as `Get` or `List`.
const OF_CLUSTER: [&[Action]; 3] = [
    &[Action::Sub, Action::Get, Action::Kafka(Operation::Describe)],
    &[Action::Sub, Action::List],
    &[Action::Update],
];
/// The broker settings whose values have the names of users, topics or groups.
const NAMING_SETTINGS: [&str; 1] = ["quotas"];

/// The names that are visible to one user. The default value hides none.
#[derive(Debug, Clone, Default)]
pub struct Sight(Option<Arc<Limits>>);

#[derive(Debug)]
struct Limits {
    user: String,
    roles: Vec<String>,
    permissions: Permissions,
    source: IpAddr,
    is_team: bool,
}

impl Sight {
    pub fn of(access: &Access, principal: &Principal, cluster: &str, source: IpAddr) -> Self {
        if principal.is_super() {
            return Self(None);
        }
        let permissions = access.permissions(principal);
        Self::with(principal.name(), access.role_names(principal), permissions, cluster, source)
    }

    fn with(
        user: &str,
        roles: Vec<String>,
        permissions: Permissions,
        cluster: &str,
        source: IpAddr,
    ) -> Self {
        let allows = |kind, name: &str, any: &[Action]| {
            permissions.decide(Named { kind, name }, any, source) == Some(Decision::Allow)
        };
        if OF_CLUSTER.iter().any(|any| allows(Kind::Cluster, cluster, any)) {
            return Self(None);
        }

        // Only an entry for all names matches the empty name.
        let views_all = |kind| allows(kind, "", &[Action::List, Action::Get]);
        let is_team = !views_all(Kind::Topic) || !views_all(Kind::Group);
        let hides = |compiled: &CompiledEntry| {
            let reads = |action: &Action| {
                action.is_of_kafka() || action.covers(&[Action::List, Action::Get])
            };
            compiled.entry.decision == Decision::Deny && compiled.actions().iter().any(reads)
        };
        if !is_team && !permissions.entries().any(hides) {
            return Self(None);
        }
        Self(Some(Arc::new(Limits { user: user.to_owned(), roles, permissions, source, is_team })))
    }

    /// Whether no name is hidden.
    pub fn is_complete(&self) -> bool {
        self.0.is_none()
    }

    /// Whether the user is a member of a team, who must not get a reply that cannot be limited to its names.
    pub fn is_team(&self) -> bool {
        self.team().is_some()
    }

    fn team(&self) -> Option<&Limits> {
        self.0.as_deref().filter(|limits| limits.is_team)
    }

    fn allows(&self, named: Named<'_>, any: &[Action]) -> bool {
        self.0.as_ref().is_none_or(|limits| {
            limits.permissions.decide(named, any, limits.source) == Some(Decision::Allow)
        })
    }

    /// Whether the user sees a bus, a rule, a flow or another resource.
    pub fn sees(&self, kind: Kind, name: &str) -> bool {
        self.allows(Named { kind, name }, ANY_USE)
    }

    /// Retries and dead letters are seen with their group, and a lite topic with its parent.
    pub fn topic(&self, topic: &str) -> bool {
        self.allows(owner_of(topic), ANY_USE)
            || topic.strip_prefix(name::DEAD_LETTER_PREFIX).is_some_and(|it| self.group(it))
    }

    /// Whether the user sees the ids and the keys of a topic's waiting messages.
    pub fn keys_of(&self, topic: &str) -> bool {
        self.allows(owner_of(topic), &[Action::Get])
    }

    /// The group of a rule or a flow is seen with that rule or flow.
    pub fn group(&self, group: &str) -> bool {
        if self.sees(Kind::Group, group) {
            return true;
        }

        // These groups have `|` in place of each dot.
        if let Some(flow) = group.strip_prefix("FLOW_GROUP_") {
            return self.sees(Kind::Flow, &flow.replace('|', "."));
        }
        group.strip_prefix("EVENTBRIDGE%").is_some_and(|path| {
            let path = path.replace('|', ".");
            let mut parts = path.split('%');
            match (parts.next().unwrap_or_default(), parts.next().unwrap_or_default()) {
                ("", _) => false,
                (bus, "") => self.sees(Kind::Bus, bus),
                (bus, rule) => self.sees(Kind::Rule, &format!("{bus}/{rule}")),
            }
        })
    }

    /// The keys of a Kafka transaction are its groups.
    pub fn transaction(&self, open: &OpenTransaction) -> bool {
        let mut groups = open.keys.split_whitespace().filter(|_| open.kafka_state.is_some());
        self.keys_of(&open.topic) && groups.all(|group| self.group(group))
    }

    pub fn user(&self, name: &str) -> bool {
        self.team().is_none_or(|limits| limits.user == name)
    }

    pub fn has_role(&self, name: &str) -> bool {
        self.team().is_none_or(|limits| limits.roles.iter().any(|own| own == name))
    }

    /// The visible part of a role. Several teams can share a role, so a member sees no other members.
    pub fn role(&self, role: &Role) -> Option<Role> {
        match self.team() {
            Some(limits) => self.has_role(&role.name).then(|| role.of_user(&limits.user)),
            None => Some(role.clone()),
        }
    }

    /// A team sees the quotas of its user and of its names. `names` are those of a team's quota.
    pub fn quota(&self, name: &str, names: &[String]) -> bool {
        let Some(limits) = self.team() else { return true };
        let topic = |name: &str| self.topic(&stored_name(Kind::Topic, name));
        match quota::subject(name) {
            Some((Of::User, name)) => quota::is_user(name, &limits.user),
            Some((Of::Topic | Of::Group, "*")) => true,
            Some((Of::Topic, name)) => topic(name),
            Some((Of::Group, name)) => self.group(&stored_name(Kind::Group, name)),
            Some((Of::Team, _)) => !names.is_empty() && names.iter().all(|name| topic(name)),
            None => false,
        }
    }

    /// Whether the user sees a setting of a broker.
    pub fn setting(&self, key: &str) -> bool {
        !self.is_team() || !NAMING_SETTINGS.contains(&key)
    }

    /// A team sees the clients of its user and of its groups, and those without a group that use only its topics.
    pub fn client<'n>(
        &self,
        user: Option<&str>,
        groups: impl IntoIterator<Item = &'n String>,
        topics: impl IntoIterator<Item = &'n String>,
    ) -> bool {
        if !self.is_team() || user.is_some_and(|user| self.user(user)) {
            return true;
        }

        // The clients of all teams use these groups.
        let is_shared =
            |group: &str| name::is_system_group(group) || group == name::CLIENT_INNER_PRODUCER;
        let groups =
            Vec::from_iter(groups.into_iter().filter(|it| !it.is_empty() && !is_shared(it)));
        let topics = Vec::from_iter(topics);
        if groups.is_empty() {
            return !topics.is_empty() && topics.iter().all(|topic| self.topic(topic));
        }
        groups.iter().any(|group| self.group(group))
    }

    /// Producer groups need no permission, so a user sees those of its own clients.
    pub fn producer_group(&self, group: &str, user: Option<&str>) -> bool {
        !self.is_team() || user.is_some_and(|user| self.user(user)) || self.group(group)
    }

    /// The visible part of a remoting client.
    pub fn remoting_client(&self, mut client: ConnectedClient) -> Option<ConnectedClient> {
        let user = client.user.as_deref();
        if !self.client(user, client.consumer_groups.iter().chain(&client.producer_groups), []) {
            return None;
        }

        client.consumer_groups.retain(|group| self.group(group));
        client.producer_groups.retain(|group| self.producer_group(group, user));
        Some(client)
    }

    /// The visible part of a proxy's gRPC or Kafka client.
    pub fn proxy_client(&self, mut client: GrpcClient) -> Option<GrpcClient> {
        let topics = client.topics.iter().chain(client.subscriptions.keys());
        if !self.client(client.user.as_deref(), &client.group, topics) {
            return None;
        }

        client.group = client.group.filter(|group| self.group(group));
        client.topics.retain(|topic| self.topic(topic));
        client.subscriptions.retain(|topic, _| self.topic(topic));
        Some(client)
    }
}

fn owner_of(topic: &str) -> Named<'_> {
    resource_of(light::lite_topic(topic).map_or(topic, |(parent, _)| parent))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::{Entry, Policy, PolicyType};

    /// The sight of `ann`, who has an operator's role for these names, and these further entries.
    fn sight(names: &str, entries: &[(&str, &str, Decision)]) -> Sight {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        let entry = |&(resource, actions, decision): &(&str, &str, Decision)| Entry {
            resource: resource.to_owned(),
            actions: words(actions),
            source_ips: Vec::new(),
            decision,
        };
        let base = Some("operator".to_owned());
        let role = Role { name: "ads".to_owned(), base, names: words(names), ..Role::default() };
        let entries = entries.iter().map(entry).collect();
        let policies = [role.policy(), Policy { policy_type: PolicyType::Custom, entries }];
        let permissions = Permissions::new(&policies);
        Sight::with("ann", vec![role.name], permissions, "DefaultCluster", [10, 0, 0, 1].into())
    }

    #[test]
    fn a_team_sees_its_names_and_the_names_that_derive_from_them() {
        let team = sight("ads-*", &[]);
        for (owner, expected) in [("ads-a", true), ("shop-a", false)] {
            let lite = light::lite_queue(owner, "x");
            for topic in
                [owner.to_owned(), name::retry_topic(owner), name::dead_letter_topic(owner), lite]
            {
                assert_eq!(team.topic(&topic), expected, "{topic}");
            }
            for form in ["{}", "FLOW_GROUP_{}", "EVENTBRIDGE%{}", "EVENTBRIDGE%{}%rule"] {
                assert_eq!(team.group(&form.replace("{}", owner)), expected, "{form} {owner}");
            }
        }
        assert!(!team.group("EVENTBRIDGE%%RETRY") && !team.topic("EVENTBRIDGE_RULES"));
        assert!(team.user("ann") && team.has_role("ads"));
        assert!(!team.user("bob") && !team.has_role("admin") && !team.setting("quotas"));
    }

    #[test]
    fn a_permission_on_the_cluster_shows_everything_unless_it_is_view() {
        for (action, expected) in [
            ("Get", true),
            ("List", true),
            ("Update", true),
            ("All", true),
            ("KafkaDescribe", true),
            ("View", false),
        ] {
            let sight = sight("ads-*", &[("Cluster:*", action, Decision::Allow)]);
            assert_eq!(
                (sight.topic("shop-a"), sight.user("bob")),
                (expected, expected),
                "{action}"
            );
        }
    }

    #[test]
    fn a_role_for_all_names_hides_only_the_denied_names() {
        assert!(sight("", &[]).is_complete());
        let sight = sight("", &[("Topic:salaries", "All", Decision::Deny)]);
        assert!(!sight.is_team() && sight.user("bob") && sight.topic("shop-a"));
        assert!(!sight.topic("salaries") && !sight.keys_of("salaries"));
    }

    #[test]
    fn a_team_sees_the_clients_of_its_names() {
        let team = sight("ads-*", &[]);
        let words = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        for (user, groups, topics, expected) in [
            ("ann", "", "", true),
            ("bob", "", "", false),
            ("bob", "ads-g", "", true),
            ("bob", "", "ads-a", true),
            ("bob", "", "ads-a shop-a", false),
            ("bob", "shop-g", "ads-a", false),
            ("bob", "TOOLS_CONSUMER", "shop-a", false),
        ] {
            let is_seen = team.client(Some(user), &words(groups), &words(topics));
            assert_eq!(is_seen, expected, "{user} {groups} {topics}");
        }
    }
}
