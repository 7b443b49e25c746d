//! Computes the folder of an event from its prefix and its time.

use std::fmt::Write as _;

use connector::{CompiledTarget, Settings, SinkError};
use events::event::Event;
use events::rule::Invalid;
use events::transform::Segment;
use jiff::Timestamp;

use crate::times::{TIME_FORMS, TimeReader};

/// The limit of common file systems, and of MinIO.
const FOLDER_BYTES_MAX: usize = 255;
/// The limit of the URL's folders and of the prefix. Both, the partition and the file name fit into S3's 1,024 bytes.
const FOLDERS_BYTES_MAX: usize = 360;

#[derive(Debug)]
pub(crate) struct Layout {
    /// The prefix, if it is the same for all events.
    constant_prefix: Option<String>,
    /// The format of the partition's folders, which Hive, Spark, Athena and DuckDB read as columns.
    partition: Option<&'static str>,
    times: TimeReader,
}

impl Layout {
    pub(crate) fn new(settings: &Settings) -> Result<Self, Invalid> {
        Ok(Self {
            constant_prefix: settings.text("prefix").map(with_slash),
            partition: match settings.text("partition") {
                Some("day") => Some("date=%Y-%m-%d/"),
                Some("hour") => Some("date=%Y-%m-%d/hour=%H/"),
                _ => None,
            },
            times: TimeReader::new(settings)?,
        })
    }

    /// The folders of an event, each followed by a slash. `stored` applies to an event without a time.
    pub(crate) fn folder(
        &self,
        target: &CompiledTarget,
        event: &Event,
        stored: Timestamp,
    ) -> Result<String, SinkError> {
        let mut folder = match &self.constant_prefix {
            Some(prefix) => prefix.clone(),
            None if !target.target.config.contains_key("prefix") => String::new(),
            None => prefix(&target.segments("prefix", event)?)
                .map_err(|why| SinkError::refused(format!("`prefix` of this event: {why}")))?,
        };
        let Some(partition) = self.partition else { return Ok(folder) };
        let time = match target.text("time", event)? {
            Some(text) => self.times.parse_for_folder(&text).ok_or_else(|| {
                SinkError::refused(format!("`time` of this event must be {TIME_FORMS}"))
            })?,
            None => {
                let own = event.time.as_deref().and_then(|time| time.parse().ok());
                self.times.zone.to_datetime(own.unwrap_or(stored))
            }
        };
        folder += &time.strftime(partition).to_string();
        Ok(folder)
    }
}

/// Joins the parts of a computed prefix. Only the literal text of a template can separate folders.
pub(crate) fn prefix(segments: &[Segment]) -> Result<String, String> {
    // The result of a path is one literal, although it comes from the event.
    let is_template = segments.iter().any(|it| matches!(it, Segment::Value(_)));
    let mut text = String::new();
    for (index, segment) in segments.iter().enumerate() {
        match segment {
            Segment::Literal(literal) if is_template => text += literal,
            Segment::Literal(value) | Segment::Value(value) => escape(value, &mut text),
        }
        let ends_with_value = index + 1 == segments.len() && matches!(segment, Segment::Value(_));
        if ends_with_value && text.ends_with('/') {
            return Err(EMPTY_FOLDER.to_owned());
        }
    }
    if text.is_empty() {
        return Err(EMPTY_FOLDER.to_owned());
    }
    check_folders(&text)?;
    Ok(with_slash(&text))
}

const EMPTY_FOLDER: &str = "the name of a folder cannot be empty, `.` or `..`";

/// Appends a value in percent-encoding, which readers of Hive partitions reverse.
fn escape(value: &str, out: &mut String) {
    for (at, c) in value.char_indices() {
        // Readers skip a folder that begins with `.` or `_`, and Azure removes a dot at the end.
        let begins_folder = out.is_empty() || out.ends_with('/');
        let is_kept = match c {
            '_' => !begins_folder,
            '.' => !begins_folder && at + 1 < value.len(),
            _ => c == '-' || c.is_alphanumeric(),
        };
        if is_kept {
            out.push(c);
            continue;
        }
        for byte in c.encode_utf8(&mut [0; 4]).bytes() {
            write!(out, "%{byte:02X}").expect("a string accepts all text");
        }
    }
}

/// Checks folders that are separated by slashes. The text may be empty or end with a slash.
pub(crate) fn check_folders(text: &str) -> Result<(), String> {
    if text.len() > FOLDERS_BYTES_MAX {
        return Err(format!("the folders must have at most {FOLDERS_BYTES_MAX} bytes together"));
    }
    for name in text.split_terminator('/') {
        // MinIO also rejects these names with spaces around them.
        if matches!(name.trim(), "" | "." | "..") {
            return Err(EMPTY_FOLDER.to_owned());
        }
        if name.len() > FOLDER_BYTES_MAX || name.contains(|c: char| c.is_control() || c == '\\') {
            return Err(format!(
                "the name of a folder must have at most {FOLDER_BYTES_MAX} bytes, and no backslash or control character"
            ));
        }
    }
    Ok(())
}

pub(crate) fn with_slash(folders: &str) -> String {
    folders.split_terminator('/').flat_map(|name| [name, "/"]).collect()
}
