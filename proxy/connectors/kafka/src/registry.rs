//! A client of an outside schema registry with Confluent's API.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use connector::{
    Call, Context, Parameter, REGISTRY_CONNECTION, Settings, SinkError, ValueKind, percent_encode,
};
use events::rule::Invalid;
use formats::{Codec, FILES_MAX, FormatKind};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use serde_json::Value;
use tokio::sync::Mutex;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 2 << 20;
/// The cache is emptied when the texts of its schemas reach this size. A small schema counts as [`ENTRY_BYTES_MIN`].
const CACHE_BYTES_MAX: usize = 8 << 20;
const ENTRY_BYTES_MIN: usize = 8 << 10;
/// Confluent's error code for an unknown id. A wrong URL has the status 404 too, but not this code.
const NO_SCHEMA: u32 = 40403;

pub(crate) const URL: Parameter = Parameter::setting(
    "registry",
    ValueKind::Text,
    "The URL of a schema registry with Confluent's API.",
)
.with_example("https://registry.example.com")
.checked(connector::check_url);
pub(crate) const CONNECTION: Parameter = Parameter::setting(
    REGISTRY_CONNECTION,
    ValueKind::Text,
    "The connection with the credentials for `registry`.",
);

#[derive(Debug)]
pub(crate) struct Registry {
    context: Arc<Context>,
    url: String,
    connection: Option<String>,
    /// The schemas by the path of their request, and their total size.
    cache: parking_lot::Mutex<(HashMap<String, Arc<Schema>>, usize)>,
    /// Lets one partition fetch a schema that all of them need.
    fetching: Mutex<()>,
}

#[derive(Debug)]
pub(crate) struct Schema {
    /// Only the version of a subject has an id.
    pub(crate) id: Option<u32>,
    pub(crate) codec: Result<Codec, String>,
    pub(crate) fetched: Instant,
}

/// Refuses the parameters that have no effect without another one.
pub(crate) fn check(settings: &Settings) -> Result<(), Invalid> {
    let is_set = |key: &str| settings.text(key).is_some_and(|it| it != "false");
    let of_registry = [REGISTRY_CONNECTION, "decodeKeys", "keySubject", "valueSubject"]
        .map(|it| (it, "registry"));
    let mut pairs = of_registry
        .into_iter()
        .chain(["valueVersion", "valueMessage"].map(|it| (it, "valueSubject")));
    let unmet = pairs.find(|(key, needed)| is_set(key) && !is_set(needed));
    unmet.map_or(Ok(()), |(key, needed)| {
        Err(Invalid::new(format!("config.{key}"), format!("needs `{needed}`")))
    })
}

pub(crate) fn version_path(subject: &str, version: Option<i64>) -> String {
    let version = version.map_or_else(|| "latest".to_owned(), |it| it.to_string());
    format!("subjects/{}/versions/{version}", percent_encode(subject))
}

impl Registry {
    pub(crate) fn new(context: &Arc<Context>, settings: &Settings) -> Option<Self> {
        Some(Self {
            context: context.clone(),
            url: settings.text("registry")?.trim_end_matches('/').to_owned(),
            connection: settings.text(REGISTRY_CONNECTION).map(str::to_owned),
            cache: parking_lot::Mutex::default(),
            fetching: Mutex::default(),
        })
    }

    /// The schema at a path, from the cache unless it was fetched before `since`.
    pub(crate) async fn schema(
        &self,
        path: &str,
        since: Option<Instant>,
    ) -> Result<Arc<Schema>, SinkError> {
        let cached =
            || self.cache.lock().0.get(path).filter(|it| Some(it.fetched) >= since).cloned();
        if let Some(schema) = cached() {
            return Ok(schema);
        }
        let _turn = self.fetching.lock().await;
        if let Some(schema) = cached() {
            return Ok(schema);
        }
        let (schema, bytes) = Box::pin(self.fetch(path)).await?;
        let mut cache = self.cache.lock();
        if cache.1 + bytes > CACHE_BYTES_MAX {
            *cache = Default::default();
        }
        cache.1 += bytes.max(ENTRY_BYTES_MIN);
        cache.0.insert(path.to_owned(), schema.clone());
        Ok(schema)
    }

    /// Fetches and compiles a schema with all that it refers to. Also returns the size of the texts.
    async fn fetch(&self, path: &str) -> Result<(Arc<Schema>, usize), SinkError> {
        let text_of = |it: &Value, field: &str| {
            let missing = || {
                SinkError::retryable(format!(
                    "the schema registry's answer for `{path}` has no `{field}`"
                ))
            };
            it[field].as_str().map(str::to_owned).ok_or_else(missing)
        };
        let references = |it: &Value| it["references"].as_array().cloned().unwrap_or_default();
        let fetched = clock::instant();
        let root = self.get(path).await?;
        let text = text_of(&root, "schema")?;
        let mut open = VecDeque::from(references(&root));
        let mut imports = Vec::new();
        let mut seen = HashSet::new();
        let is_avro = root["schemaType"].as_str().is_none_or(|it| it == "AVRO");
        while let Some(reference) = open.pop_front().filter(|_| imports.len() <= FILES_MAX) {
            let name = text_of(&reference, "name")?;
            let path =
                version_path(&text_of(&reference, "subject")?, reference["version"].as_i64());
            // Only Avro needs all versions that have one name.
            if seen.insert((name.clone(), is_avro.then(|| path.clone()))) {
                let found = self.get(&format!("{path}?deleted=true")).await?;
                imports.push((name, text_of(&found, "schema")?));
                open.extend(references(&found));
            }
        }
        let kind = match root["schemaType"].as_str() {
            _ if imports.len() > FILES_MAX => {
                Err(format!("it has more than {FILES_MAX} references"))
            }
            None | Some("AVRO") => Ok(FormatKind::Avro),
            Some("PROTOBUF") => Ok(FormatKind::Protobuf),
            Some("JSON") => Ok(FormatKind::Json),
            Some(_) => Err("its type is not AVRO, PROTOBUF or JSON".to_owned()),
        };
        let bytes = text.len() + imports.iter().map(|it| it.1.len()).sum::<usize>();
        let compile =
            move || Codec::with_references(kind?, &text, imports).map_err(|it| it.to_string());
        let codec = spawn_blocking(compile).await.map_err(SinkError::retryable)?;
        let codec = codec.map_err(|it| format!("the schema at `{path}` cannot be used: {it}"));
        let id = root["id"].as_u64().and_then(|it| it.try_into().ok());
        Ok((Arc::new(Schema { id, codec, fetched }), bytes))
    }

    /// Every error is retryable, except that an id is unknown.
    pub(crate) async fn get(&self, path: &str) -> Result<Value, SinkError> {
        let call = Call {
            method: "GET".to_owned(),
            url: format!("{}/{path}", self.url),
            headers: Vec::new(),
            body: bytes::Bytes::new(),
            connection: self.connection.clone(),
            timeout: TIMEOUT,
            response_bytes_max: RESPONSE_BYTES_MAX,
        };
        let failed =
            |reason: &str| format!("cannot read `{path}` from the schema registry: {reason}");
        let answer = call
            .fetch(&self.context)
            .await
            .map_err(|it| SinkError::retryable(failed(&it.message)))?;
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        if answer.status == 200 && !body.is_null() {
            return Ok(body);
        }
        let message = body["message"].as_str().unwrap_or("the answer is not that of a registry");
        let reason = failed(&format!("{message:.300} (status {})", answer.status));
        let is_unknown = body["error_code"] == NO_SCHEMA && path.starts_with("schemas/ids/");
        Err(if is_unknown { SinkError::refused(reason) } else { SinkError::retryable(reason) })
    }
}
