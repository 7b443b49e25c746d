//! Finds the credentials that users write inside definitions: the password of a URL, and the constant values of headers
//! and query parameters whose names say that they are secret.
//!
//! Each secret has a [`Place`], which includes the server that receives it. A masked secret is kept, and a sealed one is
//! opened, only in the same place, so no change of a definition can send a stored secret to another server.

use json::node::{Node, Value};
use serde::Deserialize as _;

use crate::expression::is_computed_text;
use crate::rule::{Destination, HIDDEN, Invalid, Rule, Target};

/// A name that contains one of these words is secret. Case and punctuation are ignored.
const WORDS: [&str; 12] = [
    "authorization",
    "authentication",
    "token",
    "secret",
    "password",
    "passwd",
    "cookie",
    "credential",
    "apikey",
    "accesskey",
    "subscriptionkey",
    "functionskey",
];
/// A name that ends with one of these words is secret too.
const ENDINGS: [&str; 4] = ["auth", "authkey", "appkey", "privatekey"];
/// These names are secret only in a query.
const QUERY_NAMES: [&str; 6] = ["key", "sig", "sign", "signature", "pwd", "pass"];

/// The position of a secret in a definition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// The name of the target, or of the part of the definition.
    pub owner: String,
    /// Everything that decides which server gets the secret.
    pub server: String,
    /// `url`, `header.NAME` or `query.NAME`.
    pub field: String,
}

/// Gets each secret, and returns the text that replaces it, if any.
pub type Change<'a> = dyn FnMut(&Place, &str) -> Option<String> + 'a;

/// A definition, or a part of one, that can contain secrets.
pub trait HasSecrets: Clone {
    /// Calls `change` for each secret, always in the same order. Masks and sealed secrets count too.
    fn change_secrets(&mut self, change: &mut Change<'_>);

    /// A copy for answers.
    fn masked(&self) -> Self {
        let mut masked = self.clone();
        masked.change_secrets(&mut |_, _| Some(HIDDEN.to_owned()));
        masked
    }

    fn secrets(&self) -> Vec<(Place, String)> {
        let mut all = Vec::new();
        self.clone().change_secrets(&mut |place, secret| {
            all.push((place.clone(), secret.to_owned()));
            None
        });
        all
    }

    /// Replaces each mask with the secret of `stored`. Fails if that has none for the same server and field.
    fn keep_secrets(&mut self, stored: Option<&Self>) -> Result<(), Invalid> {
        let mut stored = StoredSecrets::new(stored.map(Self::secrets).unwrap_or_default());
        self.change_secrets(&mut |place, given| stored.replacement(place, given));
        stored.missing.map_or(Ok(()), |place| Err(not_stored(&place)))
    }
}

struct StoredSecrets {
    all: Vec<(Place, String)>,
    /// The places of the new definition so far. Several steps of a flow can have the same one.
    seen: Vec<Place>,
    missing: Option<Place>,
}

impl StoredSecrets {
    fn new(all: Vec<(Place, String)>) -> Self {
        Self { all, seen: Vec::new(), missing: None }
    }

    fn replacement(&mut self, place: &Place, given: &str) -> Option<String> {
        let earlier = self.seen.iter().filter(|seen| *seen == place).count();
        self.seen.push(place.clone());
        if given != HIDDEN {
            return None;
        }

        let exact = self.all.iter().filter(|(known, _)| known == place).nth(earlier);
        // A renamed or copied target keeps its secret if there is no doubt which one is meant.
        let is_similar = |known: &Place| known.server == place.server && known.field == place.field;
        let mut similar = self.all.iter().filter(|(known, _)| is_similar(known));
        let only = similar.next().filter(|first| similar.all(|other| other.1 == first.1));

        let kept = exact.or(only).map(|(_, secret)| secret.clone());
        if kept.is_none() && self.missing.is_none() {
            self.missing = Some(place.clone());
        }
        kept
    }
}

fn not_stored(Place { owner, field, .. }: &Place) -> Invalid {
    let reason = format!(
        "`{HIDDEN}` keeps the stored secret, but `{owner}` has none for this field and server; provide the secret"
    );
    Invalid::new(field, reason)
}

impl HasSecrets for Target {
    fn change_secrets(&mut self, change: &mut Change<'_>) {
        let node = |parameter| Node::deserialize(serde_json::to_value(parameter).ok()?).ok();
        let config = self.config.iter().filter(|(key, _)| is_relevant(key));
        let before = Vec::from_iter(config.filter_map(|(key, it)| Some((key.clone(), node(it)?))));

        let mut after = before.clone();
        let request = Request {
            owner: &self.name,
            kind: &self.kind,
            destination: self.destination.as_deref(),
        };
        request.change(&mut after, change);
        for ((key, new), (_, old)) in after.into_iter().zip(before) {
            if new != old {
                self.config.insert(key, new.to_serde().into());
            }
        }
    }
}

impl HasSecrets for Rule {
    fn change_secrets(&mut self, change: &mut Change<'_>) {
        for target in &mut self.targets {
            target.change_secrets(change);
        }
    }
}

impl HasSecrets for Destination {
    fn change_secrets(&mut self, change: &mut Change<'_>) {
        change_url(&mut self.url, &self.name, None, change);
    }
}

/// The JSON of a rule, an API destination or a flow.
impl HasSecrets for Node {
    fn change_secrets(&mut self, change: &mut Change<'_>) {
        let name = text_at(self, "name");
        for (key, node) in entries(self) {
            match (key.as_str(), &mut node.value) {
                ("url", Value::Text(url)) => change_url(url, &name, None, change),
                ("targets", Value::List(all)) => {
                    for target in all {
                        change_connector(target, "target", change);
                    }
                }
                ("steps", Value::List(all)) => {
                    let steps = all.iter_mut().flat_map(entries);
                    for (_, call) in steps.filter(|(kind, _)| kind == "call") {
                        change_call(call, change);
                    }
                }
                _ => {}
            }
            if key == "source" {
                change_connector(node, "source", change);
            }
        }
    }
}

/// A URL with its secrets masked.
pub fn masked_url(url: &str) -> String {
    let mut url = url.to_owned();
    change_url(&mut url, "", None, &mut |_, _| Some(HIDDEN.to_owned()));
    url
}

/// Whether the value of a header with this name is a credential.
pub fn is_secret_header(name: &str) -> bool {
    let name = simplified(name);
    WORDS.iter().any(|word| name.contains(word)) || ENDINGS.iter().any(|end| name.ends_with(end))
}

fn is_secret_query(name: &str) -> bool {
    is_secret_header(name) || QUERY_NAMES.contains(&simplified(name).as_str())
}

fn simplified(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_lowercase()).collect()
}

/// Whether a parameter can hold a secret, or can decide on the server.
fn is_relevant(key: &str) -> bool {
    key == "url" || ["header.", "query.", "path."].iter().any(|prefix| key.starts_with(prefix))
}

/// The settings of a target or a source that are not among its parameters.
struct Request<'a> {
    owner: &'a str,
    kind: &'a str,
    destination: Option<&'a str>,
}

impl Request<'_> {
    fn change(&self, config: &mut [(String, Node)], change: &mut Change<'_>) {
        let server = self.server(config);
        // The headers of other types belong to the message.
        let is_http = self.kind == "http";
        for (key, node) in config {
            let is_secret = match key.split_once('.') {
                Some(("header", name)) => is_http && is_secret_header(name),
                Some(("query", name)) => is_http && is_secret_query(name),
                _ => false,
            };
            if is_secret {
                change_constant(node, &place(self.owner, &server, key), change);
            } else if key == "url" {
                for text in texts(node) {
                    change_url(text, self.owner, Some(&server), change);
                }
            }
        }
    }

    fn server(&self, config: &[(String, Node)]) -> String {
        let mut url = config.iter().find(|(key, _)| key == "url").map(|(_, node)| node.clone());
        let Some(url) = &mut url else { return self.destination.unwrap_or_default().to_owned() };

        let mut parts = Vec::from_iter(texts(url).into_iter().map(|text| server_of(text)));
        parts.sort();
        // A parameter `path.N` can fill in a part of the host.
        if parts.iter().any(|part| part.contains('*')) {
            let paths = config.iter().filter(|(key, _)| key.starts_with("path."));
            let mut paths =
                Vec::from_iter(paths.map(|(key, node)| format!("{key}={}", node.to_sorted_json())));
            paths.sort();
            parts.extend(paths);
        }
        parts.join(" ")
    }
}

/// Visits a target or the source of a flow. `unnamed` stands for a missing name.
fn change_connector(node: &mut Node, unnamed: &str, change: &mut Change<'_>) {
    let [name, kind, destination] = ["name", "type", "destination"].map(|key| text_at(node, key));
    let owner = if name.is_empty() { unnamed } else { &name };
    let request = Request { owner, kind: &kind, destination: Some(&destination) };
    if let Some((_, config)) = entries(node).iter_mut().find(|(key, _)| key == "config") {
        request.change(entries(config), change);
    }
}

/// Visits the step `call` of a flow.
fn change_call(call: &mut Node, change: &mut Change<'_>) {
    let server = server_of(&text_at(call, "url"));
    for (key, node) in entries(call) {
        match (key.as_str(), &mut node.value) {
            ("url", Value::Text(url)) => change_url(url, "call", None, change),
            ("headers", Value::Map(headers)) => {
                for (name, value) in headers.iter_mut().filter(|(name, _)| is_secret_header(name)) {
                    let place = place("call", &server, &format!("header.{name}"));
                    change_constant(value, &place, change);
                }
            }
            _ => {}
        }
    }
}

/// Visits the value of a header or a query parameter, unless it comes from the event.
fn change_constant(node: &mut Node, place: &Place, change: &mut Change<'_>) {
    let form = text_at(node, "form") + &text_at(node, "Form");
    let (node, is_escaped) = match form.as_str() {
        "CONSTANT" => (member(node, "value"), true),
        "TEMPLATE" => (member(node, "template"), false),
        _ => (Some(node), false),
    };
    let Some(node) = node else { return };
    let (Value::Text(text) | Value::Number(text)) = &node.value else { return };

    let is_computed = is_computed_text(text) || (form == "TEMPLATE" && text.contains("${"));
    if !text.is_empty()
        && (is_escaped || !is_computed)
        && let Some(new) = change(place, text)
    {
        node.value = Value::Text(new);
    }
}

/// Visits the password and the secret query parameters of a URL, which may be a template or a JSON string. `server`
/// replaces the URL's own.
pub fn change_url(url: &mut String, owner: &str, server: Option<&str>, change: &mut Change<'_>) {
    let server = server.map_or_else(|| server_of(url), str::to_owned);
    let mut found = Vec::new();
    if let Some((start, authority)) = authority(url)
        && let Some((user, _)) = authority.rsplit_once('@')
    {
        // Without a password, the name is a token.
        let skipped = user.find(':').map_or(0, |at| at + 1);
        found.push(("url".to_owned(), start + skipped..start + user.len()));
    }

    let quoted = url.strip_suffix('"').filter(|it| it.starts_with('"'));
    let sent = quoted.unwrap_or(url).split('#').next().unwrap_or_default();
    if let Some((before, query)) = sent.split_once('?') {
        let mut start = before.len() + 1;
        for pair in query.split('&') {
            if let Some((name, _)) = pair.split_once('=').filter(|(name, _)| is_secret_query(name))
            {
                found.push((format!("query.{name}"), start + name.len() + 1..start + pair.len()));
            }
            start += pair.len() + 1;
        }
    }

    let mut changed = String::new();
    let mut copied = 0;
    for (field, range) in found {
        let secret = &url[range.clone()];
        if !matches!(secret, "" | "*")
            && !secret.contains("${")
            && let Some(new) = change(&place(owner, &server, &field), secret)
        {
            changed.extend([&url[copied..range.start], new.as_str()]);
            copied = range.end;
        }
    }
    url.replace_range(..copied, &changed);
}

/// The position and the text of the part between `://` and the path.
fn authority(url: &str) -> Option<(usize, &str)> {
    let (scheme, rest) = url.split(['?', '#']).next()?.split_once("://")?;
    Some((scheme.len() + "://".len(), rest.split('/').next()?))
}

/// The scheme, host and port of a URL. For a text without them, it is everything before the query.
fn server_of(url: &str) -> String {
    let url = url.trim_matches('"');
    match authority(url) {
        Some((start, authority)) => {
            format!("{}{}", &url[..start], authority.rsplit('@').next().unwrap_or_default())
        }
        None => url.split('?').next().unwrap_or_default().to_owned(),
    }
}

fn place(owner: &str, server: &str, field: &str) -> Place {
    Place { owner: owner.to_owned(), server: server.to_owned(), field: field.to_owned() }
}

/// The text of a parameter, or the texts of a transform without its form.
fn texts(node: &mut Node) -> Vec<&mut String> {
    match &mut node.value {
        Value::Text(text) => vec![text],
        Value::Map(fields) => {
            let fields = fields.iter_mut().filter(|(key, _)| !key.eq_ignore_ascii_case("form"));
            fields.flat_map(|(_, node)| texts(node)).collect()
        }
        _ => Vec::new(),
    }
}

fn entries(node: &mut Node) -> &mut [(String, Node)] {
    match &mut node.value {
        Value::Map(entries) => entries.as_mut_slice(),
        _ => &mut [],
    }
}

fn member<'a>(node: &'a mut Node, key: &str) -> Option<&'a mut Node> {
    let found = entries(node).iter_mut().find(|(known, _)| known.eq_ignore_ascii_case(key));
    found.map(|(_, node)| node)
}

fn text_at(node: &Node, key: &str) -> String {
    node.get(key).and_then(Node::as_str).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests;
