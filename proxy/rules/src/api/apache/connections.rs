//! The operations of Apache's API on connections and API destinations.

use std::sync::Arc;

use api::Error;
use definitions::{IfExists, connections};
use events::rule::{Auth, ClientIn, Connection, Destination, Invocation, Tls, check_name};
use events::secrets::masked_url;
use remoting::http::StatusCode;
use serde_json::{Value, json};

use super::failure::{Failure, WithCode as _};
use super::input::{Input, page};
use crate::bridge::Bridge;

pub(super) async fn serve_connection(
    bridge: &Arc<Bridge>,
    operation: &str,
    input: &Input,
) -> Result<Value, Failure> {
    let all = || bridge.definitions.connections();
    match operation {
        "listEnumsResponse" => {
            return Ok(
                json!({"authorizationTypeEnums": ["API_KEY_AUTH", "BASIC_AUTH", "OAUTH_AUTH"],
                "networkTypeEnums": ["PUBLIC_NETWORK", "PRIVATE_NETWORK"]}),
            );
        }
        "listConnections" => {
            let prefix = input.text("connectionNamePrefix").unwrap_or_default();
            let all = all();
            let found = all.iter().filter(|known| known.name.starts_with(prefix));
            return Ok(page(
                "connections",
                found.map(|known| connection_out(known)).collect(),
                input,
            ));
        }
        _ => {}
    }
    let name = input.need("connectionName").code("ConnectionNameInvalid")?;
    check_name("connectionName", name).code("ConnectionNameInvalid")?;
    let known = bridge.definitions.connection(name).code("ConnectionNotExist");
    match operation {
        "createConnection" | "updateConnection" => {
            // An update keeps omitted credentials, and the fields that this API does not expose.
            let (auth, invocation, tls) = match operation {
                "updateConnection" => {
                    known.map(|known| (known.auth, known.invocation, known.tls))?
                }
                _ => (Auth::None, Invocation::default(), Tls::default()),
            };
            check_network(input)?;
            let connection = Connection {
                name: name.to_owned(),
                description: input.text("description").unwrap_or_default().to_owned(),
                auth: if input.value("authParameters").is_some() { auth_in(input)? } else { auth },
                invocation,
                tls,
                created_ms: 0,
            };
            let saved =
                connections::save(&bridge.definitions, connection, if_exists(operation)).await;
            let saved = saved.code_if_exists("ConnectionAlreadyExist")?;
            Ok(json!({"connectionName": saved.name}))
        }
        "deleteConnection" => {
            match connections::delete(&bridge.definitions, name, None).await {
                Err(error) if error.status == StatusCode::NOT_FOUND => {
                    return Err(Failure::new("ConnectionNotExist", error.message));
                }
                outcome => {
                    outcome.code_if_used(&[("destination", "ConnectionBoundApiDestination")])?
                }
            }
            Ok(json!({}))
        }
        _ => Ok(json!({"connections": [connection_out(&known?)]})),
    }
}

fn if_exists(operation: &str) -> IfExists {
    if operation.starts_with("create") { IfExists::Fail } else { IfExists::Replace }
}

fn check_network(input: &Input) -> Result<(), Failure> {
    let network = Input::of(input.value("networkParameters").unwrap_or(&Value::Null));
    if network.text("networkType").is_none_or(|kind| kind == "PublicNetwork") {
        return Ok(());
    }
    let message = "networkType must be PublicNetwork; a proxy reaches private networks through its own host's routes";
    Err(Failure::new("ConnectionNetworkParametersInvalid", message))
}

fn auth_in(input: &Input) -> Result<Auth, Failure> {
    const INVALID: &str = "ConnectionAuthParametersInvalid";
    let part = |of: &Input, name: &str| Input::of(of.value(name).unwrap_or(&Value::Null));
    let given = part(input, "authParameters");
    let invocation = part(&given, "invocationHttpParameters");
    for list in ["bodyParameters", "headerParameters", "queryStringParameters"] {
        if !pairs(&invocation, list).is_empty() {
            let message = format!(
                "invocationHttpParameters.{list} is not supported; set these parameters on the target"
            );
            return Err(Failure::new(INVALID, message));
        }
    }
    let Some(kind) = given.text("authorizationType") else { return Ok(Auth::None) };
    let code = match kind {
        "BASIC_AUTH" => "BasicRequiredParameterIsEmpty",
        "API_KEY_AUTH" => "ApiKeyRequiredParameterIsEmpty",
        _ => "OAuthRequiredParameterIsEmpty",
    };
    let need = |of: &Input, name: &str| of.need(name).map(str::to_owned).code(code);
    match kind {
        "BASIC_AUTH" => {
            let basic = part(&given, "basicAuthParameters");
            Ok(Auth::Basic {
                username: need(&basic, "username")?,
                password: need(&basic, "password")?,
            })
        }
        "API_KEY_AUTH" => {
            let key = part(&given, "apiKeyAuthParameters");
            Ok(Auth::ApiKey { name: need(&key, "apiKeyName")?, value: need(&key, "apiKeyValue")? })
        }
        "OAUTH_AUTH" => {
            // Apache's SDKs spell this name in two ways.
            let oauth = match given.value("oauthParameters") {
                Some(oauth) => Input::of(oauth),
                None => part(&given, "oAuthParameters"),
            };
            let client = part(&oauth, "clientParameters");
            let more = match oauth.value("oauthHttpParameters") {
                Some(more) => Input::of(more),
                None => part(&oauth, "oAuthHttpParameters"),
            };
            Ok(Auth::Oauth {
                endpoint: need(&oauth, "authorizationEndpoint")?,
                client_id: need(&client, "clientID")?,
                client_secret: need(&client, "clientSecret")?,
                client_in: ClientIn::Body,
                scope: None,
                parameters: pairs(&more, "bodyParameters").into_iter().collect(),
            })
        }
        other => Err(Failure::new(
            INVALID,
            format!(
                "authorizationType must be API_KEY_AUTH, BASIC_AUTH or OAUTH_AUTH, not `{other}`"
            ),
        )),
    }
}

/// Parses a list of `{"key": …, "value": …}` objects.
fn pairs(of: &Input, list: &str) -> Vec<(String, String)> {
    let each = of.value(list).and_then(Value::as_array).into_iter().flatten().map(Input::of);
    let pair = |one: Input| Some((one.text("key")?.to_owned(), one.text("value")?.to_owned()));
    each.filter_map(pair).collect()
}

fn connection_out(connection: &Connection) -> Value {
    let connection = connection.shown();
    let auth = match &connection.auth {
        Auth::Basic { username, password } => json!({"authorizationType": "BASIC_AUTH",
            "basicAuthParameters": {"username": username, "password": password}}),
        Auth::ApiKey { name, value } => json!({"authorizationType": "API_KEY_AUTH",
            "apiKeyAuthParameters": {"apiKeyName": name, "apiKeyValue": value}}),
        Auth::Oauth { endpoint, client_id, client_secret, .. } => {
            json!({"authorizationType": "OAUTH_AUTH", "oauthParameters": {
                "authorizationEndpoint": endpoint, "httpMethod": "POST",
                "clientParameters": {"clientID": client_id, "clientSecret": client_secret}}})
        }
        // The connection has no credentials, or Apache's API cannot represent their type.
        _ => Value::Null,
    };
    json!({"connectionName": connection.name, "description": connection.description,
        "networkParameters": {"networkType": "PublicNetwork"}, "authParameters": auth,
        "gmtCreate": connection.created_ms})
}

pub(super) async fn serve_destination(
    bridge: &Arc<Bridge>,
    operation: &str,
    input: &Input,
) -> Result<Value, Failure> {
    if operation == "listApiDestinations" {
        let prefix = input.text("apiDestinationNamePrefix").unwrap_or_default();
        let connection = input.text("connectionName");
        let all = bridge.definitions.destinations();
        let found = all.iter().filter(|known| {
            known.name.starts_with(prefix)
                && connection.is_none_or(|name| known.connection.as_deref() == Some(name))
        });
        return Ok(page("apiDestinations", found.map(destination_out).collect(), input));
    }
    let name = input.need("apiDestinationName").code("ApiDestinationNameInvalid")?;
    check_name("apiDestinationName", name).code("ApiDestinationNameInvalid")?;
    let known = bridge.definitions.destination(name).code("ApiDestinationNotExist");
    match operation {
        "getApiDestination" => Ok(destination_out(&known?)),
        "deleteApiDestination" => {
            known?;
            bridge.control.delete_destination(name, None).await?;
            Ok(json!({}))
        }
        _ => {
            let before = if operation == "updateApiDestination" { Some(known?) } else { None };
            if let Some(connection) = input.text("connectionName") {
                bridge.definitions.connection(connection).code("ConnectionNotExist")?;
            }
            let destination = destination_in(name, input, before.as_ref())?;
            let saved = bridge.control.save_destination(destination, if_exists(operation)).await;
            let saved = match &saved {
                Err(Error { status: StatusCode::CONFLICT, .. }) => {
                    saved.code("ApiDestinationAlreadyExist")
                }
                _ => saved.code("ApiDestinationParametersInvalid"),
            }?;
            Ok(json!({"apiDestinationName": saved.name}))
        }
    }
}

/// Converts an API destination. In an update, omitted members keep their values from `before`.
fn destination_in(
    name: &str,
    input: &Input,
    before: Option<&Destination>,
) -> Result<Destination, Failure> {
    let api = input.value("httpApiParameters");
    if api.is_none() && before.is_none() {
        return Err(Failure::new("HttpApiParametersIsNull", "httpApiParameters is missing"));
    }
    let api = Input::of(api.unwrap_or(&Value::Null));
    let text = |given: Option<&str>, stored: fn(&Destination) -> Option<&String>| {
        given.map(str::to_owned).or_else(|| before.and_then(stored).cloned())
    };
    let rate = input.value("invocationRateLimitPerSecond").and_then(Value::as_u64);
    let rate = rate.and_then(|rate| u32::try_from(rate).ok());
    Ok(Destination {
        name: name.to_owned(),
        description: text(input.text("description"), |it| Some(&it.description))
            .unwrap_or_default(),
        url: text(api.text("endpoint"), |it| Some(&it.url))
            .ok_or_else(|| Failure::new("EndpointIsBlank", "endpoint is missing"))?,
        method: text(api.text("method"), |it| Some(&it.method))
            .unwrap_or_else(|| "POST".to_owned()),
        connection: text(input.text("connectionName"), |it| it.connection.as_ref()),
        rate_per_second: rate.or_else(|| before?.rate_per_second),
        created_ms: 0,
        modified_ms: 0,
    })
}

fn destination_out(destination: &Destination) -> Value {
    json!({"apiDestinationName": destination.name, "connectionName": destination.connection,
        "description": destination.description, "gmtCreate": destination.created_ms,
        "httpApiParameters": {"endpoint": masked_url(&destination.url), "method": destination.method},
        "invocationRateLimitPerSecond": destination.rate_per_second})
}
