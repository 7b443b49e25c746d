//! Files of JSON lines or Parquet in an object store or a directory, as a target.

mod bucket;
mod columns;
mod directory;
mod files;
mod format;
mod layout;
mod location;
mod role;
mod sink;
mod subject;
#[cfg(test)]
mod tests;
mod times;
mod transport;

use connector::{Connector, Guarantee, Need, Parameter, Settings, ValueKind};
use events::rule::{AuthKind, Batch, Invalid, Target};

use crate::format::Format;
use crate::location::Location;

pub const TARGET: Connector = Connector {
    name: "s3",
    title: "Object store",
    help: "Writes files of JSON lines or Parquet to S3, Azure Blob Storage, Google Cloud Storage or a folder.",
    page: "connectors/s3.md",
    guarantee: Guarantee::Ranges,
    batch: Some(Batch { count: 100_000, bytes: 32 << 20, window_ms: 60_000 }),
    has_large_batches: true,
    timeout_ms: Some(120_000),
    parameters: PARAMETERS,
    credentials: &[AuthKind::Aws, AuthKind::Azure, AuthKind::Google],
    check,
    permissions,
    open: |target, context| Ok(Box::new(sink::ObjectSink::new(target, context)?)),
    ..Connector::DEFAULT
};

const PARAMETERS: &[Parameter] = &[
    Parameter::setting(
        "url",
        ValueKind::Text,
        "The destination: `s3://BUCKET/FOLDER`, `az://CONTAINER/FOLDER`, `gs://BUCKET/FOLDER` or `file://FOLDER`.",
    )
    .required()
    .checked(location::check_url)
    .with_example("s3://lake/orders"),
    Parameter::setting(
        "endpoint",
        ValueKind::Text,
        "The server. Without it, the public server of Amazon, Azure or Google applies.",
    )
    .checked(location::check_endpoint)
    .with_example("https://minio.example.com:9000"),
    Parameter::setting(
        "region",
        ValueKind::Text,
        "The region of an S3 bucket. Without it, `us-east-1` applies.",
    )
    .checked(location::check_region)
    .with_example("eu-central-1"),
    Parameter::setting(
        "addressing",
        ValueKind::Choice(&["path", "virtual"]),
        "Whether S3 requests name the bucket in the path or in the host name. Without it, they use the path if \
         `endpoint` is set or the bucket's name has a dot.",
    ),
    Parameter::setting(
        "credentials",
        ValueKind::Choice(&["connection", "instance"]),
        "With `instance`, S3 requests use the role of the proxy's pod, task or machine instead of a connection. Only \
         super users may save such a target.",
    ),
    Parameter::setting(
        "checksum",
        ValueKind::Choice(&["sha256", "none"]),
        "The checksum of uploads to S3. Without it, they have SHA-256 unless `endpoint` belongs to OSS, COS or Google.",
    ),
    Parameter::setting(
        "format",
        ValueKind::Choice(&["jsonl", "jsonl.gz", "parquet"]),
        "The format of the files, which is also their extension.",
    )
    .with_default("jsonl"),
    Parameter::setting(
        "content",
        ValueKind::Choice(&["data", "event"]),
        "Whether a record is the event's data, or the whole event as CloudEvents JSON.",
    )
    .with_default("data"),
    Parameter::new("body", "The record, in place of the event's data."),
    Parameter::setting(
        "columns",
        ValueKind::List(parquet_writer::COLUMNS_MAX),
        "The columns of Parquet files, each as `NAME TYPE`. Without it, the files have the default columns.",
    )
    .checked(|text| columns::parse(text).map(drop))
    .with_example("amount decimal(12,2)"),
    Parameter::setting(
        "subject",
        ValueKind::Text,
        "A subject of the schema registry whose fields become the columns of Parquet files. `columns` then \
         adds columns or changes their types.",
    )
    .with_example("orders-value"),
    Parameter::setting(
        "unknownFields",
        ValueKind::Choice(&["refuse", "ignore"]),
        "What happens to a record with a field that is not in `columns`.",
    )
    .with_default("refuse"),
    Parameter::new("prefix", "Folders between those of `url` and those of `partition`.")
        .checked(layout::check_folders)
        .with_example("region=${{ $.data.region }}"),
    Parameter::setting(
        "partition",
        ValueKind::Choice(&["none", "day", "hour"]),
        "The period of event time that one folder holds.",
    )
    .with_default("day"),
    Parameter::new("time", "The time that selects the folder. Without it, the event's `time` applies.")
        .with_example("$.data.at"),
    Parameter::setting(
        "timeUnit",
        ValueKind::Choice(&["seconds", "milliseconds", "microseconds"]),
        "The unit of times that are numbers. Without it, they are milliseconds, but a `time` of ten digits is seconds.",
    ),
    Parameter::setting(
        "timeZone",
        ValueKind::Text,
        "The time zone of the folders' dates and hours, and of times that have no offset.",
    )
    .checked(|name| times::time_zone(name).map(drop))
    .with_default("UTC")
    .with_example("Asia/Shanghai"),
];

fn check(target: &Target) -> Result<(), Invalid> {
    let settings = Settings::new(PARAMETERS, &target.config)?;
    Format::new(&settings)?;
    if settings.text("content") == Some("event") && target.config.contains_key("body") {
        return Err(Invalid::new("config.body", "cannot be combined with `content: event`"));
    }
    let location = Location::new(&settings)?;
    let reason = match (location.service, &target.connection) {
        (_, None) if location.uses_role => return Ok(()),
        (_, Some(_)) if location.uses_role => {
            "`credentials: instance` needs no connection; remove one of them".to_owned()
        }
        (Some(service), None) => service.connection_needed(),
        (None, Some(_)) => "a folder needs no connection; remove this field".to_owned(),
        _ => return Ok(()),
    };
    Err(Invalid::new("connection", reason))
}

/// Only super users may write to the proxy's disk, or use its role.
fn permissions(target: &Target) -> Option<Vec<Need>> {
    let credentials = target.config.get("credentials").map(|it| it.constant());
    if credentials.is_some_and(|it| it.as_deref() != Some("connection")) {
        return None;
    }
    let subject =
        target.config.get("subject").map(|it| it.constant().ok_or(())).transpose().ok()?;
    let needs = Vec::from_iter(subject.and_then(|it| connector::subject_permission(&it)));
    let url = target.config.get("url").map(|url| url.constant());
    url.is_none_or(|url| url.is_some_and(|url| !url.starts_with("file:"))).then_some(needs)
}
