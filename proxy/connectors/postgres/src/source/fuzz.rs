//! The entry points of the fuzz targets. Each function returns whether the input was decoded.

use bytes::BytesMut;
use cdc::{Envelope, Row};

use super::pgoutput::{self, Output};
use crate::client::{Error, Message, Record};
use crate::types::Type;
use crate::values::{Cell, Converter};

/// Reads the messages of a server.
pub fn messages(input: &[u8]) -> bool {
    let mut input = BytesMut::from(input);
    let mut skipped = 0;
    let mut is_decoded = true;
    while let Ok(Some(message)) = Message::split(&mut input, &mut skipped) {
        is_decoded &= match message.tag {
            b'E' => Error::of_server(&message.body, &|text| text.to_owned()).code != "XX000",
            b'D' => Record::parse(&message).is_ok(),
            b'd' => replication(&message.body),
            _ => true,
        };
    }
    is_decoded && input.is_empty()
}

/// Reads the contents of a `CopyData` message of logical replication.
pub fn replication(body: &[u8]) -> bool {
    match pgoutput::parse(body, false) {
        Ok(Output::Row { change: Some(change), .. }) => {
            change.old.into_iter().chain(change.new).all(|tuple| {
                let announced = tuple.count;
                tuple.count() == announced
            })
        }
        other => other.is_ok(),
    }
}

/// Converts the text of a value, and passes its JSON in each envelope to `check`.
pub fn value(oid: u32, arrays: u32, text: &[u8], check: fn(&str)) -> bool {
    let mut converter = Converter::new(2);
    for envelope in [Envelope::Debezium, Envelope::Canal] {
        let mut row = Row::new(envelope);
        converter.push(Type::new(oid, arrays), Cell::Text(text), &mut row);
        check(row.get(0).unwrap_or_default());
    }
    !converter.has_invalid_text
}
