//! The cluster level and the other proxies, for a proxy that is about to use a feature.

use futures_util::future::join_all;
use protocol::body::history::{BrokerHealth, ProxyReport};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::level::{Level, LevelReport};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::{Backend, Failed};

impl Backend {
    /// The lowest level of the masters that answer. A cluster of RocketMQ's brokers has no level, and so allows every
    /// feature.
    pub async fn level(&self) -> Result<Level, Failed> {
        Ok(self.health_of_masters().await?.iter().map(|it| it.level).min().unwrap_or(Level::NEWEST))
    }

    /// The level of one group's master. RocketMQ and the releases without levels have the first.
    pub async fn level_of(&self, broker: &str) -> Result<Level, Failed> {
        let request = Command::request(RequestCode::GetLevel.to_wire(), &Empty {});
        match Box::pin(self.command(broker, request)).await {
            Ok(reply) => protocol::json::read::<LevelReport>(&reply.body)
                .map(|report| report.stored.unwrap_or(Level::FIRST))
                .map_err(|error| Failed::Unreadable(error.to_string())),
            Err(error) if error.has_code(ReplyCode::RequestCodeNotSupported) => Ok(Level::FIRST),
            Err(error) => Err(error),
        }
    }

    /// The reports that the masters have of the running proxies. A proxy can appear several times.
    pub async fn proxies(&self) -> Result<Vec<ProxyReport>, Failed> {
        Ok(self.health_of_masters().await?.into_iter().flat_map(|it| it.proxies).collect())
    }

    /// Fails only if a master has failed and none has answered.
    async fn health_of_masters(&self) -> Result<Vec<BrokerHealth>, Failed> {
        let ask = async |broker: &String| {
            let request = Command::request(RequestCode::GetHealth.to_wire(), &Empty {});
            match Box::pin(self.command(broker, request)).await {
                Ok(reply) => protocol::json::read::<BrokerHealth>(&reply.body)
                    .map(Some)
                    .map_err(|error| Failed::Unreadable(error.to_string())),
                Err(error) if error.has_code(ReplyCode::RequestCodeNotSupported) => Ok(None),
                Err(error) => Err(error),
            }
        };
        let brokers = self.own_brokers().await?;
        let answers = join_all(Vec::from_iter(brokers.iter().map(ask))).await;

        if answers.iter().flatten().any(Option::is_some) {
            return Ok(answers.into_iter().flatten().flatten().collect());
        }
        answers.into_iter().find_map(Result::err).map_or(Ok(Vec::new()), Err)
    }
}
