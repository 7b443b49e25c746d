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

/// Adds a header `ce_…` for each attribute. The headers `CE_…` stay, because consumers may rely on them.
pub(super) fn apply(record: &mut RecordOf<Cow<'_, [u8]>>) {
    let get =
        |wanted: &[u8]| record.headers.iter().find(|(name, _)| **name == *wanted)?.1.as_deref();
    let is_event = get(b"CE_type").is_some_and(|kind| kind != PLAIN_TYPE);
    if !is_event || get(b"ce_specversion").is_some() {
        return;
    }

    let has_content_type = get(CONTENT_TYPE).is_some();
    let mut added = Vec::new();
    for (name, value) in &record.headers {
        let name = match name.strip_prefix(STORED_PREFIX) {
            Some(b"contenttype" | b"datacontenttype") if has_content_type => continue,
            Some(b"contenttype" | b"datacontenttype") => CONTENT_TYPE.to_vec(),
            Some(attribute) => [b"ce_", attribute].concat(),
            None => continue,
        };
        added.push((Cow::Owned(name), value.clone()));
    }

    if record.value.as_deref() == Some(NO_DATA) && get(HAS_DATA) != Some(b"1") {
        record.value = None;
    }
    record.headers.append(&mut added);
}
