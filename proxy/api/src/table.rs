//! The route table, and the conversion of typed handlers into its rows.

use std::any::TypeId;
use std::fmt;
use std::sync::Arc;

use futures_util::future::{BoxFuture, OptionFuture};
use remoting::http::Method;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::answer::{Answer, Ending};
use crate::body;
use crate::call::Call;
use crate::error::{Error, Result};
use crate::origin;
use crate::permission::Permission;
use crate::route::{Effect, Handler, Input, Route, Versioning};

/// Routes whose handlers may have different states.
#[derive(Default)]
pub struct Table {
    pub(crate) routes: Vec<Route>,
    pub(crate) amendments: Vec<Amendment>,
}

pub(crate) type Amendment = Box<dyn Fn(&mut Value) + Send + Sync>;

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.routes.fmt(f)
    }
}

impl Table {
    /// Adds the routes of `other`.
    pub fn merge(mut self, other: impl Into<Self>) -> Self {
        let other = other.into();
        self.routes.extend(other.routes);
        self.amendments.extend(other.amendments);
        self
    }

    /// Gives the read of the object at `path`, and all changes at or below that path, the [version](crate::version) of
    /// its record `KIND/NAME` in the configuration store. A route that already has versions keeps them.
    pub fn versioned(mut self, path: &'static str, kind: &'static str) -> Self {
        for route in self.routes.iter_mut().filter(|route| route.versioning.is_none()) {
            let is_of_object = route.path.strip_prefix(path).is_some_and(|rest| {
                rest.is_empty() || (rest.starts_with('/') && route.effect == Effect::Change)
            });
            if is_of_object {
                route.versioned_by(Versioning::Record { kind, path });
            }
        }
        self
    }

    /// Adds a function that completes the OpenAPI document with facts that no Rust type holds.
    pub fn amend(mut self, amendment: impl Fn(&mut Value) + Send + Sync + 'static) -> Self {
        self.amendments.push(Box::new(amendment));
        self
    }
}

/// It gets the state and [`Call::is_change`].
pub(crate) type Prepare<S> = fn(Arc<S>, bool) -> BoxFuture<'static, Result<()>>;

/// Routes whose handlers share the state `S`.
#[derive(Debug)]
pub struct Routes<S> {
    state: Arc<S>,
    table: Table,
    /// See [`Routes::each`].
    each: Option<(usize, Prepare<S>)>,
}

impl<S> From<Routes<S>> for Table {
    fn from(routes: Routes<S>) -> Self {
        routes.table
    }
}

macro_rules! methods {
    ($($name:ident $method:ident),*) => {$(
        #[doc = concat!("Adds a route for ", stringify!($method), ", as [`Routes::add`] does.")]
        pub fn $name<Q, B, A, F>(
            &mut self,
            path: &'static str,
            summary: &'static str,
            permission: Permission,
            handler: impl Fn(Arc<S>, Call<Q, B>) -> F + Send + Sync + 'static,
        ) -> &mut Route
        where
            Q: DeserializeOwned + JsonSchema + 'static,
            B: DeserializeOwned + JsonSchema + 'static,
            A: Answer,
            F: Future<Output = Result<A>> + Send + 'static,
        {
            self.add(Some(Method::$method), path, summary, permission, handler)
        }
    )*};
}

impl<S: Send + Sync + 'static> Routes<S> {
    pub fn new(state: Arc<S>) -> Self {
        Self { state, table: Table::default(), each: None }
    }

    /// Sets the size limit of the bodies of all routes that are added later, and a step that runs before each handler.
    pub fn each(self, body_bytes_max: usize, prepare: Prepare<S>) -> Self {
        Self { each: Some((body_bytes_max, prepare)), ..self }
    }

    methods!(get GET, post POST, put PUT, delete DELETE);

    /// Adds a route. Without a method, it matches every method that has no route of its own.
    ///
    /// In `path`, `{name}` stands for one segment. The handler must not block its thread, and it is dropped when the
    /// client disconnects.
    pub fn add<Q, B, A, F>(
        &mut self,
        method: Option<Method>,
        path: &'static str,
        summary: &'static str,
        permission: Permission,
        handler: impl Fn(Arc<S>, Call<Q, B>) -> F + Send + Sync + 'static,
    ) -> &mut Route
    where
        Q: DeserializeOwned + JsonSchema + 'static,
        B: DeserializeOwned + JsonSchema + 'static,
        A: Answer,
        F: Future<Output = Result<A>> + Send + 'static,
    {
        let state = self.state.clone();
        let each = self.each;
        let erased: Handler = Box::new(move |mut input| {
            let ending = Ending {
                revoked: input.revoked.take(),
                is_orderly: origin::is_from_console(&input.request),
            };
            match call(input) {
                Ok(call) => {
                    let preparing = each.map(|(_, prepare)| prepare(state.clone(), call.is_change));
                    // The box keeps the handler's future from being stored twice in the future below.
                    let answering = Box::pin(handler(state.clone(), call));
                    Box::pin(async move {
                        OptionFuture::from(preparing).await.transpose()?;
                        answering.await?.into_reply(ending)
                    })
                }
                Err(error) => Box::pin(std::future::ready(Err(error))),
            }
        });
        let mut route = Route::new(method, path, summary, permission, erased);
        if let Some((bytes, _)) = each {
            route.body_bytes_max(bytes);
        }
        if !is_unit::<Q>() {
            route.query = Some(Q::json_schema);
        }
        if !is_unit::<B>() {
            route.accepts::<B>().has_typed_body = true;
        }
        A::describe(&mut route);
        self.table.routes.push(route);
        self.table.routes.last_mut().expect("a route was just added")
    }
}

fn is_unit<T: 'static>() -> bool {
    TypeId::of::<T>() == TypeId::of::<()>()
}

fn call<Q, B>(input: Input) -> Result<Call<Q, B>>
where
    Q: DeserializeOwned + 'static,
    B: DeserializeOwned + JsonSchema + 'static,
{
    let Input { request, caller, query, dry_run, is_change, .. } = input;
    let query = serde_json::from_value(if is_unit::<Q>() { Value::Null } else { query })
        .map_err(|error| Error::invalid(format!("the query is invalid: {error}")))?;
    let text = if is_unit::<B>() { &b"null"[..] } else { body::text(&request.body) };
    let body = serde_json::from_slice(text).map_err(|error| {
        body::check_fields::<B>(text).err().unwrap_or_else(|| body::invalid(text, &error))
    })?;
    Ok(Call { query, body, dry_run, is_change, caller, request })
}
