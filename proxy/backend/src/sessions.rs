//! Ends a session for the whole cluster.

use auth::sessions::EndedSessions;
use futures_util::future::join_all;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::{Backend, Failed, refused};

impl Backend {
    /// Ends the session of `name` that began at this time. One master is enough, because the others fetch the entry.
    pub async fn end_session(&self, name: &str, begun_ms: i64) -> Result<(), Failed> {
        let body = json::write(&EndedSessions::one(name, begun_ms), Dialect::Standard);
        let request =
            Command::request(RequestCode::EndSessions.to_wire(), &Empty {}).with_body(body);
        let brokers = self.own_brokers().await?;
        let requests = brokers.iter().map(|broker| Box::pin(self.command(broker, request.clone())));
        let answers = join_all(Vec::from_iter(requests)).await;

        self.doubt_user(name);
        // RocketMQ's brokers cannot store the entry, so there a session lasts until it expires.
        let is_settled = |answer: &Result<Command<'static>, Failed>| {
            answer.as_ref().err().is_none_or(|it| it.has_code(ReplyCode::RequestCodeNotSupported))
        };
        if answers.iter().any(is_settled) {
            return Ok(());
        }
        let no_master = || refused(ReplyCode::ServiceNotAvailable, "no broker group has a master");
        Err(answers.into_iter().find_map(Result::err).unwrap_or_else(no_master))
    }

    /// Makes the next lookup of a user ask a broker.
    pub fn doubt_user(&self, name: &str) {
        if let Self::Cluster(cluster) = self {
            cluster.doubt_user(name);
        }
    }
}
