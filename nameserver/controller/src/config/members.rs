//! Reads the list of controllers from the keys of DLedger or of jRaft, as `controllerType` chooses.

use std::collections::BTreeMap;

use super::Refused;
use crate::raft::Members;

type Values = BTreeMap<&'static str, String>;

/// RocketMQ's values for a file that chooses jRaft and omits a key.
const JRAFT_DEFAULTS: [(&str, &str); 4] = [
    ("jRaftGroupId", "jRaft-Controller"),
    ("jRaftServerId", "localhost:9880"),
    ("jRaftInitConf", "localhost:9880,localhost:9881,localhost:9882"),
    ("jRaftControllerRPCAddr", "localhost:9770,localhost:9771,localhost:9772"),
];

pub(super) fn read(values: &Values) -> Result<Members, Refused> {
    let members = match &values["controllerType"] {
        kind if kind.eq_ignore_ascii_case("jRaft") => of_jraft(values)?,
        kind if is_dledger(kind) => of_dledger(values)?,
        kind => return Err(Refused::Type(kind.clone())),
    };
    if !matches!(members.all.len(), 1 | 3 | 5) {
        return Err(Refused::Number(members.all.len()));
    }
    if !members.all.contains_key(&members.own) {
        return Err(Refused::NotAPeer(members.own));
    }
    Ok(members)
}

/// Refuses a file whose only list of controllers is jRaft's while `controllerType` does not choose it: each of these
/// controllers would lead alone.
pub(super) fn check_unused_list(values: &Values) -> Result<(), Refused> {
    let key = "jRaftInitConf";
    let lists_several = jraft(values, key) != jraft(&Values::new(), key)
        && items(jraft(values, key), ',').count() > 1;
    let is_unused = is_dledger(&values["controllerType"])
        && values.get("controllerDLegerPeers").is_none_or(String::is_empty);
    if lists_several && is_unused {
        let value = values[key].clone();
        let expected = "this requires controllerType=jRaft";
        return Err(Refused::JRaft { key, value, expected });
    }
    Ok(())
}

fn is_dledger(kind: &str) -> bool {
    kind.is_empty() || kind.eq_ignore_ascii_case("DLedger")
}

/// `n0-host:port;n1-host:port`.
fn of_dledger(values: &Values) -> Result<Members, Refused> {
    let peers = &values["controllerDLegerPeers"];
    let mut all = BTreeMap::new();
    for peer in items(peers, ';') {
        let valid = peer.split_once('-').filter(|(_, address)| has_port(address));
        let (name, address) = valid.ok_or_else(|| Refused::Peers(peers.clone()))?;
        if all.insert(name.to_owned(), address.to_owned()).is_some() {
            return Err(Refused::Peers(peers.clone()));
        }
    }
    let group = &values["controllerDLegerGroup"];
    let own = &values["controllerDLegerSelfId"];
    Ok(Members { group: group.clone(), own: own.clone(), all, is_jraft: false })
}

/// Two lists in the same order: the ids of the controllers, and their addresses for brokers. An id is an address too, but
/// it is never dialled, because controllers use one port for everything.
fn of_jraft(values: &Values) -> Result<Members, Refused> {
    let refused =
        |key, expected| Refused::JRaft { key, value: jraft(values, key).to_owned(), expected };
    let ids = items(jraft(values, "jRaftInitConf"), ',').map(peer_id).collect::<Option<Vec<_>>>();
    let ids = ids.ok_or_else(|| {
        refused(
            "jRaftInitConf",
            "expected a comma-separated list of host:port; learners are not supported",
        )
    })?;
    let addresses: Vec<&str> = items(jraft(values, "jRaftControllerRPCAddr"), ',').collect();
    let is_repeated = |list: &[&str]| (1..list.len()).any(|at| list[..at].contains(&list[at]));
    if is_repeated(&ids) {
        return Err(refused("jRaftInitConf", "a controller is listed twice"));
    }
    let is_valid = addresses.iter().all(|address| has_port(address)) && !is_repeated(&addresses);
    if !is_valid || addresses.len() != ids.len() {
        let expected =
            "expected one distinct host:port for each entry of jRaftInitConf, in the same order";
        return Err(refused("jRaftControllerRPCAddr", expected));
    }
    let own = peer_id(jraft(values, "jRaftServerId")).filter(|own| ids.contains(own));
    let own = own.ok_or_else(|| {
        refused("jRaftServerId", "the value must be one of the entries of jRaftInitConf")
    })?;
    let all = ids.iter().zip(addresses).map(|(id, at)| ((*id).to_owned(), at.to_owned())).collect();
    let group = jraft(values, "jRaftGroupId").to_owned();
    Ok(Members { group, own: own.to_owned(), all, is_jraft: true })
}

fn jraft<'v>(values: &'v Values, key: &str) -> &'v str {
    let given = values.get(key).map(String::as_str).filter(|value| !value.is_empty());
    let default = JRAFT_DEFAULTS.iter().find(|(name, _)| *name == key).map(|(_, value)| *value);
    given.or(default).unwrap_or_default()
}

/// `host:port` of jRaft's `host:port[:index[:priority]]`.
fn peer_id(peer: &str) -> Option<&str> {
    let host_end = peer.find(']').unwrap_or(0);
    let end = peer.match_indices(':').map(|(at, _)| at).filter(|at| *at > host_end).nth(1);
    Some(&peer[..end.unwrap_or(peer.len())]).filter(|id| has_port(id) && !peer.contains('/'))
}

fn items(list: &str, separator: char) -> impl Iterator<Item = &str> {
    list.split(separator).map(str::trim).filter(|item| !item.is_empty())
}

fn has_port(address: &str) -> bool {
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    port.is_some_and(|port| port != 0)
}
