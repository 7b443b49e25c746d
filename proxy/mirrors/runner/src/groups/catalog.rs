//! Finds the mirrored groups at the source, and creates them at the target with their settings.

use std::collections::{BTreeMap, BTreeSet};

use backend::Failed;
use futures_util::future::join_all;
use mirror::pattern;
use mirror::report::ProblemKind;
use protocol::attributes::KAFKA_NAME;
use protocol::body::{SubscriptionGroupConfig, SubscriptionGroupWrapper};
use protocol::fields::Sink as _;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use protocol::naming::Name;
use protocol::request::RequestCode;
use remoting::clock;
use remoting::pool::successful;

use crate::context::{Context, Topics};
use crate::site::{self, Site, TIMEOUT, unless_denied};

const PERIOD_MS: i64 = 10_000;
/// The attribute that names the parent topic of a group's lite topics.
const LITE_PARENT: &str = "lite.bind.topic";

const UNMATCHED_PROBLEM: &str = "groups/unmatched";
const UNLISTED: &str = "the source does not list its consumer groups to this user or through this proxy; name each \
                        group in the field `groups`";
const TARGET_UNLISTED: &str = "the target does not list its consumer groups to this user or through this proxy, so the \
                               settings of groups are not copied; permit `List` and `Get` for the cluster, or set them yourself";

/// Settings by the group's name without a namespace. Names within the settings have no namespace either.
type Configs = BTreeMap<String, SubscriptionGroupConfig>;

#[derive(Debug, Default)]
pub(super) struct Catalog {
    source: Configs,
    /// The settings that the source had when the target was last updated.
    written: Configs,
    /// The Kafka names by group. They are no settings, because a source may know them only while a group is in use.
    kafka_names: BTreeMap<String, String>,
    read_ms: i64,
    must_write: bool,
}

impl Catalog {
    /// Lists the groups at the source, if that is due or `at_once` is set.
    pub(super) async fn read(
        &mut self,
        context: &Context,
        topics: &Topics,
        at_once: bool,
    ) -> worker::Result<()> {
        if clock::now_ms() < self.read_ms && !at_once {
            return Ok(());
        }
        self.read_ms = clock::now_ms() + PERIOD_MS;
        let links = topics.values().flat_map(|topic| &topic.links);
        let brokers: BTreeSet<String> =
            links.map(|it| context.source.current_broker(&it.source)).collect();
        let lists: Vec<_> = brokers.iter().map(|it| list(context, &context.source, it)).collect();
        let mut all = Configs::new();
        let mut is_denied = false;
        let mut failure = None;
        for configs in join_all(lists).await.into_iter().rev() {
            match configs {
                Ok(Some(mut configs)) => {
                    self.kafka_names.extend(take_kafka_names(&mut configs));
                    all.extend(configs);
                }
                Ok(None) => is_denied = true,
                Err(failed) => failure = Some(failed),
            }
        }
        if is_denied && !context.definition().groups.iter().all(|it| pattern::is_literal(it)) {
            context.problems.set("groups/list", ProblemKind::Warning, None, UNLISTED);
        } else if failure.is_none() {
            context.problems.clear("groups/list");
        }
        if failure.is_none() {
            warn_of_unmatched(context, (!is_denied && !brokers.is_empty()).then_some(&all));
        }
        self.must_write = true;
        if failure.is_some() {
            // Brokers can have different settings for a group, and an outage must not look like a change.
            all.append(&mut self.source);
        }
        self.kafka_names.retain(|group, _| all.contains_key(group));
        self.source = all;
        failure.map_or(Ok(()), |failed| Err(context.source.describe(&failed)))
    }

    /// Adds groups whose settings are unknown.
    pub(super) fn assume(&mut self, groups: impl Iterator<Item = String>) {
        self.source.extend(groups.map(|group| (group, SubscriptionGroupConfig::default())));
    }

    /// The listed groups, and those that the definition names.
    pub(super) fn names(&self, context: &Context) -> Vec<String> {
        let definition = context.definition();
        let entries = pattern::Kind::Group.all_stored(&definition.groups);
        let named = entries.iter().filter(|it| pattern::is_literal(it) && definition.has_group(it));
        self.source
            .keys()
            .chain(named.filter(|it| !self.source.contains_key(*it)))
            .cloned()
            .collect()
    }

    pub(super) fn config(&self, group: &str) -> Option<&SubscriptionGroupConfig> {
        self.source.get(group)
    }

    /// Whether each instance of a group has its own position, which cannot be translated.
    pub(super) fn broadcasts(&self, group: &str) -> bool {
        self.config(group).is_some_and(|config| protocol::broadcast::is_on(&config.attributes))
    }

    /// Creates the groups that the target lacks, and repeats changes that were made at the source.
    pub(super) async fn write(&mut self, context: &Context, topics: &Topics) -> worker::Result<()> {
        if !self.must_write || self.source.is_empty() {
            return Ok(());
        }
        let links = topics.values().flat_map(|topic| &topic.links);
        let brokers: BTreeSet<&str> = links.map(|link| link.target.broker.as_str()).collect();
        let writes: Vec<_> = brokers.iter().map(|it| self.write_to(context, it)).collect();
        let mut refusal = None;
        for outcome in join_all(writes).await {
            refusal = refusal.or(outcome.map_err(|failed| context.target.describe(&failed))?);
        }
        self.must_write = false;
        match refusal {
            Some(message) => {
                context.problems.set("groups/settings", ProblemKind::Warning, None, message)
            }
            None => {
                context.problems.clear("groups/settings");
                self.written = self.source.clone();
            }
        }
        Ok(())
    }

    /// Returns a description of the last refusal.
    async fn write_to(&self, context: &Context, broker: &str) -> Result<Option<String>, Failed> {
        let Some(mut present) = list(context, &context.target, broker).await? else {
            // Without the list, a write could replace settings that were chosen at the target.
            return Ok(Some(TARGET_UNLISTED.to_owned()));
        };
        let named = take_kafka_names(&mut present);

        let mut refusal = None;
        for (group, config) in &self.source {
            let wanted = update(config, self.written.get(group), present.get(group));
            if let Some(name) = self.kafka_names.get(group).filter(|_| !named.contains_key(group))
                && let Some(settings) = wanted.clone().or_else(|| present.get(group).map(unchanged))
                && store_named(&context.target, broker, group, settings, name).await?
            {
                continue;
            }

            let Some(wanted) = wanted else { continue };
            match store(&context.target, broker, group, wanted).await {
                Err(failed @ Failed::Refused { .. }) => {
                    refusal =
                        Some(format!("cannot copy the settings of the group `{group}`: {failed}"));
                }
                outcome => outcome?,
            }
        }
        Ok(refusal)
    }

    /// Creates a group on a broker that has refused its offset.
    pub(super) async fn create(
        &self,
        site: &Site,
        broker: &str,
        group: &str,
    ) -> Result<(), Failed> {
        let config = self.source.get(group).cloned().unwrap_or_default();
        let plain = unchanged(&config);
        match store(site, broker, group, signed(config, None)).await {
            // RocketMQ refuses attributes that it does not know.
            Err(Failed::Refused { .. }) => store(site, broker, group, plain).await,
            outcome => outcome,
        }
    }
}

/// Returns the groups that the definition names, and the mirrored groups that these brokers of the source list.
pub(super) async fn of_source(
    context: &Context,
    brokers: &BTreeSet<&str>,
) -> Result<Catalog, Failed> {
    let mut catalog = Catalog::default();
    for broker in brokers {
        catalog.source.extend(list(context, &context.source, broker).await?.unwrap_or_default());
    }
    Ok(catalog)
}

/// Returns a description if the definition has a pattern of groups, and a source broker does not list its groups.
pub(crate) async fn unlisted(context: &Context) -> worker::Result<Option<String>> {
    if context.definition().groups.iter().all(|it| pattern::is_literal(it)) {
        return Ok(None);
    }
    let topics = context.topics();
    let links = topics.values().flat_map(|topic| &topic.links);
    let brokers: BTreeSet<_> = links.map(|it| context.source.current_broker(&it.source)).collect();
    let lists: Vec<_> = brokers.iter().map(|it| list(context, &context.source, it)).collect();
    for configs in join_all(lists).await {
        if configs.map_err(|failed| context.source.describe(&failed))?.is_none() {
            return Ok(Some(UNLISTED.to_owned()));
        }
    }
    Ok(None)
}

/// Returns the warning about entries of `groups` that matched no group when this proxy last listed them.
pub(crate) fn unmatched(context: &Context) -> Option<String> {
    context.problems.all().remove(UNMATCHED_PROBLEM).map(|problem| problem.message)
}

/// `listed` is `None` if the groups of the source are unknown. The default `*` need not match.
fn warn_of_unmatched(context: &Context, listed: Option<&Configs>) {
    let definition = context.definition();
    let warning = listed.and_then(|listed| {
        let names = listed.keys().map(String::as_str).collect();
        let entries = definition.groups.iter().filter(|it| *it != "*");
        pattern::unmatched(pattern::Kind::Group, entries, &definition.exclude_groups, &names)
    });
    match warning {
        Some(warning) => {
            context.problems.set(UNMATCHED_PROBLEM, ProblemKind::Warning, None, warning)
        }
        None => context.problems.clear(UNMATCHED_PROBLEM),
    }
}

/// Returns the settings to store at the target, if any. Settings that were chosen at the target stay until those at the
/// source change.
fn update(
    source: &SubscriptionGroupConfig,
    previous: Option<&SubscriptionGroupConfig>,
    target: Option<&SubscriptionGroupConfig>,
) -> Option<SubscriptionGroupConfig> {
    let Some(target) = target else { return Some(signed(source.clone(), None)) };
    // Operators disable consumption at one site to switch to the other.
    let as_target = |config: &SubscriptionGroupConfig| SubscriptionGroupConfig {
        consume_enable: target.consume_enable,
        ..config.clone()
    };
    let wanted = as_target(source);
    let is_due = match previous {
        Some(previous) => as_target(previous) != wanted,
        None => as_target(&SubscriptionGroupConfig::default()) == *target,
    };
    (is_due && wanted != *target).then(|| signed(wanted, Some(target)))
}

/// Turns the attributes into the additions and removals that a request contains.
fn signed(
    config: SubscriptionGroupConfig,
    present: Option<&SubscriptionGroupConfig>,
) -> SubscriptionGroupConfig {
    let present = present.into_iter().flat_map(|it| it.attributes.keys());
    let removed = present.filter(|name| !config.attributes.contains_key(*name));
    let removed = removed.map(|name| (format!("-{name}"), String::new()));
    let added = config.attributes.iter().map(|(name, value)| (format!("+{name}"), value.clone()));
    SubscriptionGroupConfig { attributes: added.chain(removed).collect(), ..config }
}

/// The request that leaves the settings of a group as they are.
fn unchanged(config: &SubscriptionGroupConfig) -> SubscriptionGroupConfig {
    SubscriptionGroupConfig { attributes: BTreeMap::new(), ..config.clone() }
}

fn take_kafka_names(configs: &mut Configs) -> BTreeMap<String, String> {
    let names = configs.iter_mut().filter_map(|(group, config)| {
        config.attributes.remove(KAFKA_NAME).map(|name| (group.clone(), name))
    });
    names.collect()
}

/// Stores settings together with a Kafka name. Returns `false` if the group cannot have that name at this site.
async fn store_named(
    site: &Site,
    broker: &str,
    group: &str,
    mut config: SubscriptionGroupConfig,
    name: &str,
) -> Result<bool, Failed> {
    let stored = site.full_name(group);
    if !Name::group(name).is_ok_and(|name| name.is_translated() && name.stored() == stored) {
        return Ok(false);
    }

    config.attributes.insert(format!("+{KAFKA_NAME}"), name.to_owned());
    match store(site, broker, group, config).await {
        // RocketMQ does not know the attribute.
        Err(Failed::Refused { .. }) => Ok(false),
        outcome => outcome.map(|()| true),
    }
}

/// Returns the mirrored groups of a broker, or `None` if it does not list them.
async fn list(context: &Context, site: &Site, broker: &str) -> Result<Option<Configs>, Failed> {
    let mut command =
        Command::request(RequestCode::GetAllSubscriptionGroupConfig.to_wire(), &Empty {});
    // With this field, the coordinator adds the names of its groups as attributes.
    command.fields.put(KAFKA_NAME, b"true");
    let reply = site.call(broker, command, TIMEOUT).await.and_then(successful);
    let Some(reply) = unless_denied(reply)? else { return Ok(None) };
    let mut configs = Configs::new();
    for (full, mut config) in
        site::read::<SubscriptionGroupWrapper>(&reply)?.subscription_group_table
    {
        let group = site.short_name(&full).filter(|it| context.definition().has_group(it));
        let Some(group) = group.filter(|_| full != site.reader_group()) else { continue };
        if let Some(parent) = config.attributes.get_mut(LITE_PARENT) {
            *parent = site.short_name(parent).unwrap_or_default();
        }
        (config.group_name, config.subscription_data_set) = (String::new(), None);
        configs.insert(group, config);
    }
    Ok(Some(configs))
}

async fn store(
    site: &Site,
    broker: &str,
    group: &str,
    mut config: SubscriptionGroupConfig,
) -> Result<(), Failed> {
    config.group_name = site.full_name(group);
    if let Some(parent) = config.attributes.get_mut(&format!("+{LITE_PARENT}")) {
        *parent = site.full_name(parent);
    }
    let command = Command::request(RequestCode::UpdateSubscriptionGroup.to_wire(), &Empty {});
    let command = command.with_body(json::write(&config, Dialect::Standard));
    successful(site.call(broker, command, TIMEOUT).await?).map(drop)
}
