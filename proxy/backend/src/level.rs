//! The cluster level, for a proxy that is about to use a feature.

use futures_util::future::join_all;
use protocol::body::history::BrokerHealth;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::level::Level;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::{Backend, Failed};

impl Backend {
    /// The lowest level of the masters that answer. A cluster of RocketMQ's brokers has no level, and so allows every
    /// feature.
    pub async fn level(&self) -> Result<Level, Failed> {
        let ask = async |broker: &String| {
            let request = Command::request(RequestCode::GetHealth.to_wire(), &Empty {});
            match Box::pin(self.command(broker, request)).await {
                Ok(reply) => protocol::json::read::<BrokerHealth>(&reply.body)
                    .map(|health| Some(health.level))
                    .map_err(|error| Failed::Unreadable(error.to_string())),
                Err(error) if error.has_code(ReplyCode::RequestCodeNotSupported) => Ok(None),
                Err(error) => Err(error),
            }
        };
        let brokers = self.own_brokers().await?;
        let answers = join_all(Vec::from_iter(brokers.iter().map(ask))).await;

        match answers.iter().flatten().flatten().min().copied() {
            Some(level) => Ok(level),
            None => answers.into_iter().find_map(Result::err).map_or(Ok(Level::NEWEST), Err),
        }
    }
}
