//! Reads the inputs of the catalogue: the observations of the masters, and the configuration.

use admin::Admin;
use admin::cluster::{Cluster, Master, TIMEOUT};
use api::{Missing, Result};
use catalog::Channel;
use catalog::Inputs;
use catalog::consumer::{Consumer, Flow, Selector};
use catalog::declaration::Service;
use catalog::mirrors::Mirror;
use catalog::view::ArchiveEntry;
use definitions::Records;
use events::rule::Rule;
use protocol::body::catalog::{ObservationsReply, ObservationsRequest, Observed};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::format;
use crate::store::{self, Store};

/// A page has about 2 MiB, and a broker keeps less than 40 MiB.
const PAGES_MAX: usize = 64;

pub(crate) type ByBroker = Vec<(String, Vec<Observed>)>;

/// The observations of each master, and the broker groups that have contributed none.
pub(crate) async fn observations(admin: &Admin) -> Result<(ByBroker, Vec<Missing>)> {
    let answers = admin
        .ask_masters(|cluster, master| of_master(cluster.with_timeout(TIMEOUT), master))
        .await?;
    let failed =
        answers.missing.into_iter().map(|it| Missing { broker: it.broker, error: it.error });
    let mut observed = Vec::new();
    let mut missing = Vec::from_iter(failed);
    for (Master { name, .. }, found) in answers.found {
        match found {
            Ok(topics) => observed.push((name, topics)),
            Err(reason) => missing.push(Missing { broker: name, error: reason.to_owned() }),
        }
    }
    Ok((observed, missing))
}

/// The inner error is the reason why a broker that answers has no observations.
async fn of_master(
    cluster: Cluster,
    master: Master,
) -> Result<Result<Vec<Observed>, &'static str>, admin::Error> {
    let mut topics = Vec::<Observed>::new();
    for _ in 0..PAGES_MAX {
        let after = topics.last().map(|it| it.topic.clone()).unwrap_or_default();
        let body = serde_json::to_vec(&ObservationsRequest { after }).unwrap_or_default();
        let reply = match cluster.plain(&master.address, RequestCode::ReadObservations, body).await
        {
            Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => {
                return Ok(Err("it is a broker of RocketMQ, which has no discovery"));
            }
            reply => reply?,
        };
        let page = serde_json::from_slice::<ObservationsReply>(&reply.body);
        let page = page.map_err(|error| admin::Error::unreadable(&master.address, error))?;
        if !page.is_discovering {
            return Ok(Err("it has enableDiscovery=false"));
        }
        topics.extend(page.topics);
        if !page.has_more {
            return Ok(Ok(topics));
        }
    }
    Ok(Err("it has more observations than a proxy reads"))
}

/// The declarations and buses.
pub(crate) fn declared(store: &Store) -> Inputs {
    let mut declarations = store::declarations(store);
    format::add_undeclared(&store.definitions, &mut declarations);
    let sources = store.bridge.event_sources().into_iter().map(|(name, description)| Service {
        sources: vec![name.clone()],
        name,
        description,
        ..Service::default()
    });
    // A declared service of the same name comes later, and replaces the source.
    declarations.services.splice(0..0, sources);
    Inputs {
        declarations,
        buses: store.definitions.buses(),
        unreadable: store::unreadable(store),
        ..Inputs::default()
    }
}

pub(crate) fn rule(store: &Store, rule: &Rule) -> (String, Consumer) {
    let url = |name: &str| store.definitions.destination(name).ok().map(|it| it.url);
    (rule.bus.clone(), Consumer::of_rule(rule, &url))
}

pub(crate) fn flows(store: &Store) -> Vec<Flow> {
    let records = Records::new(&store.definitions, "flow").watch().borrow().clone();
    let flows = records.values().filter_map(|record| {
        let definition = serde_json::from_str(record["definition"].as_str()?).ok()?;
        let url_of = |name: &str| store.definitions.destination(name).ok().map(|it| it.url);
        let flow = Flow::of(&definition, record["paused"] == true, &url_of);
        Some(flow.with_bus_topics(&record["busTopics"]))
    });
    flows.collect()
}

fn mirrors(store: &Store) -> Vec<Mirror> {
    let records = Records::new(&store.definitions, "mirror").watch().borrow().clone();
    records.values().filter_map(|record| Mirror::of(record)).collect()
}

/// The whole configuration.
pub(crate) fn configured(store: &Store) -> Inputs {
    let mut inputs = Inputs { flows: flows(store), mirrors: mirrors(store), ..declared(store) };
    for it in store.bridge.all_archives() {
        let selector = match &it.expr {
            Some(expr) => Selector::of_expr(expr),
            None => Selector::of_pattern(&it.pattern.unwrap_or_default(), it.dialect),
        };
        inputs.archives.push(ArchiveEntry { name: it.name, bus: Channel::Bus(it.bus), selector });
    }
    for bus in &inputs.buses {
        store.bridge.visit_rules(&bus.name, |it| inputs.rules.push(rule(store, it)));
    }
    inputs
}
