//! The place at which a partition without a position begins.

/// Where a partition without a position begins.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Start<'a> {
    /// A group whose offset takes precedence.
    pub(crate) group: Option<&'a str>,
    pub(crate) place: Place,
}

/// The parameter `start`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Earliest,
    /// The end of the partition, for a flow that was created or reset at this time.
    Latest(i64),
    /// The first record that has at least this timestamp.
    Time(i64),
}

impl Place {
    /// `{"timestamp": TIME}` is accepted as for topics.
    pub(crate) fn parse(text: &str, started_ms: i64) -> Result<Self, String> {
        let object = serde_json::from_str::<serde_json::Value>(text).ok();
        let inner = object.as_ref().and_then(|it| it.get("timestamp")).map(ToString::to_string);
        let time = match inner.as_deref().map_or(text, |inner| inner.trim_matches('"')) {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest(started_ms)),
            time => time,
        };
        let time_ms = time
            .parse()
            .ok()
            .or_else(|| Some(time.parse::<jiff::Timestamp>().ok()?.as_millisecond()));
        let reason = "must be `earliest`, `latest`, a time such as 2026-01-31T08:15:00Z, or milliseconds since 1970";
        time_ms.filter(|ms: &i64| *ms >= 0).map(Self::Time).ok_or_else(|| reason.to_owned())
    }
}

#[test]
fn a_start_is_a_word_or_a_time() {
    for (text, expected) in [
        ("earliest", Place::Earliest),
        ("latest", Place::Latest(7)),
        ("1500", Place::Time(1500)),
        ("1970-01-01T01:00:01+01:00", Place::Time(1000)),
        (r#"{"timestamp": "1970-01-01T00:00:02Z"}"#, Place::Time(2000)),
    ] {
        assert_eq!(Place::parse(text, 7), Ok(expected), "{text}");
    }
    assert!(Place::parse("-2", 7).is_err() && Place::parse("yesterday", 7).is_err());
}
