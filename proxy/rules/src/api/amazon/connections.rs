//! The operations of Amazon's API on connections and API destinations.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Error, Result};
use definitions::connections;
use events::rule::{
    Auth, ClientIn, Connection, Destination, HIDDEN, HttpParameter, Invocation, Tls, arn,
};
use events::secrets::masked_url;
use serde_json::{Value, json};

use super::input::{Input, if_exists, page, seconds};
use crate::bridge::Bridge;

const INVOCATION: &str = "InvocationHttpParameters";
/// The members of `InvocationHttpParameters`, in the order of [`Invocation::lists`].
const LISTS: [&str; 3] = ["HeaderParameters", "QueryStringParameters", "BodyParameters"];
const METHODS: [&str; 7] = ["POST", "GET", "HEAD", "OPTIONS", "PUT", "PATCH", "DELETE"];

fn destination_out(destination: &Destination) -> Value {
    let mut out = json!({"Name": destination.name, "HttpMethod": destination.method,
        "ApiDestinationArn": arn("api-destination", &destination.name), "ApiDestinationState": "ACTIVE",
        "InvocationEndpoint": masked_url(&destination.url), "Description": destination.description,
        "CreationTime": seconds(destination.created_ms), "LastModifiedTime": seconds(destination.modified_ms)});
    if let Some(connection) = &destination.connection {
        out["ConnectionArn"] = arn("connection", connection).into();
    }
    if let Some(rate) = destination.rate_per_second {
        out["InvocationRateLimitPerSecond"] = rate.into();
    }
    out
}

pub(super) async fn destinations(
    bridge: &Arc<Bridge>,
    operation: &str,
    input: &Input,
) -> Result<Value> {
    if operation == "ListApiDestinations" {
        let prefix = input.text("NamePrefix").unwrap_or_default();
        let all = bridge.definitions.destinations();
        let connection = input.text("ConnectionArn").map(arn_name);
        let found = all.iter().filter(|known| known.name.starts_with(prefix));
        let found = found.filter(|known| connection.is_none() || known.connection == connection);
        return page(input, "ApiDestinations", found.map(destination_out));
    }
    let name = input.need("Name")?;
    match operation {
        "DescribeApiDestination" => Ok(destination_out(&bridge.definitions.destination(name)?)),
        "DeleteApiDestination" => {
            bridge.control.delete_destination(name, None).await.map(|()| json!({}))
        }
        _ => {
            let known = bridge.definitions.destination(name).ok();
            if operation == "UpdateApiDestination" {
                bridge.definitions.destination(name)?;
            }
            input.one_of("HttpMethod", &METHODS)?;
            // In an update, omitted members keep their stored values.
            let text = |member: &str, before: Option<&String>| {
                input.text(member).map(str::to_owned).or_else(|| before.cloned())
            };
            let rate = input.0.get("InvocationRateLimitPerSecond").and_then(Value::as_u64);
            let before = known.as_ref();
            let connection = input.text("ConnectionArn").map(arn_name);
            if let Some(connection) = &connection {
                bridge.definitions.connection(connection)?;
            }
            let destination = Destination {
                name: name.to_owned(),
                description: text("Description", before.map(|it| &it.description))
                    .unwrap_or_default(),
                url: text("InvocationEndpoint", before.map(|it| &it.url))
                    .ok_or_else(|| Error::invalid("`InvocationEndpoint` is missing"))?,
                method: text("HttpMethod", before.map(|it| &it.method))
                    .unwrap_or_else(|| "POST".to_owned()),
                connection: connection.or_else(|| before?.connection.clone()),
                rate_per_second: rate
                    .and_then(|rate| u32::try_from(rate).ok())
                    .or_else(|| before?.rate_per_second),
                created_ms: 0,
                modified_ms: 0,
            };
            Ok(destination_out(
                &bridge.control.save_destination(destination, if_exists(operation)).await?,
            ))
        }
    }
}

/// The name in `…:connection/NAME/UUID`.
fn arn_name(arn: &str) -> String {
    arn.split('/').nth(1).unwrap_or(arn).to_owned()
}

fn connection_out(connection: &Connection) -> Value {
    let kind = match &connection.auth {
        Auth::Basic { .. } => "BASIC",
        Auth::Oauth { .. } => "OAUTH_CLIENT_CREDENTIALS",
        _ => "API_KEY",
    };
    let created = seconds(connection.created_ms);
    json!({"Name": connection.name, "ConnectionArn": arn("connection", &connection.name),
        "ConnectionState": "AUTHORIZED", "AuthorizationType": kind, "CreationTime": created,
        "LastModifiedTime": created})
}

pub(super) async fn connections(
    bridge: &Arc<Bridge>,
    operation: &str,
    input: &Input,
) -> Result<Value> {
    if operation == "ListConnections" {
        let all = bridge.definitions.connections();
        let prefix = input.text("NamePrefix").unwrap_or_default();
        let found = all.iter().filter(|known| known.name.starts_with(prefix));
        let state = input.text("ConnectionState");
        let found = found.map(|known| connection_out(known));
        let found = found.filter(|out| state.is_none_or(|state| out["ConnectionState"] == state));
        return page(input, "Connections", found);
    }
    let name = input.need("Name")?;
    match operation {
        "DescribeConnection" => {
            let connection = bridge.definitions.connection(name)?;
            let mut out = connection_out(&connection);
            out["Description"] = connection.description.as_str().into();
            out["AuthParameters"] = auth_out(&connection.auth);
            for (member, list) in LISTS.into_iter().zip(connection.invocation.lists()) {
                if !list.is_empty() {
                    out["AuthParameters"][INVOCATION][member] =
                        list.iter().map(parameter_out).collect();
                }
            }
            Ok(out)
        }
        "DeleteConnection" => {
            let connection = bridge.definitions.connection(name)?;
            connections::delete(&bridge.definitions, name, None).await?;
            Ok(connection_out(&connection))
        }
        _ => {
            input.one_of("AuthorizationType", &["BASIC", "OAUTH_CLIENT_CREDENTIALS", "API_KEY"])?;
            // In an update, omitted members keep their stored values, and so do masked secrets.
            let mut connection = match (operation, bridge.definitions.connection(name)) {
                ("CreateConnection", _) => {
                    let name = name.to_owned();
                    let description = String::new();
                    let auth = auth_in(input, None)?;
                    let invocation = Invocation::default();
                    Connection {
                        name,
                        description,
                        auth,
                        invocation,
                        tls: Tls::default(),
                        created_ms: 0,
                    }
                }
                (_, known) => known?,
            };
            if let Some(given) = input.0.get("AuthParameters") {
                if operation != "CreateConnection" {
                    connection.auth = auth_in(input, Some(&connection.auth))?;
                }
                if given[INVOCATION].is_object() {
                    for (member, list) in LISTS.into_iter().zip(connection.invocation.lists_mut()) {
                        *list = parameters_in(&given[INVOCATION][member], list);
                    }
                }
            }
            if let Some(description) = input.text("Description") {
                description.clone_into(&mut connection.description);
            }
            Ok(connection_out(
                &connections::save(&bridge.definitions, connection, if_exists(operation)).await?,
            ))
        }
    }
}

/// The `AuthParameters` of a connection, without secrets.
fn auth_out(auth: &Auth) -> Value {
    match auth {
        Auth::Basic { username, .. } => json!({"BasicAuthParameters": {"Username": username}}),
        Auth::ApiKey { name, .. } => json!({"ApiKeyAuthParameters": {"ApiKeyName": name}}),
        Auth::Oauth { endpoint, client_id, .. } => json!({"OAuthParameters": {"HttpMethod": "POST",
            "AuthorizationEndpoint": endpoint, "ClientParameters": {"ClientID": client_id}}}),
        Auth::Bearer { .. }
        | Auth::Hmac { .. }
        | Auth::Rocketmq { .. }
        | Auth::Certificate(_)
        | Auth::Aws { .. }
        | Auth::Azure { .. }
        | Auth::Google { .. }
        | Auth::Url { .. }
        | Auth::None => {
            json!({})
        }
    }
}

/// Parses `AuthParameters`. Omitted fields keep their values from `before`, so that a client can change only the
/// secret, or send back the output of DescribeConnection.
fn auth_in(input: &Input, before: Option<&Auth>) -> Result<Auth> {
    let given = input.0.get("AuthParameters").cloned().unwrap_or_default();
    // The secrets in `before` are masked; saving a masked value keeps the stored secret.
    let known = serde_json::to_value(before).unwrap_or_default();
    let text = |given: &Value, field: &str| {
        given.as_str().or_else(|| known[field].as_str()).unwrap_or_default().to_owned()
    };
    if let Some(basic) = given.get("BasicAuthParameters") {
        return Ok(Auth::Basic {
            username: text(&basic["Username"], "username"),
            password: text(&basic["Password"], "password"),
        });
    }
    if let Some(key) = given.get("ApiKeyAuthParameters") {
        return Ok(Auth::ApiKey {
            name: text(&key["ApiKeyName"], "name"),
            value: text(&key["ApiKeyValue"], "value"),
        });
    }
    if let Some(oauth) = given.get("OAuthParameters") {
        let (client_in, scope, mut parameters) = match before.cloned() {
            Some(Auth::Oauth { client_in, scope, parameters, .. }) => {
                (client_in, scope, parameters)
            }
            _ => (ClientIn::Body, None, BTreeMap::new()),
        };
        if let Some(http) = oauth.get("OAuthHttpParameters") {
            let pair = |one: &Value| {
                let name = one["Key"].as_str()?;
                let value = one["Value"].as_str().or_else(|| known["parameters"][name].as_str());
                Some((name.to_owned(), value.unwrap_or_default().to_owned()))
            };
            parameters.clear();
            let given = http["BodyParameters"].as_array().into_iter().flatten();
            for (name, value) in given.filter_map(pair) {
                if parameters.insert(name.clone(), value.clone()).is_some_and(|it| it != value) {
                    return Err(Error::invalid(format!(
                        "`OAuthHttpParameters` has two values for the body parameter `{name}`; a token request \
                         can have only one"
                    )));
                }
            }
        }
        return Ok(Auth::Oauth {
            endpoint: text(&oauth["AuthorizationEndpoint"], "endpoint"),
            client_id: text(&oauth["ClientParameters"]["ClientID"], "clientId"),
            client_secret: text(&oauth["ClientParameters"]["ClientSecret"], "clientSecret"),
            client_in,
            scope,
            parameters,
        });
    }
    let kept = before.filter(|_| given[INVOCATION].is_object()).cloned();
    kept.ok_or_else(|| Error::invalid("`AuthParameters` must contain BasicAuthParameters, ApiKeyAuthParameters or OAuthParameters"))
}

fn parameter_out(parameter: &HttpParameter) -> Value {
    let mut out = json!({"Key": parameter.name, "IsValueSecret": parameter.secret});
    if !parameter.secret {
        out["Value"] = parameter.value.as_str().into();
    }
    out
}

/// Parses a list of HTTP parameters. Amazon makes every member optional, so incomplete entries are skipped, not
/// rejected.
fn parameters_in(given: &Value, before: &[HttpParameter]) -> Vec<HttpParameter> {
    let mut parameters: Vec<HttpParameter> = Vec::new();
    for one in given.as_array().into_iter().flatten() {
        let Some(name) = one["Key"].as_str().filter(|name| !name.is_empty()) else { continue };
        let secret = one["IsValueSecret"].as_bool().unwrap_or(false);
        let value = one["Value"].as_str().unwrap_or(if secret { HIDDEN } else { "" });
        let parameter = HttpParameter { name: name.to_owned(), value: value.to_owned(), secret };
        let secrets =
            |list: &[HttpParameter]| list.iter().filter(|it| it.secret && it.name == name).count();
        if !parameter.is_hidden() || secrets(&parameters) < secrets(before) {
            parameters.push(parameter);
        }
    }
    parameters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_changed_alone() {
        let oauth = json!({"type": "oauth", "endpoint": "https://a/token", "clientId": "we",
            "clientSecret": HIDDEN, "scope": "events", "parameters": {"audience": HIDDEN}});
        for (mut auth, secret, given) in [
            (
                json!({"type": "basic", "username": "ann", "password": HIDDEN}),
                "password",
                json!({"BasicAuthParameters": {"Password": "new"}}),
            ),
            (
                json!({"type": "apiKey", "name": "x-key", "value": HIDDEN}),
                "value",
                json!({"ApiKeyAuthParameters": {"ApiKeyValue": "new"}}),
            ),
            (
                oauth,
                "clientSecret",
                json!({"OAuthParameters": {"ClientParameters": {"ClientSecret": "new"}}}),
            ),
        ] {
            let before: Auth = serde_json::from_value(auth.clone()).unwrap();
            let input = Input([("AuthParameters".to_owned(), given)].into_iter().collect());
            auth[secret] = "new".into();
            assert_eq!(json!(auth_in(&input, Some(&before)).unwrap()), auth);
        }
    }
}
