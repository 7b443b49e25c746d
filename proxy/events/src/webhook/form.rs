//! Parses the fields of URL-encoded and multipart forms.

use std::collections::BTreeMap;

use memchr::memmem;

/// Limit (Webhooks): Size of `Form`. A larger or malformed form is stored only in `Body`.
///
/// Its fields would double the size of the event.
const FORM_BYTES_MAX: usize = 1024 * 1024;
/// Limit (Webhooks): Fields in `Form`. A larger form is stored only in `Body`.
const FIELDS_MAX: usize = 10_000;
/// The limit of RFC 2046.
const BOUNDARY_BYTES_MAX: usize = 70;
/// The field in which Slack and GitHub send a JSON document.
pub(super) const PAYLOAD: &str = "payload";
/// The fields that are stored as JSON instead of text.
const JSON_FIELDS: [&str; 2] = [PAYLOAD, "mandrill_events"];

/// The values of each field.
#[derive(Debug, Default)]
pub(super) struct Form {
    fields: BTreeMap<String, Vec<String>>,
    count: usize,
    bytes: usize,
}

impl Form {
    /// Returns `None` if the body is not a form, is malformed, or exceeds the limits.
    pub(super) fn parse(content_type: &str, body: &[u8]) -> Option<Self> {
        let essence = content_type.split(';').next()?.trim().to_ascii_lowercase();
        let mut form = Self::default();
        match essence.as_str() {
            "application/x-www-form-urlencoded" => form.add_encoded(body)?,
            "multipart/form-data" => form.add_parts(parameter(content_type, "boundary")?, body)?,
            _ => return None,
        }
        Some(form)
    }

    /// The first value of a field.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.fields.get(name)?.first().map(String::as_str)
    }

    /// Writes a JSON object. A repeated field becomes an array.
    pub(super) fn write(&self, out: &mut String) {
        out.push('{');
        for (index, (name, values)) in self.fields.iter().enumerate() {
            if index > 0 {
                out.push(',');
            }
            json::write_text(name, out);
            out.push(':');
            match &values[..] {
                [one] if JSON_FIELDS.contains(&name.as_str()) && is_document(one) => {
                    out.push_str(one);
                }
                [one] => json::write_text(one, out),
                several => out.push_str(&serde_json::json!(several).to_string()),
            }
        }
        out.push('}');
    }

    fn add_encoded(&mut self, body: &[u8]) -> Option<()> {
        form_urlencoded::parse(body)
            .into_owned()
            .try_for_each(|(name, value)| self.add(name, value))
    }

    /// Adds the text fields of a multipart body (RFC 7578). Files are skipped.
    fn add_parts(&mut self, boundary: &str, body: &[u8]) -> Option<()> {
        if !(1..=BOUNDARY_BYTES_MAX).contains(&boundary.len()) {
            return None;
        }
        let delimiter = format!("\r\n--{boundary}");
        // The first delimiter needs no line break before it.
        let first = &delimiter.as_bytes()[2..];
        let mut rest = &body[memmem::find(body, first)? + first.len()..];
        while !rest.starts_with(b"--") {
            let (part, after) = split_once(rest, delimiter.as_bytes())?;
            let (head, value) = split_once(part, b"\r\n\r\n")?;
            let head = String::from_utf8_lossy(head);
            let mut headers = head.lines().filter_map(|line| line.split_once(':'));
            let (_, disposition) =
                headers.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition"))?;
            if ["filename", "filename*"].iter().all(|name| parameter(disposition, name).is_none()) {
                let name = parameter(disposition, "name")?.to_owned();
                self.add(name, String::from_utf8_lossy(value).into_owned())?;
            }
            rest = after;
        }
        Some(())
    }

    fn add(&mut self, name: String, value: String) -> Option<()> {
        self.count += 1;
        self.bytes += name.len() + value.len();
        self.fields.entry(name).or_default().push(value);
        (self.count <= FIELDS_MAX && self.bytes <= FORM_BYTES_MAX).then_some(())
    }
}

fn is_document(text: &str) -> bool {
    text.starts_with(['{', '[']) && json::is_embeddable(text, 2)
}

/// A parameter of a header value, such as the `name` in `form-data; name="city"`.
fn parameter<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = header.split(';').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(known, _)| known.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().trim_matches('"'))
}

fn split_once<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = memmem::find(bytes, separator)?;
    Some((&bytes[..at], &bytes[at + separator.len()..]))
}
