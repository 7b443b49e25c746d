//! Parses the definitions in the bodies of requests.

use api::{Error, Result};
use events::rule::Connection;
use flow::api::FlowDefinition;
use flow::{Definition, Node, Value};
use remoting::http::Request;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::problem::{invalid, invalid_field};

/// The number of connections that a draft can bring.
const CONNECTIONS_MAX: usize = 100;

type Object = serde_json::Map<String, serde_json::Value>;

#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes a body")]
pub(super) struct FlowManifest {
    flows: Vec<FlowDefinition>,
}

/// A definition, sample events, or both.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes a body")]
pub(super) struct FlowDraft {
    #[schemars(flatten)]
    definition: Option<FlowDefinition>,
    /// Up to 1000 events to use instead of the source's messages. Missing required attributes get default values.
    sample: Option<Vec<Object>>,
    #[schemars(flatten)]
    connections: DraftConnections,
}

/// A definition to check, with connections that are not saved.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes a body")]
pub(super) struct FlowCheck {
    #[schemars(flatten)]
    definition: Option<FlowDefinition>,
    #[schemars(flatten)]
    connections: DraftConnections,
}

#[derive(Deserialize, JsonSchema)]
struct DraftConnections {
    /// Up to 100 connections that the source and the targets use instead of saved ones. They are not saved.
    connections: Option<Vec<Connection>>,
}

fn parse(body: &[u8]) -> Result<Node> {
    let text =
        std::str::from_utf8(body).map_err(|_| Error::invalid("the request body is not UTF-8"))?;
    Node::from_json(text).map_err(|it| invalid(flow::DefinitionError::from(it)))
}

/// The definition in the body.
pub(super) fn definition(request: &Request) -> Result<Definition> {
    named(parse(&request.body)?, request.param("flow"))
}

/// The definition in a body that may also have a sample, or `None` if the request is about the saved flow.
pub(super) fn draft(request: &Request) -> Result<Option<Definition>> {
    if request.body.is_empty() {
        return Ok(None);
    }
    let mut node = parse(&request.body)?;
    if let Value::Map(fields) = &mut node.value {
        fields.retain(|(name, _)| name != "sample");
        if fields.is_empty() {
            return Ok(None);
        }
        // Only a draft can bring connections: with nothing else, the body is an incomplete definition.
        fields.retain(|(name, _)| name != "connections");
    }
    named(node, request.param("flow")).map(Some)
}

/// The connections that a draft brings.
pub(super) fn connections(request: &Request) -> Result<Vec<Connection>> {
    if request.body.is_empty() {
        return Ok(Vec::new());
    }
    let json = &request.body;
    let body: serde_json::Value = serde_json::from_slice(json).unwrap_or_default();
    events::unknown::check::<Vec<Connection>>(&body["connections"])
        .map_err(|unknown| unknown.within("connections"))?;
    // The parser's message can quote a secret.
    let DraftConnections { connections } = serde_json::from_slice(json).map_err(|_| {
        Error::invalid("`connections` is invalid; `ferromq apply --dry-run` names the mistake")
    })?;
    let connections = connections.unwrap_or_default();
    if connections.len() > CONNECTIONS_MAX {
        return Err(Error::invalid(format!(
            "`connections` may have at most {CONNECTIONS_MAX} entries"
        )));
    }
    for connection in &connections {
        let name = connection.name.escape_debug();
        connector::check_connection(connection)
            .map_err(|invalid| Error::invalid(format!("connection `{name}`: {invalid}")))?;
    }
    Ok(connections)
}

pub(super) fn has_sample(request: &Request) -> bool {
    parse(&request.body).is_ok_and(|node| node.get("sample").is_some())
}

/// A definition may omit the name that the path gives, but must not contradict it.
fn named(mut node: Node, name: &str) -> Result<Definition> {
    if let (true, Value::Map(fields)) = (node.get("name").is_none(), &mut node.value) {
        let name = Node { value: Value::Text(name.to_owned()), line: node.line };
        fields.insert(0, ("name".to_owned(), name));
    }
    let definition = Definition::from_user(node).map_err(invalid)?;
    if definition.name != name {
        let reason = format!("the name must be the same as in the URL path, which has `{name}`");
        return Err(invalid_field(&definition, "name", reason));
    }
    Ok(definition)
}

/// The definition in one entry of a manifest.
pub(crate) fn entry(entry: &[u8]) -> Result<Definition> {
    Definition::from_user(parse(entry)?).map_err(invalid)
}

/// The definitions in the list `flows` of a manifest.
pub(crate) fn definitions(body: &[u8]) -> Result<Vec<Definition>> {
    let manifest = parse(body)?;
    let Some(Node { value: Value::List(flows), .. }) = manifest.get("flows") else {
        return Err(Error::invalid("the request body must be a JSON object with the list `flows`"));
    };
    if let Value::Map(fields) = &manifest.value {
        let is_list = |node: &Node| matches!(node.value, Value::List(_));
        api::only_lists(fields.iter().map(|(name, node)| (name.as_str(), is_list(node))))?;
    }
    flows.iter().map(|node| Definition::from_user(node.clone()).map_err(invalid)).collect()
}
