//! Recognizes the servers of release 0.5.0, which report no level, and the settings of earlier releases.

pub mod kafka_limits;

use protocol::body::history::ProxyReport;
use protocol::level::{Level, LevelReport};
use protocol::request::RequestCode;
use serde::de::IgnoredAny;

use crate::cluster::Cluster;
use crate::error::Error;
use crate::level::ServerKind;

/// A master of 0.5.0 passes on the version of a proxy, but not its level.
pub(crate) fn level_of_proxy(report: &ProxyReport) -> Level {
    if report.version == env!("CARGO_PKG_VERSION") { Level::NEWEST } else { report.level }
}

/// The levels of a server that does not know `GetLevel`; `None` if it is RocketMQ's.
pub(crate) async fn level_report(
    cluster: &Cluster,
    kind: ServerKind,
    address: &str,
) -> Result<Option<LevelReport>, Error> {
    if kind == ServerKind::Broker {
        let code = RequestCode::GetKnownGroups;
        let list: Option<IgnoredAny> = cluster.optional_request(address, code, Vec::new()).await?;
        return Ok(
            list.map(|_| LevelReport { stored: Some(Level::FIRST), ..LevelReport::default() })
        );
    }

    let is_controller = kind == ServerKind::Controller;
    let code = if is_controller {
        RequestCode::GetControllerConfig
    } else {
        RequestCode::GetNamesrvConfig
    };
    let reply = cluster.plain(address, code, Vec::new()).await?;
    Ok(remoting::peer_clock::reported(&reply).map(|_| LevelReport::default()))
}
