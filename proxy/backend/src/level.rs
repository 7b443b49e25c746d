//! The cluster level, for a proxy that is about to store a definition or send a request.

use futures_util::future::join_all;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::level::{Level, LevelReport};
use protocol::request::RequestCode;

use crate::Backend;

impl Backend {
    /// Asks each master of the proxy's cluster, and returns the lowest level. A master that reports none counts as the
    /// first level.
    pub async fn level(&self) -> Level {
        let ask = async |broker: &String| {
            let request = Command::request(RequestCode::GetLevel.to_wire(), &Empty {});
            let reply = Box::pin(self.command(broker, request)).await.ok()?;
            protocol::json::read::<LevelReport>(&reply.body).ok()?.stored
        };
        let brokers = self.own_brokers().await.unwrap_or_default();
        let levels = join_all(Vec::from_iter(brokers.iter().map(ask))).await;
        levels.into_iter().map(Option::unwrap_or_default).min().unwrap_or_default()
    }
}
