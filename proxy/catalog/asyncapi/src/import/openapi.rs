//! Reads OpenAPI 3.0 and 3.1. A service sends the bodies of its webhooks and callbacks, and receives those of its paths.

use catalog::Channel;
use serde_json::{Value, json};

use super::payload::{self, Message, TYPE_HEADERS, is_json};
use super::reader::{NewChannel, OWN, ROCKETMQ, Reader};
use crate::error::{Error, Result};
use crate::notes::Kind;
use crate::place::Place;
use crate::schema::dialect::Dialect;

const METHODS: &str = "get put post delete options head patch trace";
const STRUCTURED: &str = "application/cloudevents+json";
/// The schemas of Amazon's registry describe a whole event, and have its type in this extension.
const AMAZON_TYPE: &str = "x-amazon-events-detail-type";

pub(super) fn read(reader: &mut Reader<'_, '_>, is_version_3_0: bool) -> Result<()> {
    let root = reader.files.main.clone();
    let channel = channel(reader, &root)?;
    let paths = if reader.is_export { Vec::new() } else { root.all("paths") };
    let webhooks = [root.all("webhooks"), root.all("x-webhooks")].concat();
    let has_operations = reader.is_export || !paths.is_empty() || !webhooks.is_empty();
    let service = reader.header(has_operations && !reader.is_export)?;
    let read = "openapi info jsonSchemaDialect servers paths webhooks x-webhooks components x-rocketmq x-ferromq";
    reader.leave_rest(&root, read);
    reader.leave_foreign(&root, "servers");
    let usual = if is_version_3_0 { Dialect::OpenApi30 } else { Dialect::Draft2020 };
    let dialect = root.text("jsonSchemaDialect").and_then(Dialect::of_uri).unwrap_or(usual);
    let mut walk = Walk { reader, channel, service, dialect };
    for webhook in &webhooks {
        walk.path(webhook, Some(webhook.key))?;
    }
    for path in &paths {
        walk.path(path, None)?;
    }
    if has_operations { Ok(()) } else { walk.schemas(&root) }
}

fn channel<'a>(reader: &mut Reader<'_, 'a>, root: &Place<'a>) -> Result<Channel> {
    let settings = &root.value[ROCKETMQ];
    let (channel, fields) = match (settings["bus"].as_str(), &reader.options.channel) {
        (Some(bus), _) => {
            let channel =
                format!("bus:{bus}").parse().map_err(|it: String| Error::new(root, it))?;
            (channel, json!({"description": root.value["info"]["description"]}))
        }
        (None, Some(channel)) => (Channel::clone(channel), json!({})),
        (None, None) => {
            let reason =
                "OpenAPI has no channels; name the place of its types with `--bus` or `--topic`";
            return Err(Error::new(&root.file, reason));
        }
    };
    let topic = settings["topic"].as_str().filter(|it| *it != channel.name()).map(str::to_owned);
    let extension = root.get(OWN).and_then(|it| it.get("channel"));
    let found = reader.found(root, fields, extension, "owner labels")?;
    Ok(reader.add_channel(NewChannel { channel, topic, queues: None, message_type: None }, found))
}

struct Walk<'w, 'r, 'a> {
    reader: &'w mut Reader<'r, 'a>,
    channel: Channel,
    service: Option<String>,
    dialect: Dialect,
}

impl<'a> Walk<'_, '_, 'a> {
    /// Reads the operations of a path or, with its name, of a webhook or callback.
    fn path(&mut self, entry: &Place<'a>, webhook: Option<&'a str>) -> Result<()> {
        let files = self.reader.files;
        let path = files.follow(entry)?;
        self.reader.leave_rest(&path, METHODS);
        for operation in METHODS.split(' ').filter_map(|it| path.get(it)) {
            let operation = files.follow(&operation)?;
            let described = format!("{} {}", operation.key.to_uppercase(), entry.key);
            let names = [webhook, operation.text("operationId"), Some(described.as_str())];
            let list = if webhook.is_some() { "sends" } else { "receives" };
            for name in self.operation(&operation, &Vec::from_iter(names.into_iter().flatten()))? {
                let edge =
                    self.service.clone().map(|it| (it, list, self.channel.clone(), Some(name)));
                self.reader.edges.extend(edge);
            }
            for callback in operation.all("callbacks") {
                if webhook.is_some() {
                    self.reader.notes.add(Kind::Field, "callbacks", &operation);
                    break;
                }
                for target in files.follow(&callback)?.children() {
                    self.path(&target, Some(callback.key))?;
                }
            }
        }
        Ok(())
    }

    /// Declares the types of a request body, and returns their names.
    fn operation(&mut self, operation: &Place<'a>, names: &[&str]) -> Result<Vec<String>> {
        let files = self.reader.files;
        let body = operation.get("requestBody").map(|it| files.follow(&it)).transpose()?;
        let all = body.iter().flat_map(|it| it.all("content")).collect::<Vec<_>>();
        let rank = |it: &&Place<'a>| {
            (!it.key.starts_with(STRUCTURED), it.key != "application/json", !is_json(it.key))
        };
        let Some(media) = all.iter().min_by_key(rank) else {
            self.reader.notes.add(Kind::NoEvent, "", operation);
            return Ok(Vec::new());
        };
        for other in all.iter().filter(|it| it.key != media.key) {
            self.reader.notes.add(Kind::Field, other.key, other);
        }
        let read = "operationId summary description deprecated requestBody callbacks parameters responses x-ferromq";
        self.reader.leave_rest(operation, read);
        self.reader.leave_foreign(operation, "parameters responses");
        self.reader.leave_rest(media, "schema example examples");
        let mut examples = Vec::from_iter(media.value.get("example").map(|it| (None, it)));
        for entry in media.all("examples") {
            let example = files.follow(&entry)?;
            self.reader.leave_rest(&example, "summary value");
            let name =
                example.text("summary").or_else(|| (!self.reader.is_export).then_some(entry.key));
            examples.extend(example.value.get("value").map(|data| (name, data)));
        }
        let mut payloads = vec![media.get("schema")];
        if let Some(event) = media.get("schema").filter(|_| media.key.starts_with(STRUCTURED)) {
            let alternatives = files.follow(&event)?.all("oneOf");
            if !alternatives.is_empty() {
                payloads = alternatives.into_iter().map(Some).collect();
            }
        }
        let in_header = self.type_header(operation);
        let is_single = payloads.len() == 1;
        let mut types = Vec::new();
        if !is_single && !std::mem::take(&mut examples).is_empty() {
            self.reader.notes.add(Kind::Field, "examples", media);
        }
        for payload in payloads {
            let message = Message {
                summary: operation.text("summary"),
                description: operation
                    .text("description")
                    .or_else(|| body.as_ref()?.text("description")),
                is_deprecated: operation.value["deprecated"] == Value::Bool(true),
                content_type: Some(media.key),
                format: None,
                payload,
                examples: std::mem::take(&mut examples),
                extension: operation.get(OWN),
            };
            let (found, in_payload) =
                payload::declare(self.reader, operation, message, self.dialect)?;
            let certain = in_payload.or(in_header);
            let names = if certain.is_some() { certain.as_slice() } else { names };
            files.budget.spend(names.iter().map(|it| it.len()).sum(), operation)?;
            types.push(self.reader.add_type(&self.channel, names, found));
        }
        Ok(types)
    }

    /// Parameters are only searched for the type, so one that cannot be read is no reason to refuse.
    fn type_header(&self, operation: &Place<'a>) -> Option<&'a str> {
        let files = self.reader.files;
        operation.all("parameters").iter().find_map(|parameter| {
            let parameter = files.follow(parameter).ok()?;
            let name = parameter.text("name")?;
            TYPE_HEADERS.iter().find(|it| it.eq_ignore_ascii_case(name))?;
            payload::fixed(files, &parameter.get("schema")?).ok()?
        })
    }

    /// A document without operations is a collection of schemas, as schema registries write it.
    fn schemas(&mut self, root: &Place<'a>) -> Result<()> {
        let all = Vec::from_iter(root.get("components").iter().flat_map(|it| it.all("schemas")));
        let is_amazons = all.iter().any(|it| it.text(AMAZON_TYPE).is_some());
        for schema in all {
            let (name, payload) = match schema.text(AMAZON_TYPE) {
                Some(name) => {
                    (name, payload::property(self.reader.files, &schema, &["detail"], 0)?)
                }
                None if is_amazons => continue,
                None => (schema.key, Some(schema.clone())),
            };
            let message =
                Message { description: schema.text("description"), payload, ..Message::default() };
            let (found, _) = payload::declare(self.reader, &schema, message, self.dialect)?;
            self.reader.add_type(&self.channel, &[name], found);
        }
        Ok(())
    }
}
