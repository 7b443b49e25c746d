//! `GET /v1/clients`: the connected clients, and the SDK versions that they use.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin::clients::{ClientProtocol, ClientRow};
use api::Permission::ForTeams;
use api::{Call, Context, GET, Json, Key, Kind, ListQuery, Page, Result, Routes, Sort};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::partial::missing;

/// Limit (Reports of clients): SDK versions in the summary of clients. The oldest versions are
/// listed.
///
/// Clients choose these names, so their number needs a limit.
const VERSIONS_MAX: usize = 200;

/// A client with a name that is unique among both protocols.
type Row = (String, ClientRow);

const SORTS: &[Sort<Row>] = &[
    ("version", |it| version_key(&it.1.version)),
    ("language", |it| it.1.language.as_str().into()),
    ("address", |it| it.1.address.as_str().into()),
    ("user", |it| it.1.user.as_deref().map_or(Key::Unknown, Key::Text)),
];

pub(crate) fn add_routes(routes: &mut Routes<Context>) {
    routes.get("/v1/clients", "List the connected clients", ForTeams(GET), list);
}

/// `q` searches ids, addresses, users, groups and topics. `sort` also accepts `version`, `language`, `address` and `user`.
#[derive(Debug, Deserialize, JsonSchema)]
struct ClientsQuery {
    #[serde(flatten)]
    list: ListQuery,
    protocol: Option<ClientProtocol>,
    language: Option<String>,
    version: Option<String>,
}

/// A page of clients.
#[derive(Debug, Serialize, JsonSchema)]
struct ClientsPage {
    #[serde(flatten)]
    page: Page<ClientRow>,
    /// The SDKs of all clients, whatever the filters are. The oldest version comes first.
    versions: Vec<ClientVersion>,
}

/// The number of clients that use one SDK version.
#[derive(Debug, Serialize, JsonSchema)]
struct ClientVersion {
    protocol: ClientProtocol,
    language: String,
    version: String,
    clients: usize,
}

async fn list(context: Arc<Context>, call: Call<ClientsQuery>) -> Result<Json<ClientsPage>> {
    let (mut clients, silent) = context.admin()?.clients().await?;
    let sight = call.caller.sight();
    clients.retain(|it| {
        sight.client(
            it.user.as_deref(),
            it.consumer_groups.iter().chain(&it.producer_groups),
            // A Kafka consumer may have joined its group elsewhere, so its topics do not tell whose client it is.
            it.topics.iter().filter(|_| it.protocol != ClientProtocol::Kafka),
        )
    });
    let versions = versions(&clients);
    let query = &call.query;
    for client in &mut clients {
        client.consumer_groups.retain(|name| call.caller.may(Kind::Group, name, api::LIST));
        client.producer_groups.retain(|name| sight.producer_group(name, client.user.as_deref()));
        client.topics.retain(|name| call.caller.may(Kind::Topic, name, api::LIST));
    }
    let rows = clients.into_iter().filter(|it| query.selects(it));
    let rows = rows.map(|it| (format!("{} {:?}", it.id, it.protocol), it)).collect();
    let page = ListQuery { q: None, ..query.list.clone() }.page(rows, |it: &Row| &it.0, SORTS)?;
    Ok(Json(ClientsPage { page: page.map(|it| it.1).with_missing(missing(silent)), versions }))
}

impl ClientsQuery {
    fn selects(&self, it: &ClientRow) -> bool {
        let names = it.consumer_groups.iter().chain(&it.producer_groups).chain(&it.topics);
        let mut texts = [&it.id, &it.address].into_iter().chain(&it.user).chain(names);
        self.protocol.is_none_or(|protocol| protocol == it.protocol)
            && self.language.as_ref().is_none_or(|name| name.eq_ignore_ascii_case(&it.language))
            && self.version.as_ref().is_none_or(|version| *version == it.version)
            && texts.any(|text| self.list.matches(text))
    }
}

fn versions(clients: &[ClientRow]) -> Vec<ClientVersion> {
    let mut counts = BTreeMap::new();
    for it in clients {
        let rank = version_rank(&it.version).unwrap_or(u64::MAX);
        *counts.entry((rank, &it.version, it.protocol, &it.language)).or_insert(0) += 1;
    }
    let versions = counts.into_iter().take(VERSIONS_MAX);
    let versions = versions.map(|((_, version, protocol, language), clients)| ClientVersion {
        protocol,
        language: language.clone(),
        version: version.clone(),
        clients,
    });
    versions.collect()
}

fn version_key(version: &str) -> Key<'_> {
    version_rank(version).map_or(Key::Unknown, Key::from)
}

/// A number that orders versions, so that 5.0.10 follows 5.0.9.
fn version_rank(version: &str) -> Option<u64> {
    let mut numbers = version.trim_start_matches('v').split(['.', '-']).map(str::parse::<u16>);
    let major = u64::from(numbers.next()?.ok()?);
    let mut next = || numbers.next().and_then(Result::ok).map_or(0, u64::from);
    Some((major << 32) | (next() << 16) | next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_by_their_numbers() {
        let ranks = ["4.9.8", "5", "5.0.9-SNAPSHOT", "v5.0.10", "5.1.0"].map(version_rank);
        assert!(ranks.is_sorted_by(|one, other| one.is_some() && one < other), "{ranks:?}");
        assert_eq!(version_rank("unknown"), None);
    }
}
