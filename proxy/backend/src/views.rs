//! Merges the answers of all nameservers.

use protocol::frame::Command;
use protocol::reply::ReplyCode;
use remoting::peer::CallError;
use remoting::pool::{Failed, Pool, successful};
use remoting::views::{Call, Views};

use crate::calls::{ANSWER_TIMEOUT, refused};

/// Sends a request for a route or the broker table unchanged to all nameservers, and merges their
/// answers.
pub(crate) async fn ask_all(
    views: &Views,
    pool: &Pool,
    addresses: &[String],
    command: Command<'static>,
) -> Result<Command<'static>, Failed> {
    let mut calls: Vec<Call<'_, CallError>> = Vec::new();
    for address in addresses {
        calls.push((address, Box::pin(pool.forward(address, command.clone(), ANSWER_TIMEOUT))));
    }

    match views.merged(command.code, calls).await {
        Ok(reply) => successful(reply),
        Err(mut errors) => Err(match errors.pop() {
            Some(error) => error.into(),
            None => refused(ReplyCode::SystemError, "no nameserver is configured"),
        }),
    }
}
