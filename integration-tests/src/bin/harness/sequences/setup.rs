//! Creates the topics, groups, rules, flows, archives and mirrors of the selected kinds of state.

use anyhow::Result;
use serde_json::{Value, json};

use crate::kafka::client::Client;
use crate::sequences::kinds::{CANARY, CANARY_PERCENT, Kind, Reader, Sending};
use crate::sequences::world::{MIRRORS, World};

/// Receives the messages that fill log files.
pub(crate) const FILLER: &str = "filler";

/// Gives a site the definitions. All sites get the same ones.
pub(crate) fn define(world: &mut World, site: usize) -> Result<()> {
    let mut file = json!({"buses": [], "rules": [], "flows": [], "archives": []});
    for kind in Vec::from_iter(world.topics.iter().map(|topic| topic.kind)) {
        create_topic(world, site, kind)?;
        for &(name, reader) in kind.readers {
            match reader {
                Reader::Pop if kind.is_kafka() => {
                    let start = "--attribute share.auto.offset.reset=earliest";
                    world.must(site, &format!("group create {name} {start}"))?;
                }
                Reader::Pull { .. } | Reader::Pop => {
                    let is_ordered = kind.sending == Sending::Ordered;
                    let mut line = format!("group create {name} --ordered {is_ordered}");
                    if kind.broadcasts() {
                        line += " --model broadcasting --instance-expiry 1d";
                    }
                    world.must(site, &line)?;
                    if kind.lane().is_some() {
                        let flags = format!("--share {CANARY_PERCENT} --for-client {CANARY}");
                        world.must(site, &format!("group lane update {name} {CANARY} {flags}"))?;
                    }
                }
                Reader::Flow { .. } => {
                    drop(world.must(site, &format!("topic create {name} --queues 1"))?)
                }
                Reader::Rule | Reader::Stored | Reader::Archive { .. } => {}
            }
            for (list, item) in definitions(kind.name, name, reader, &world.target.url(site, name))?
            {
                file[list].as_array_mut().into_iter().for_each(|list| list.push(item.clone()));
            }
        }
    }
    world
        .until("the definitions", |world| world.sites[site].http("POST /v1/apply", &file))
        .map(drop)
}

pub(crate) fn create_topic(world: &mut World, site: usize, kind: &Kind) -> Result<()> {
    let is_compacted = kind.sending == Sending::Keyed;
    if kind.is_kafka() && (kind.is_static() || is_compacted) {
        let settings = [("cleanup.policy", if is_compacted { "compact" } else { "delete" })];
        let mut client = Client::connect(world.sites[site].shell().proxy);
        return world.until("CreateTopics", |_| Ok(client.create(kind.name, 2, &settings)?));
    }
    world.must(site, &format!("topic create {} {}", kind.name, kind.flags)).map(drop)
}

/// The entries that a reader needs in the lists of `ferromq apply`.
fn definitions(
    topic: &str,
    name: &str,
    reader: Reader,
    url: &str,
) -> Result<Vec<(&'static str, Value)>> {
    let bus = ("buses", json!({"name": topic}));
    let target = json!({"name": "out", "type": "http", "config": {"url": url}, "retry": {"profile": "BACKOFF_RETRY"}});
    Ok(match reader {
        Reader::Pull { .. } | Reader::Pop | Reader::Stored => Vec::new(),
        Reader::Rule => {
            vec![bus, ("rules", json!({"bus": topic, "name": name, "targets": [target]}))]
        }
        Reader::Flow { steps, .. } => {
            let flow = json!({
                "name": name,
                "source": {"type": "rocketmq", "config": {"topic": topic, "start": "earliest"}},
                // A purge can leave a gap. The checks find any message that is skipped without such a reason.
                "onGap": "skip",
                "partitions": 1,
                // Windows wait for both times.
                "time": {"lateness": "1s", "idle": "1s"},
                "steps": serde_json::from_str::<Value>(steps)?,
                "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": name}}],
            });
            vec![("flows", flow)]
        }
        Reader::Archive { has_pattern } => {
            let mut archive = json!({"bus": topic, "name": name, "retentionDays": 3});
            if has_pattern {
                archive["pattern"] = json!({"data": {"isEven": [true]}});
            }
            let pattern = json!({"ebreplay": [{"exists": true}]});
            let rule =
                json!({"bus": topic, "name": "replays", "pattern": pattern, "targets": [target]});
            vec![bus, ("rules", rule), ("archives", archive)]
        }
    })
}

/// Creates or restarts the mirror from the active site to the other one.
pub(crate) fn start_mirror(world: &mut World) -> Result<()> {
    let Some(standby) = world.standby() else { return Ok(()) };
    let name = MIRRORS[standby];
    let from = &world.sites[world.active];
    let to = &world.sites[standby];
    let mirror = json!({
        "from": {"site": from.name, "nameserver": from.shell().nameserver.to_string()},
        "to": {"site": to.name},
        "topics": ["*"],
        "excludeTopics": [FILLER],
        // A purge can leave a gap. The checks find any message that is skipped without such a reason.
        "onGap": "skip",
    });
    let mirrors =
        world.until("the list of mirrors", |it| it.must(standby, "mirror list -o json"))?;
    if mirrors.contains(&format!("\"{name}\"")) {
        world.must(standby, &format!("mirror restart {name} --yes")).map(drop)
    } else {
        world.sites[standby].http(&format!("PUT /v1/mirrors/{name}"), &mirror).map(drop)
    }
}
