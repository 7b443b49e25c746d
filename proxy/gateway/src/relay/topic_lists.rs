//! Limits a nameserver's list of topics to the names that a client sees. The nameserver knows only the proxy.

use auth::Sight;
use protocol::body::TopicList;
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::json::{self, Dialect};
use protocol::paging;
use protocol::reply::{Refusal, ReplyCode};

use super::outcome::{Outcome, failed};
use crate::gateway::Gateway;

/// Joins all remaining pages, because the start of the next page could be a hidden name.
pub(super) async fn visible(
    gateway: &Gateway,
    mut request: Command<'static>,
    sight: &Sight,
) -> Outcome {
    let mut all = TopicList::default();
    loop {
        let reply = gateway.backend.nameserver(request.clone(), true).await.map_err(failed)?;
        if reply.code != ReplyCode::Success.to_wire() {
            return Ok(reply);
        }

        let page: TopicList = json::read(&reply.body).map_err(|error| {
            Refusal::new(
                ReplyCode::SystemError,
                format!("cannot decode the list of topics: {error}"),
            )
        })?;
        all.topic_list.extend(page.topic_list.into_iter().filter(|topic| sight.topic(topic)));
        let Some(next) = paging::next(&reply).map(str::to_owned) else {
            return Ok(reply.with_body(json::write(&all, Dialect::Fastjson)));
        };
        request.fields = Fields::default().with(paging::FROM, next);
    }
}
