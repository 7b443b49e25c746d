//! DescribeConfigs, AlterConfigs and IncrementalAlterConfigs.

use auth::Kind;
use kafka_core::context::{Decode, concurrently};
use kafka_core::error::{Refusal, message, text};
use kafka_core::topics::names;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult as Entry, DescribeConfigsResult,
};
use kafka_protocol::messages::{
    AlterConfigsResponse, DescribeConfigsResponse, IncrementalAlterConfigsResponse,
    alter_configs_response, incremental_alter_configs_response,
};
use kafka_wire::Reader;
use protocol::body::TopicConfig;
use protocol::kafka::{stored_group, stored_topic};

use crate::context::{ALTER_CONFIGS, Context, DESCRIBE_BROKER_CONFIGS, DESCRIBE_TOPIC_CONFIGS};
use crate::group_configs::{self, Wanted};
use crate::settings::applied::Applied;
use crate::settings::brokers::Brokers;
use crate::settings::update::Update;
use crate::settings::{self, KEYS, POLICY, Settings, Values};
use crate::topic_changes;

/// Limit (Kafka): Topics in an administrative request.
const RESOURCES_MAX: usize = 10_000;
/// The types of resources.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const NODE: i8 = 4;
pub(crate) const GROUP: i8 = 32;
/// The sources of values.
const FROM_TOPIC: i8 = 1;
pub(crate) const FROM_DEFAULT: i8 = 5;
const FROM_GROUP: i8 = 8;
/// The operations on a setting.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

pub(crate) fn limited<T>(resources: Vec<T>) -> kafka_wire::Result<Vec<T>> {
    if resources.len() > RESOURCES_MAX {
        return Err(kafka_wire::Error::TooManyElements(RESOURCES_MAX));
    }
    Ok(resources)
}

/// The type and name of each resource, with the wanted keys. No keys stand for all.
pub(crate) struct Describe(Vec<(i8, String, Vec<String>)>);

impl Decode for Describe {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        let resources = reader
            .structs(|fields| Ok((fields.i8()?, fields.string()?, fields.array(Reader::string)?)));
        limited(resources?).map(Self)
    }
}

pub(crate) async fn describe(context: &Context, request: Describe) -> DescribeConfigsResponse {
    let brokers = &Brokers::read(&context.server).await;
    let results = concurrently(request.0, |(kind, name, keys)| async move {
        let found = match brokers {
            Ok(brokers) => entries(context, brokers, kind, &name).await,
            Err(refusal) => Err(refusal.clone()),
        };
        let is_wanted =
            |entry: &Entry| keys.is_empty() || keys.iter().any(|key| *key == *entry.name);
        DescribeConfigsResult::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_error_code(context.code(&found))
            .with_error_message(message(&found))
            .with_configs(found.into_iter().flatten().filter(is_wanted).collect())
    });
    DescribeConfigsResponse::default().with_results(results.await)
}

async fn entries(
    context: &Context,
    brokers: &Brokers,
    kind: i8,
    name: &str,
) -> Result<Vec<Entry>, Refusal> {
    if kind == TOPIC {
        let topic = context.current_topic(name, DESCRIBE_TOPIC_CONFIGS).await?;
        if topic.config.attributes.is_empty() {
            // The attributes are unknown while none of its brokers is available.
            topic.queue(0)?;
        }
        let groups = brokers
            .of_topic(|group| topic.partitions.iter().any(|part| part.queue.broker == group));
        return Ok(of_topic(&Applied::new(groups, &topic.settings, &topic.config)));
    }

    if kind == GROUP {
        let settings = Box::pin(group_configs::describe(context, name)).await?;
        return Ok(settings.into_iter().map(of_group).collect());
    }

    let config = &context.server.config;
    context.authorize(Kind::Cluster, &config.cluster, DESCRIBE_BROKER_CONFIGS).await?;
    if kind != NODE {
        return Err(Refusal::new(
            ResponseError::InvalidRequest,
            "only topics, groups and brokers have settings",
        ));
    }

    let defaults = Applied::new(brokers.groups.clone(), &Settings::new(), &TopicConfig::default());
    let of = |key| defaults.value(key);
    let number = Values::From(0);
    let group_minutes =
        brokers.group_retention_ms.map_or_else(|| i32::MAX.into(), |ms| ms / 60_000);
    let all = [
        ("auto.create.topics.enable", Values::Flag, brokers.creates_topics.to_string()),
        ("default.replication.factor", number, defaults.replicas().to_string()),
        ("delete.topic.enable", Values::Flag, "true".to_owned()),
        ("log.cleanup.policy", Values::List, of(POLICY)),
        ("log.message.timestamp.type", Values::OneOf(&[]), of("message.timestamp.type")),
        ("log.retention.ms", number, of("retention.ms")),
        ("message.max.bytes", number, of("max.message.bytes")),
        ("min.insync.replicas", number, of("min.insync.replicas")),
        ("num.partitions", number, config.partitions.to_string()),
        ("offsets.retention.minutes", number, group_minutes.to_string()),
    ];

    let all = all
        .map(|(key, values, value)| entry(key, values, value, FROM_DEFAULT).with_read_only(true));
    // An empty name asks for the settings that were changed for all nodes.
    Ok(if name.is_empty() { Vec::new() } else { all.into() })
}

pub(crate) fn of_topic(applied: &Applied) -> Vec<Entry> {
    let entries = KEYS.iter().map(|&(key, values, _)| {
        let source = if applied.is_given(key) { FROM_TOPIC } else { FROM_DEFAULT };
        entry(key, values, applied.value(key), source)
    });
    entries.collect()
}

fn of_group(setting: group_configs::Setting) -> Entry {
    let source = if setting.is_given { FROM_GROUP } else { FROM_DEFAULT };
    let entry = entry(setting.key, Values::Text, setting.value, source);
    entry.with_config_type(setting.type_code)
}

fn entry(key: &'static str, values: Values, value: String, source: i8) -> Entry {
    let entry = Entry::default().with_name(key.into()).with_value(Some(text(value)));
    entry.with_config_source(source).with_config_type(values.code()).with_documentation(None)
}

/// The change of one setting.
struct Edit {
    key: String,
    operation: i8,
    value: Option<String>,
}

/// A topic, a group or a broker, with the changes of its settings.
struct Resource {
    kind: i8,
    name: String,
    edits: Vec<Edit>,
}

/// A request that is not incremental resets the settings that it does not name.
pub(crate) struct Alter<const IS_INCREMENTAL: bool> {
    resources: Vec<Resource>,
    dry_run: bool,
}

impl<const IS_INCREMENTAL: bool> Decode for Alter<IS_INCREMENTAL> {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        let edit = |fields: &mut Reader| {
            Ok(Edit {
                key: fields.string()?,
                operation: if IS_INCREMENTAL { fields.i8()? } else { SET },
                value: fields.nullable_string()?,
            })
        };
        let resources = reader.structs(|fields| {
            Ok(Resource {
                kind: fields.i8()?,
                name: fields.string()?,
                edits: fields.structs(edit)?,
            })
        })?;
        Ok(Self { resources: limited(resources)?, dry_run: reader.bool()? })
    }
}

pub(crate) async fn replace(context: &Context, request: Alter<false>) -> AlterConfigsResponse {
    let mut response = AlterConfigsResponse::default();
    for resource in request.resources {
        let changed = change(context, &resource, false, request.dry_run).await;
        let result = alter_configs_response::AlterConfigsResourceResponse::default();
        let result =
            result.with_resource_type(resource.kind).with_resource_name(text(resource.name));
        let result = result.with_error_code(context.code(&changed));
        response.responses.push(result.with_error_message(message(&changed)));
    }
    response
}

pub(crate) async fn alter(
    context: &Context,
    request: Alter<true>,
) -> IncrementalAlterConfigsResponse {
    let mut response = IncrementalAlterConfigsResponse::default();
    for resource in request.resources {
        let changed = change(context, &resource, true, request.dry_run).await;
        let result = incremental_alter_configs_response::AlterConfigsResourceResponse::default();
        let result =
            result.with_resource_type(resource.kind).with_resource_name(text(resource.name));
        let result = result.with_error_code(context.code(&changed));
        response.responses.push(result.with_error_message(message(&changed)));
    }
    response
}

async fn change(
    context: &Context,
    Resource { kind, name, edits }: &Resource,
    is_incremental: bool,
    dry_run: bool,
) -> Result<(), Refusal> {
    if *kind == GROUP {
        return Box::pin(change_group(context, name, edits, is_incremental, dry_run)).await;
    }
    if *kind != TOPIC {
        let message = "Kafka clients can change only topics and groups; use `ferromq cluster \
                       broker config` for brokers";
        return Err(Refusal::new(ResponseError::InvalidRequest, message));
    }

    names::check_writable(name)?;
    let edit = |old| {
        if !is_incremental {
            return edits.iter().try_fold(Settings::new(), apply).map(Update::whole);
        }
        let settings = edits.iter().try_fold(old, apply)?;
        Ok(Update { settings, keys: edits.iter().map(|edit| edit.key.clone()).collect() })
    };

    let changed = match context.current_topic(name, ALTER_CONFIGS).await {
        Ok(topic) => topic_changes::configure(&context.server, &topic, &edit, dry_run).await,
        Err(refusal) => Err(refusal),
    };
    if !dry_run {
        let keys = Vec::from_iter(edits.iter().map(|edit| edit.key.as_str())).join(",");
        context.audit(
            "AlterConfigs",
            &format!("topic={} keys={keys}", stored_topic(name)),
            &changed,
        );
    }
    changed
}

async fn change_group(
    context: &Context,
    name: &str,
    edits: &[Edit],
    is_incremental: bool,
    dry_run: bool,
) -> Result<(), Refusal> {
    let mut wanted = if is_incremental { Wanted::new() } else { group_configs::all_defaults() };
    for Edit { key, operation, value } in edits {
        let value = match *operation {
            SET => value.as_deref().map(str::trim),
            DELETE => None,
            _ => {
                return Err(settings::invalid(format!("this operation does not apply to `{key}`")));
            }
        };
        wanted.insert(key, value);
    }

    let changed = group_configs::change(context, name, &wanted, dry_run).await;
    if !dry_run {
        let keys = Vec::from_iter(edits.iter().map(|edit| edit.key.as_str())).join(",");
        let object = format!("group={} keys={keys}", stored_group(name));
        context.audit("AlterConfigs", &object, &changed);
    }
    changed
}

fn apply(mut all: Settings, Edit { key, operation, value }: &Edit) -> Result<Settings, Refusal> {
    let old = all.remove(key);
    // As in Kafka, the key may be unknown: MirrorMaker deletes every setting that has its default
    // at the source, including those of other versions and vendors.
    if matches!((*operation, value), (DELETE, _) | (SET, None)) {
        return Ok(all);
    }

    let new = match (*operation, value, Values::of(key)?) {
        (SET, Some(value), _) => value.trim().to_owned(),
        (APPEND | SUBTRACT, Some(value), Values::List) => {
            settings::check(key, value)?;
            let old = old.as_deref().unwrap_or(if key == POLICY { "delete" } else { "" });
            let named = Vec::from_iter(settings::items(value));
            let kept =
                settings::items(old).filter(|item| !item.is_empty() && !named.contains(item));
            let added = named.iter().copied().filter(|_| *operation == APPEND);
            Vec::from_iter(kept.chain(added)).join(",")
        }
        _ => return Err(settings::invalid(format!("this operation does not apply to `{key}`"))),
    };

    settings::check(key, &new)?;
    all.insert(key.clone(), new);
    Ok(all)
}
