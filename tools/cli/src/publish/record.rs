//! The flags with which `ferromq pub` writes Kafka records.

use admin::record::{self, Parts};
use admin::send::Draft;
use anyhow::Result;
use protocol::kafka::records::Record;
use registry::{KeyFormat, Serializers};
use remoting::clock;

use crate::failure::Failure;
use crate::schemas::Schemas;
use crate::target::Target;
use crate::time::Moment;
use crate::viewer::key_format;

#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "record_flags")]
#[command(next_help_heading = "Kafka records")]
pub struct Flags {
    /// Write Kafka records, which have one key and only the given headers, and can be empty; the flags below imply it
    #[arg(long)]
    pub record: bool,
    /// Add a header; a name can be repeated, and NAME alone has a null value
    #[arg(long = "header", value_name = "NAME=VALUE")]
    pub headers: Vec<String>,
    /// The timestamp: milliseconds since 1970, or a time such as 2026-07-30T12:00:00 [default: now]
    #[arg(long, value_name = "TIME", value_parser = timestamp, allow_negative_numbers = true)]
    pub timestamp: Option<i64>,
    /// Write one record with a null value, which deletes its key in a compacted topic
    #[arg(long, conflicts_with_all = ["body", "file", "input", "key_separator", "key_field"])]
    pub tombstone: bool,
    /// Encode each JSON body with the newest schema of this subject, such as orders-value
    #[arg(long, value_name = "SUBJECT")]
    pub subject: Option<String>,
    /// With --subject, a Protobuf message other than the first
    #[arg(long, value_name = "NAME", requires = "subject")]
    pub message: Option<String>,
    /// Encode each key, which is JSON or text, with the newest schema of this subject
    #[arg(long, value_name = "SUBJECT")]
    pub key_subject: Option<String>,
    /// Encode each key as Java's serializers encode a number: int32 or int64
    #[arg(long, value_name = "FORMAT", value_parser = key_format, conflicts_with = "key_subject")]
    pub key_format: Option<KeyFormat>,
}

fn timestamp(text: &str) -> Result<i64, String> {
    match text.parse() {
        Ok(ms @ -1..) => Ok(ms),
        Ok(_) => Err("a timestamp must be at least -1, which stands for none".to_owned()),
        Err(_) => Moment::parse(text).map(|moment| moment.at(clock::now_ms())),
    }
}

/// The flags with their schemas.
#[derive(Debug, Clone, Default)]
pub(super) struct Writer {
    flags: Flags,
    serializers: Serializers,
}

impl Writer {
    pub(super) fn new(flags: &Flags, target: &Target, topic: &str) -> Result<Self> {
        let mut schemas = Schemas::new(target, topic);
        let mut encoder = |subject: &Option<String>| {
            subject.as_deref().map(|name| schemas.encoder(name)).transpose()
        };
        let serializers = Serializers {
            value: encoder(&flags.subject)?,
            message: flags.message.clone(),
            key: encoder(&flags.key_subject)?,
            key_format: flags.key_format.unwrap_or_default(),
        };
        Ok(Self { flags: flags.clone(), serializers })
    }

    /// Whether the flags make each message a record.
    pub(super) fn is_used(&self) -> bool {
        let Flags { record, headers, timestamp, tombstone, .. } = &self.flags;
        *record
            || *tombstone
            || !headers.is_empty()
            || timestamp.is_some()
            || !self.serializers.is_empty()
    }

    /// Makes a message a record if the flags or the input ask for one.
    pub(super) fn convert(
        &self,
        draft: Draft,
        parts: Option<Parts>,
        is_tombstone: bool,
    ) -> Result<Draft> {
        if !self.is_used() && parts.is_none() && !is_tombstone && !draft.is_record() {
            return Ok(draft);
        }

        let edit = |record: &mut Record| {
            for header in &self.flags.headers {
                let (name, value) = header
                    .split_once('=')
                    .map_or((&**header, None), |(name, value)| (name, Some(value)));
                record
                    .headers
                    .push((name.to_owned().into(), value.map(|value| value.to_owned().into())));
            }
            record.time_ms = self.flags.timestamp.unwrap_or(record.time_ms);
            if is_tombstone || self.flags.tombstone {
                record.value = None;
            }
            self.serializers.apply(record)
        };
        let converted = record::convert(draft, parts.unwrap_or_default(), &edit, clock::now_ms());
        Ok(converted.map_err(Failure::Wrong)?)
    }
}
