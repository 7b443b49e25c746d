//! Tests a definition against the two clusters, and chooses the home broker of a new mirror. Nothing is copied.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backend::route::Route;
use futures_util::future::{join_all, try_join_all};
use mirror::definition::{Definition, Side};
use mirror::pattern;
use mirror::report::Check;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::name::{SCHEDULE_TOPIC, TIMER_TOPIC};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use remoting::pool::successful;
use remoting::process::Shutdown;
use worker::{Error, Queue, topics};

use crate::record::{HomeCluster, Identity};
use crate::site::{Site, TIMEOUT, unless_denied};
use crate::{discovery, gauge, read_only, registration, users};

/// Limit (Mirror reports): Time of each test of `mirror check`.
const TEST_TIME: Duration = Duration::from_secs(5);
/// How long the creation of a mirror waits for another cluster. The mirror repeats the comparison before it copies.
const COMPARISON_TIME: Duration = Duration::from_secs(2);
/// Limit (Mirror reports): Topics from which `mirror check` reads. It takes the first ones.
const TOPICS_MAX: usize = 16;
/// Limit (Mirror reports): Retry and dead-letter topics from which `mirror check` reads. It takes
/// the first ones.
///
/// The permissions of these topics differ for each group.
const GROUP_TOPICS_MAX: usize = 512;
const GROUP_TOPICS_AT_ONCE: usize = 64;

pub(crate) const SAME_CLUSTER: &str =
    "the source and the target are the same cluster; correct the address of one side";

struct Sites {
    local: Site,
    source: Site,
    target: Site,
}

pub(crate) async fn identity(
    connectors: &Arc<connector::Context>,
    definition: &Definition,
    shutdown: &Shutdown,
) -> Result<Identity, Error> {
    let sites = Sites::new(connectors, definition, shutdown);
    let created_ms = clock::now_ms();
    let comparison =
        tokio::time::timeout(COMPARISON_TIME, sites.source.is_same_cluster(&sites.target));
    let (home, comparison) = tokio::join!(Box::pin(sites.homes()), Box::pin(comparison));
    if comparison == Ok(Ok(true)) {
        return Err(Error::Invalid(SAME_CLUSTER.to_owned()));
    }
    let id = rand::random::<u64>();
    let (home_cluster, mut homes) = home?;
    let home = homes.swap_remove(id as usize % homes.len());
    Ok(Identity { id: format!("{id:016x}"), created_ms, home, home_cluster, moving: None })
}

/// `created` are the users that the mirror has created at the target.
pub(crate) async fn check(
    connectors: &Arc<connector::Context>,
    definition: &Definition,
    created: &BTreeSet<String>,
    shutdown: &Shutdown,
) -> Vec<Check> {
    let sites = Sites::new(connectors, definition, shutdown);
    let Sites { source, target, .. } = &sites;
    let (names, writing) = tokio::join!(
        limited(source, discovery::matching(source, definition)),
        limited(target, test_target(target))
    );
    let reached = names.as_ref().map(|_| format!("the site `{}` answers", source.name()));
    let mut checks =
        vec![result("source", reached.map_err(Clone::clone)), result("target", writing)];
    let is_reached = checks.iter().all(|check| check.ok);
    checks.extend(definition.unverified_sides().map(|(field, side)| {
        let warning = format!(
            "warning: TLS does not verify the site `{}`, so any server is accepted; replace `{field}.insecure` with `{field}.trust`",
            side.site
        );
        result("tls", Ok(warning))
    }));
    let Ok(names) = names else { return checks };
    if is_reached {
        checks.push(result("clusters", Box::pin(sites.test_pair()).await));
        checks.extend(Box::pin(sites.test_options(definition, created)).await);
    }
    let (names, of_groups): (Vec<&String>, Vec<_>) =
        names.iter().partition(|name| definition.has_topic(name));
    let reading = limited(source, test_topics(source, &names)).await;
    let summary = reading.as_ref().map(|_| summary(definition, &names));
    checks.push(result("topics", summary.map_err(Clone::clone)));
    if let Ok(broker) = reading {
        let registering = limited(source, registration::test(source, &broker)).await;
        checks.push(result("registration", registering));
        if !definition.groups.is_empty() {
            checks.push(result(
                "groups",
                limited(source, test_groups(source, &broker, &of_groups)).await,
            ));
        }
        if definition.delayed {
            checks.push(result("delayed", limited(source, test_delayed(source, broker)).await));
        }
    }
    checks
}

impl Sites {
    fn new(
        connectors: &Arc<connector::Context>,
        definition: &Definition,
        shutdown: &Shutdown,
    ) -> Self {
        let site = |side: &Side| Site::new(connectors, side, shutdown.clone());
        Self {
            local: site(&definition.home_side()),
            source: site(&definition.from),
            target: site(&definition.to),
        }
    }

    /// Returns the broker groups that can store the state of the mirror. The list is not empty.
    async fn homes(&self) -> Result<(HomeCluster, Vec<String>), Error> {
        for (cluster, site) in [
            (HomeCluster::Local, &self.local),
            (HomeCluster::Target, &self.target),
            (HomeCluster::Source, &self.source),
        ] {
            let finding = async {
                let capable = site.capable_brokers().await?;
                let drained = topics::drained(&*site.backend()?, &capable).await;
                Ok(capable.iter().filter(|it| !drained.contains(it)).cloned().collect::<Vec<_>>())
            };
            let homes = limited(site, finding).await?;
            if !homes.is_empty() {
                return Ok((cluster, homes));
            }
        }
        Err(Error::Invalid(
            "a mirror stores its state on a FerroMQ broker, and neither this cluster nor the two sides \
             have one"
                .to_owned(),
        ))
    }

    async fn test_options(
        &self,
        definition: &Definition,
        created: &BTreeSet<String>,
    ) -> Vec<Check> {
        let Self { source, target, .. } = self;
        let mut checks = Vec::new();
        if definition.read_only {
            let supported = limited(target, read_only::check_target(target)).await;
            let summary = "the target can keep the topics read-only".to_owned();
            checks.push(result("readOnly", supported.map(|()| summary)));
        }
        if !definition.users.is_empty() {
            checks.push(result(
                "users",
                limited(source, users::test(source, target, definition, created)).await,
            ));
        }
        checks
    }

    async fn test_pair(&self) -> worker::Result<String> {
        if limited(&self.source, Box::pin(self.source.is_same_cluster(&self.target))).await? {
            return Err(Error::Invalid(SAME_CLUSTER.to_owned()));
        }
        self.homes().await?;
        Ok("the clusters differ, and a FerroMQ broker can store the state of the mirror".to_owned())
    }
}

async fn test_target(target: &Site) -> worker::Result<String> {
    let brokers = target.brokers().await.map_err(|failed| target.describe(&failed))?;
    if brokers.is_empty() {
        Box::pin(target.verify()).await?;
    }
    let kinds = try_join_all(brokers.iter().map(|broker| target.kind(broker)).collect::<Vec<_>>());
    let kinds = kinds.await.map_err(|failed| target.describe(&failed))?;
    let promise = match kinds.iter().filter(|kind| kind.stores_copies).count() {
        _ if kinds.is_empty() => "it lists no brokers, so the topics must exist there already",
        count if count == kinds.len() => "each message is copied exactly once",
        _ => "it has brokers that are not FerroMQ, to which each message is copied at least once",
    };
    Ok(format!("the site `{}` answers; {promise}", target.name()))
}

/// Pulls a message from each of the first topics. Returns the name of one of their brokers.
async fn test_topics(source: &Site, names: &[&String]) -> worker::Result<String> {
    let read = async |name: &str| {
        let topic = source.full_name(name);
        let describe = |failed| format!("cannot read the topic `{name}`: {failed}");
        let route = source.route_data(&topic).await.map_err(describe)?;
        let queue = route.and_then(|data| topics::queues(&topic, &Route::new(&data)).pop());
        let queue = queue
            .ok_or_else(|| format!("the source has no readable queue of the topic `{name}`"))?;
        gauge::pull(source, &queue, 0, 1).await.map(|_| queue.broker).map_err(describe)
    };
    let reads: Vec<_> = names.iter().take(TOPICS_MAX).map(|name| read(name)).collect();
    let mut brokers = join_all(reads).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    brokers.pop().ok_or_else(|| {
        "no topic of the source matches `topics`; check the patterns and the namespace".into()
    })
}

/// An entry that matches nothing is not a failure, because its topic may be created later.
fn summary(definition: &Definition, names: &[&String]) -> String {
    let summary = match names.len() {
        1 => "1 topic matches, and the mirror may read it".to_owned(),
        count @ ..=TOPICS_MAX => format!("{count} topics match, and the mirror may read them"),
        count => format!(
            "{count} topics match, and the mirror may read the first {TOPICS_MAX}; the others were \
             not tried"
        ),
    };
    let names = names.iter().map(|name| name.as_str()).collect();
    match pattern::unmatched(
        pattern::Kind::Topic,
        definition.topics.iter(),
        &definition.exclude_topics,
        &names,
    ) {
        Some(warning) => format!("{summary}, but {warning}"),
        None => summary,
    }
}

/// Returns the reason if a retry or dead-letter topic cannot be read.
async fn refusal(source: &Site, name: &str) -> Option<String> {
    let topic = source.full_name(name);
    let reading = async {
        let route = source.route_data(&topic).await?;
        match route.and_then(|data| topics::queues(&topic, &Route::new(&data)).pop()) {
            Some(queue) => gauge::pull(source, &queue, 0, 1).await.map(drop),
            None => Ok(()),
        }
    };
    let failed = reading.await.err().filter(|failed| !failed.has_code(ReplyCode::TopicNotExist))?;
    if !failed.has_code(ReplyCode::NoPermission) {
        return Some(format!("the permission to read `{topic}` was not checked: {failed}"));
    }
    Some(format!(
        "cannot read `{topic}` ({failed}); allow Sub and Get for the group and its dead-letter topic, or add the \
         group to `excludeGroups`"
    ))
}

/// `names` are the retry and dead-letter topics of the matching groups.
async fn test_groups(source: &Site, broker: &str, names: &[&String]) -> worker::Result<String> {
    for names in names.chunks(GROUP_TOPICS_AT_ONCE).take(GROUP_TOPICS_MAX / GROUP_TOPICS_AT_ONCE) {
        let reads: Vec<_> = names.iter().map(|name| refusal(source, name)).collect();
        join_all(reads).await.into_iter().flatten().next().map_or(Ok(()), Err)?;
    }
    let command = Command::request(RequestCode::GetAllSubscriptionGroupConfig.to_wire(), &Empty {});
    let reply = source.call(broker, command, TIMEOUT).await.and_then(successful);
    Ok(match unless_denied(reply).map_err(|failed| source.describe(&failed))? {
        Some(_) => "the mirror may list the consumer groups",
        None => "the source does not list its consumer groups, so only those named in `groups` without `*` are mirrored",
    }
    .to_owned())
}

async fn test_delayed(source: &Site, broker: String) -> worker::Result<String> {
    let [levels, wheel] = [SCHEDULE_TOPIC, TIMER_TOPIC].map(|it| Queue {
        topic: it.to_owned(),
        broker: broker.clone(),
        id: 0,
    });
    // RocketMQ 4 has no timer wheel.
    let has_wheel = matches!(source.route_data(TIMER_TOPIC).await, Ok(Some(_)));
    let mut outcome = gauge::pull(source, &levels, 0, 1).await;
    if has_wheel && outcome.is_ok() {
        outcome = gauge::pull(source, &wheel, 0, 1).await;
    }
    match outcome {
        Ok(_) => Ok("the mirror may read the delayed messages that wait".to_owned()),
        Err(failed) => Err(format!(
            "cannot read the delayed messages that wait ({failed}), so they are copied only when they are due; allow \
             the mirror to read `{SCHEDULE_TOPIC}` and `{TIMER_TOPIC}`, or set `delayed: false`"
        ).into()),
    }
}

async fn limited<T>(
    site: &Site,
    test: impl Future<Output = worker::Result<T>>,
) -> worker::Result<T> {
    let outcome = tokio::time::timeout(TEST_TIME, Box::pin(test)).await;
    outcome
        .map_err(|_| format!("the site `{}` does not answer within {TEST_TIME:?}", site.name()))?
}

fn result(subject: &str, outcome: worker::Result<String>) -> Check {
    let ok = outcome.is_ok();
    let message = outcome.unwrap_or_else(String::from);
    Check { subject: subject.to_owned(), ok, message }
}
