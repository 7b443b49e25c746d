//! Shows a stored CloudEvent in the binary mode of the Kafka protocol binding, which the SDKs of CloudEvents read.

use std::borrow::Cow;

use super::RecordOf;

/// The prefix of the properties that hold the attributes of a stored event.
const STORED_PREFIX: &[u8] = b"CE_";
const CONTENT_TYPE: &[u8] = b"content-type";
/// The type of a message that was not sent as an event, and has only passed a rule or a flow.
const PLAIN_TYPE: &[u8] = b"rocketmq.message";
/// The body of an event without data, unless the property [`HAS_DATA`] is `1`.
const NO_DATA: &[u8] = &[0];
const HAS_DATA: &[u8] = b"EB_HAS_DATA";

/// Renames the header of each attribute from `CE_…` to `ce_…`, or to `content-type`.
pub(super) fn apply(record: &mut RecordOf<Cow<'_, [u8]>>) {
    let get =
        |wanted: &[u8]| record.headers.iter().find(|(name, _)| **name == *wanted)?.1.as_deref();
    let is_event = get(b"CE_type").is_some_and(|kind| kind != PLAIN_TYPE);
    if !is_event || get(b"ce_specversion").is_some() {
        return;
    }

    let has_content_type = get(CONTENT_TYPE).is_some();
    if record.value.as_deref() == Some(NO_DATA) && get(HAS_DATA) != Some(b"1") {
        record.value = None;
    }

    record.headers.retain_mut(|(name, _)| {
        let renamed = match name.strip_prefix(STORED_PREFIX) {
            Some(b"contenttype" | b"datacontenttype") if has_content_type => return false,
            Some(b"contenttype" | b"datacontenttype") => CONTENT_TYPE.to_vec(),
            Some(attribute) => [b"ce_", attribute].concat(),
            None => return true,
        };
        *name = Cow::Owned(renamed);
        true
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_attribute_of_an_event_is_one_header() {
        for (stored, expected) in [
            ("CE_type=paid a=1 CE_contenttype=x", "ce_type=paid a=1 content-type=x"),
            ("CE_type=paid CE_contenttype=x content-type=y", "ce_type=paid content-type=y"),
            ("CE_type=rocketmq.message CE_id=1", "CE_type=rocketmq.message CE_id=1"),
            ("CE_id=1", "CE_id=1"),
        ] {
            let headers = |text: &'static str| {
                let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
                let bytes = |text: &'static str| Cow::Borrowed(text.as_bytes());
                Vec::from_iter(pairs.map(|(name, value)| (bytes(name), Some(bytes(value)))))
            };
            let mut record = RecordOf {
                offset: 0,
                time_ms: 0,
                key: None,
                value: None,
                headers: headers(stored),
            };

            apply(&mut record);
            assert_eq!(record.headers, headers(expected), "{stored}");
        }
    }
}
