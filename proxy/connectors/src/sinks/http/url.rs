//! Builds the URL of a request. Values from an event are encoded for their position, so that an event cannot direct the
//! request and its credentials to another resource.

use events::transform::Segment;

use crate::client::percent_encode;
use crate::sink::SinkError;

/// Marks the position of a value while the URL is split. A valid URL cannot contain this character.
const MARK: char = '\0';

/// Joins the segments of the parameter `url`, and replaces each `*` in its literal text with the next of `stars`.
pub(super) fn build(segments: Vec<Segment>, stars: Vec<String>) -> Result<String, SinkError> {
    let (outline, values) = outline(segments, stars)?;
    let mut values = values.iter().map(String::as_str);
    // A fragment is never sent, and would hide the query parameters that are appended later.
    let outline = outline.split('#').next().unwrap_or_default();
    let Some((scheme, rest)) = outline.split_once("://") else {
        return Err(SinkError::permanent(
            "the URL is invalid: it must begin with http:// or https://",
        ));
    };
    let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let (user, host) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    let (path, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));

    let mut url = fill(scheme, &mut values) + "://" + &fill(user, &mut values);
    url += &fill_host(host, &mut values)?;
    for segment in path.split_inclusive('/') {
        let filled = fill(segment, &mut values);
        // Clients and servers resolve `.` and `..`, and many servers ignore an empty segment.
        let name = filled.trim_end_matches('/').to_ascii_lowercase().replace("%2e", ".");
        if segment.contains(MARK) && matches!(name.as_str(), "" | "." | "..") {
            return Err(SinkError::permanent(
                "a value in the path of the URL must not be missing, empty, `.` or `..`",
            ));
        }
        url += &filled;
    }
    Ok(url + &fill(query, &mut values))
}

/// Returns the URL with a [`MARK`] in place of each value, and the values in their order.
fn outline(segments: Vec<Segment>, stars: Vec<String>) -> Result<(String, Vec<String>), SinkError> {
    let mut outline = String::new();
    let mut values = Vec::new();
    let mut stars = stars.into_iter();
    let has_scheme = segments.iter().any(|segment| {
        matches!(segment, Segment::Literal(text) if text.split('?').next().is_some_and(|it| it.contains("://")))
    });
    for (at, segment) in segments.into_iter().enumerate() {
        let text = match segment {
            Segment::Literal(text) => text,
            // A template such as `${base}/hook` deliberately takes the beginning of the URL from the event.
            Segment::Value(base) if at == 0 && !has_scheme => base,
            Segment::Value(value) => {
                outline.push(MARK);
                values.push(value);
                continue;
            }
        };
        if text.contains(MARK) {
            return Err(SinkError::permanent("the URL is invalid: it contains a null character"));
        }
        for character in text.chars() {
            let star = if character == '*' { stars.next() } else { None };
            outline.push(if star.is_some() { MARK } else { character });
            values.extend(star);
        }
    }
    Ok((outline, values))
}

/// Replaces each [`MARK`] with the next value, percent-encoded.
fn fill<'v>(outline: &str, values: &mut impl Iterator<Item = &'v str>) -> String {
    let mut literals = outline.split(MARK);
    let mut text = literals.next().unwrap_or_default().to_owned();
    for literal in literals {
        text += &percent_encode(values.next().unwrap_or_default());
        text += literal;
    }
    text
}

/// Replaces each [`MARK`] in a host and port. These have no encoding, so unsuitable values are rejected.
fn fill_host<'v>(
    outline: &str,
    values: &mut impl Iterator<Item = &'v str>,
) -> Result<String, SinkError> {
    let mut literals = outline.split(MARK);
    let mut host = literals.next().unwrap_or_default().to_owned();
    for literal in literals {
        let value = values.next().unwrap_or_default();
        let punctuation = if host.is_empty() && (literal.is_empty() || literal.starts_with(':')) {
            // The value is the whole host, which may be an IPv6 address and may include a port.
            "-_.:[]"
        } else if host.is_empty() || literal.contains('.') {
            "-_."
        } else {
            // At the end of a name, a dot would move the host into another domain.
            "-_"
        };
        if !value.chars().all(|it| it.is_ascii_alphanumeric() || punctuation.contains(it)) {
            return Err(SinkError::permanent(format!(
                "this value in the host or port of the URL may contain only letters, digits and `{punctuation}`"
            )));
        }
        host += value;
        host += literal;
    }
    Ok(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a URL in which `$` is a variable of a template.
    fn url(template: &str, value: &str) -> Option<String> {
        let mut segments = Vec::new();
        for (at, literal) in template.split('$').enumerate() {
            segments.extend((at > 0).then(|| Segment::Value(value.to_owned())));
            segments.extend((!literal.is_empty()).then(|| Segment::Literal(literal.to_owned())));
        }
        build(segments, vec![value.to_owned()]).ok()
    }

    #[test]
    fn a_value_stays_in_its_position() {
        for (template, value, expected) in [
            ("http://a/o/$/paid", "7/x?y=1#", Some("http://a/o/7%2Fx%3Fy%3D1%23/paid")),
            ("http://a/o/$", "名 \\*", Some("http://a/o/%E5%90%8D%20%5C%2A")),
            ("http://a/o/$", "../x", Some("http://a/o/..%2Fx")),
            ("http://a/o/$", "%2e%2e", Some("http://a/o/%252e%252e")),
            ("http://a/o/$/x", "..", None),
            ("http://a/o/$", ".", None),
            ("http://a/o/%2E$", ".", None),
            ("http://a/o/$", "", None),
            ("http://a/o/v$", "", Some("http://a/o/v")),
            ("http://a?v=$&w=1", "1&w=2", Some("http://a?v=1%26w%3D2&w=1")),
            ("http://a/?v=/$", "..", Some("http://a/?v=/..")),
            ("http://a/p#$", "x", Some("http://a/p")),
            ("http://u:$@a/", "@b/", Some("http://u:%40b%2F@a/")),
            ("http://$.shop.test/", "eu.a-1", Some("http://eu.a-1.shop.test/")),
            ("http://$.shop.test/", "other.test/", None),
            ("http://$.shop.test/", "other.test#", None),
            ("http://shop.test$/", ".other.test", None),
            ("http://shop.test$/", "@other", None),
            ("http://a:$/", "80", Some("http://a:80/")),
            ("http://a:$/", "80/x", None),
            ("http://$/p", "[::1]:80", Some("http://[::1]:80/p")),
            ("http://$/p", "a/x?", None),
        ] {
            assert_eq!(url(template, value).as_deref(), expected, "{template} {value}");
            let with_star = template.replace('$', "*");
            assert_eq!(url(&with_star, value).as_deref(), expected, "{with_star} {value}");
        }
    }

    #[test]
    fn a_template_can_take_the_beginning_of_the_url_from_the_event() {
        assert_eq!(url("$/hook", "http://a/v1").unwrap(), "http://a/v1/hook");
        assert_eq!(url("$://a/", "https").unwrap(), "https://a/");
        assert_eq!(url("$://a/", "http://b/").unwrap(), "http%3A%2F%2Fb%2F://a/");
    }
}
