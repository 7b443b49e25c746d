//! Makes the long polls of remoting clients independent of their clocks.

use auth::signature::signer;
use protocol::fields::{Fields, Sink as _};
use protocol::frame::Command;
use protocol::header::pop::CLIENT_TIME_FIELD;
use protocol::request::RequestCode as Code;

const BORN_TIME: &str = "bornTime";

/// RocketMQ compares `bornTime` with its own clock unless it is 0. A signed request is left
/// unchanged, because its signature covers the field.
pub(super) fn clear_born_time(code: Code, request: &mut Command<'static>) {
    let is_poll = matches!(code, Code::PopMessage | Code::PopLiteMessage | Code::Notification);
    if !is_poll || signer(request).is_some() {
        return;
    }
    let mut fields = Fields::default();
    for (name, value) in request.fields.iter() {
        match std::str::from_utf8(name).unwrap_or_default() {
            BORN_TIME if value != b"0" => {
                fields.put(BORN_TIME, b"0");
                fields.put(CLIENT_TIME_FIELD, value);
            }
            name => fields.put(name, value),
        }
    }
    request.fields = fields;
}

#[cfg(test)]
mod tests {
    use protocol::header::pop::PopMessage;

    use super::*;

    #[test]
    fn the_clients_time_moves_to_another_field_unless_it_is_signed() {
        let pop = PopMessage { born_time: 7, ..PopMessage::plain("g", "t") };
        for (is_signed, expected) in [(false, [Some("0"), Some("7")]), (true, [Some("7"), None])] {
            let mut request = Command::request(Code::PopMessage.to_wire(), &pop);
            if is_signed {
                auth::Credentials::new("user", "secret").sign(&mut request);
            }
            clear_born_time(Code::PopMessage, &mut request);
            assert_eq!([BORN_TIME, CLIENT_TIME_FIELD].map(|it| request.fields.get(it)), expected);
        }
    }
}
