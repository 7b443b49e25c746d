//! Converts events of CloudEvents 0.3 to version 1.0, which is the only version that rules and targets see.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;

use super::{Event, EventError, wrong};

pub(super) const VERSION: &str = "0.3";
const SCHEMA_URL: &str = "schemaurl";
const ENCODING: &str = "datacontentencoding";

impl Event {
    /// Converts an event whose data is the body of a request or a message.
    pub(super) fn upgrade_binary(&mut self) -> Result<(), EventError> {
        // Some SDKs keep the attribute even though they send the decoded data as the body.
        if self.upgrade_attributes()?
            && let Some(decoded) = self.data.as_deref().and_then(decode)
        {
            self.data = Some(decoded.into());
        }
        Ok(())
    }

    /// Converts an event in JSON. `text` is its member `data`, if that is a string.
    pub(super) fn upgrade_structured(&mut self, text: Option<&str>) -> Result<(), EventError> {
        if self.upgrade_attributes()?
            && let Some(text) = text
        {
            let invalid = || wrong("data", "is not Base64, although `datacontentencoding` says so");
            self.data = Some(decode(text.as_bytes()).ok_or_else(invalid)?.into());
        }
        Ok(())
    }

    /// Replaces the attributes that 1.0 renamed or removed. Returns whether they declared the data to be Base64.
    fn upgrade_attributes(&mut self) -> Result<bool, EventError> {
        if let Some(url) = self.attribute(SCHEMA_URL).map(str::to_owned) {
            self.unset(SCHEMA_URL);
            if !url.is_empty() {
                self.set("dataschema", &url)?;
            }
        }
        let is_base64 =
            self.attribute(ENCODING).is_some_and(|it| it.eq_ignore_ascii_case("base64"));
        if is_base64 {
            self.unset(ENCODING);
        }
        Ok(is_base64)
    }
}

/// Version 0.3 refers to the Base64 of MIME, which may be broken into lines.
fn decode(text: &[u8]) -> Option<Bytes> {
    let joined: Vec<u8> = text.iter().copied().filter(|it| !matches!(it, b'\r' | b'\n')).collect();
    BASE64.decode(joined).ok().map(Bytes::from)
}
