//! One row of the route table.

use std::fmt;
use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use remoting::http::{Method, Reply, Request, StatusCode};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::Value;

use crate::caller::Caller;
use crate::error::{Error, Result};
use crate::permission::{Need, Permission};
use crate::query::{self, Parameter};

pub(crate) const JSON: &str = "application/json";
pub(crate) const IF_MATCH: &str = "If-Match";
pub(crate) const IF_NONE_MATCH: &str = "If-None-Match";

/// Limit (HTTP API): Body of a request. Some routes have their own limit.
const BODY_BYTES_MAX: usize = 1024 * 1024;

pub(crate) type SchemaOf = fn(&mut SchemaGenerator) -> Schema;
pub(crate) type Handler = Box<dyn Fn(Input) -> BoxFuture<'static, Result<Reply>> + Send + Sync>;

/// An admitted request, before its query and body are converted to the handler's types.
pub(crate) struct Input {
    pub(crate) request: Request,
    pub(crate) caller: Caller,
    pub(crate) query: Value,
    pub(crate) dry_run: bool,
    pub(crate) is_change: bool,
    pub(crate) revoked: Option<BoxFuture<'static, Error>>,
}

/// The effect of a request on the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Read,
    /// The request publishes, receives or acknowledges messages. A read-only console may not make it.
    Messages,
    /// The request is written to the audit log, and a read-only console may not make it.
    Change,
}

/// The source of a route's [versions](crate::version).
#[derive(Debug, Clone, Copy)]
pub(crate) enum Versioning {
    Handler,
    /// The record of the configuration store whose key is `kind` and the values of the parameters in `path`.
    Record {
        kind: &'static str,
        path: &'static str,
    },
}

/// A media type and the schema of its content.
pub(crate) struct Content {
    pub(crate) media_type: &'static str,
    pub(crate) schema: Arc<dyn Fn(&mut SchemaGenerator) -> Schema + Send + Sync>,
}

impl Content {
    pub(crate) fn of<T: JsonSchema>(media_type: &'static str) -> Self {
        Self { media_type, schema: Arc::new(SchemaGenerator::subschema_for::<T> as SchemaOf) }
    }

    pub(crate) fn bytes(media_type: &'static str) -> Self {
        Self {
            media_type,
            schema: Arc::new(|_| json_schema!({"type": "string", "format": "binary"})),
        }
    }
}

/// A route. Its methods set the options that the types of its handler do not imply.
pub struct Route {
    /// `None` matches every method that has no route of its own.
    pub(crate) method: Option<Method>,
    pub(crate) path: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) permission: Permission,
    pub(crate) handler: Handler,
    pub(crate) effect: Effect,
    effect_of: Option<fn(&Request) -> Effect>,
    pub(crate) amend_refusal: fn(&mut Error),
    pub(crate) body_bytes_max: usize,
    pub(crate) query: Option<SchemaOf>,
    parameters: OnceLock<Vec<Parameter>>,
    pub(crate) bodies: Vec<Content>,
    pub(crate) answers: Vec<(StatusCode, Option<Content>)>,
    pub(crate) headers: Vec<(&'static str, &'static str)>,
    pub(crate) id: Option<&'static str>,
    pub(crate) status: Option<StatusCode>,
    has_dry_run: bool,
    pub(crate) versioning: Option<Versioning>,
    pub(crate) has_lists_of_names: bool,
    /// The table parses the body. Other bodies are messages, or definitions whose owners parse the names in them.
    pub(crate) has_typed_body: bool,
    /// The body is decoded as text before anything reads it. Messages and events keep their bytes.
    pub(crate) has_text_body: bool,
    pub(crate) is_for_senders: bool,
    pub(crate) is_always_signed: bool,
    pub(crate) is_documented: bool,
    /// A browser may request the route through a plain link.
    pub(crate) is_download: bool,
    pub(crate) is_stream: bool,
}

impl Route {
    pub(crate) fn new(
        method: Option<Method>,
        path: &'static str,
        summary: &'static str,
        permission: Permission,
        handler: Handler,
    ) -> Self {
        let is_get = method == Some(Method::GET);
        Self {
            method,
            path,
            summary,
            permission,
            handler,
            effect: if is_get { Effect::Read } else { Effect::Change },
            effect_of: None,
            amend_refusal: |_| {},
            body_bytes_max: BODY_BYTES_MAX,
            query: None,
            parameters: OnceLock::new(),
            bodies: Vec::new(),
            answers: Vec::new(),
            headers: Vec::new(),
            id: None,
            status: None,
            has_dry_run: false,
            versioning: None,
            has_lists_of_names: false,
            has_typed_body: false,
            has_text_body: false,
            is_for_senders: false,
            is_always_signed: false,
            is_documented: true,
            is_download: false,
            is_stream: false,
        }
    }

    /// Accepts `dryRun=true`. The handler must then check [`crate::Call::dry_run`]. Other routes refuse the parameter.
    pub fn dry_run(&mut self) -> &mut Self {
        self.has_dry_run = true;
        self
    }

    /// Answers a read or a dry run with a version, and accepts `If-Match` and `If-None-Match` for a change. The handler
    /// must call [`crate::version::check`].
    pub fn versioned(&mut self) -> &mut Self {
        self.versioned_by(Versioning::Handler)
    }

    pub(crate) fn versioned_by(&mut self, versioning: Versioning) -> &mut Self {
        self.versioning = Some(versioning);
        if self.effect == Effect::Change {
            self.header(IF_MATCH, "The `ETag` of a read or a dry run, or `*` if the object must exist. Another state fails with status 412.");
        }
        if self.method == Some(Method::PUT) {
            self.header(IF_NONE_MATCH, "With `*`, an existing object fails with status 412.");
        }
        self
    }

    /// Declares that the route changes nothing, although its method is not GET.
    pub fn reads(&mut self) -> &mut Self {
        self.effect = Effect::Read;
        self
    }

    /// Declares that the route publishes, receives or acknowledges messages, so that it is not audited.
    pub fn moves_messages(&mut self) -> &mut Self {
        self.effect = Effect::Messages;
        self
    }

    /// Computes the effect for each request, on a route that serves several operations.
    pub fn effect_by(&mut self, effect_of: fn(&Request) -> Effect) -> &mut Self {
        self.effect_of = Some(effect_of);
        self
    }

    /// Changes the error of a request that is refused before the handler runs, for the clients of another product.
    pub fn amend_refusals(&mut self, amend: fn(&mut Error)) -> &mut Self {
        self.amend_refusal = amend;
        self
    }

    /// Replaces the size limit of the body, which is 1 MiB.
    pub fn body_bytes_max(&mut self, bytes: usize) -> &mut Self {
        self.body_bytes_max = bytes;
        self
    }

    /// Accepts a body that the handler reads from [`crate::Call::request`].
    pub fn raw_body(&mut self, media_type: &'static str, bytes_max: usize) -> &mut Self {
        self.bodies.push(Content::bytes(media_type));
        self.body_bytes_max(bytes_max)
    }

    /// Replaces the status 200 of a successful answer.
    pub fn status(&mut self, status: StatusCode) -> &mut Self {
        let successes = self.answers.iter_mut().filter(|(known, _)| *known == StatusCode::OK);
        successes.for_each(|(known, _)| *known = status);
        self.status = Some(status);
        self
    }

    /// Replaces the `operationId`, which is otherwise derived from the method and the path.
    pub fn id(&mut self, id: &'static str) -> &mut Self {
        self.id = Some(id);
        self
    }

    /// Declares that the query parameters `topic` and `group` can have several names, separated by commas.
    pub fn lists_of_names(&mut self) -> &mut Self {
        self.has_lists_of_names = true;
        self
    }

    /// Describes a JSON body that the handler parses itself. The handler gets it in UTF-8, without a byte-order mark.
    pub fn accepts<B: JsonSchema>(&mut self) -> &mut Self {
        self.has_text_body = true;
        self.accepts_as::<B>(JSON)
    }

    /// Describes a body that reaches the handler unchanged.
    pub fn accepts_as<B: JsonSchema>(&mut self, media_type: &'static str) -> &mut Self {
        self.bodies.push(Content::of::<B>(media_type));
        self
    }

    /// Describes a JSON answer that the handler builds itself.
    pub fn answers<T: JsonSchema>(&mut self, status: StatusCode) -> &mut Self {
        self.answers.push((status, Some(Content::of::<T>(JSON))));
        self
    }

    pub fn answers_empty(&mut self, status: StatusCode) -> &mut Self {
        self.answers.push((status, None));
        self
    }

    /// Describes a request header that the handler reads.
    pub fn header(&mut self, name: &'static str, description: &'static str) -> &mut Self {
        self.headers.push((name, description));
        self
    }

    /// Accepts the `Origin` header of webhook senders, which is a plain host name, and any query parameter.
    pub fn for_senders(&mut self) -> &mut Self {
        self.is_for_senders = true;
        self
    }

    /// Requires credentials even in permissive mode.
    pub fn always_signed(&mut self) -> &mut Self {
        self.is_always_signed = true;
        self
    }

    /// Omits the route from the OpenAPI document and accepts any query parameter, because the route belongs to the API of
    /// another product.
    pub fn undocumented(&mut self) -> &mut Self {
        self.is_documented = false;
        self
    }

    /// Returns all permissions that the request needs, or `None` if it requires a super user.
    pub(crate) fn needs(&self, request: &Request, cluster: &str) -> Option<Vec<Need>> {
        // The handler may ignore a name in a foreign query, so that name must not narrow the permission.
        self.permission.needs(request, cluster, !self.has_foreign_query())
    }

    /// Whether the sender of a webhook or the API of another product defines the query. It is then not checked.
    pub(crate) fn has_foreign_query(&self) -> bool {
        self.is_for_senders || !self.is_documented
    }

    pub(crate) fn parameters(&self) -> &[Parameter] {
        self.parameters.get_or_init(|| self.query.map(query::parameters).unwrap_or_default())
    }

    pub(crate) fn has_dry_run(&self) -> bool {
        self.has_dry_run || self.parameters().iter().any(|it| it.name == query::DRY_RUN)
    }

    /// The effect of a request. A dry run only reads.
    pub(crate) fn effect(&self, request: &Request) -> Effect {
        if request.query(query::DRY_RUN) == Some("true") && self.has_dry_run() {
            return Effect::Read;
        }
        self.effect_of.map_or(self.effect, |effect_of| effect_of(request))
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method.as_ref().map_or("*", Method::as_str), self.path)
    }
}
