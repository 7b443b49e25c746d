//! The nameserver's own configuration.

use protocol::frame::Command;
use protocol::java_properties;
use protocol::reply::{Refusal, ReplyCode};
use remoting::blocking::in_place;

use super::{Answer, done, failed};
use crate::config::NotChanged;
use crate::server::NameServer;

pub(crate) fn update(server: &NameServer, request: &Command<'_>) -> Answer {
    let text = std::str::from_utf8(&request.body).map_err(|_| failed("string2Properties error"))?;
    let changes = java_properties::read(text);
    if changes.is_empty() {
        return Ok(done());
    }
    let kept = in_place(|| server.reconfigure(&changes)).map_err(|error| match error {
        NotChanged::Protected => Refusal::new(ReplyCode::NoPermission, error.to_string()),
        NotChanged::StartOnly(_) | NotChanged::Refused(_) => {
            Refusal::new(ReplyCode::InvalidParameter, error.to_string())
        }
    })?;
    kept.map_err(|error| {
        failed(format_args!("the configuration was changed, but cannot be saved: {error}"))
    })?;
    Ok(done())
}

pub(crate) fn get(server: &NameServer) -> Answer {
    let reply = done().with_body(server.config.load().text());
    Ok(remoting::peer_clock::report(remoting::tls::expiry::report(reply)))
}
