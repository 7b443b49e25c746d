//! Connects the gateway to the schema registry.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use proxy_gateway::schemas::{Rejection, SchemaCheck, Schemas};
use registry_api::{SendCheck, Subjects};

#[derive(Debug)]
pub(crate) struct Registry(pub(crate) Arc<Subjects>);

impl Schemas for Registry {
    fn begin_check(&self) -> Option<Box<dyn SchemaCheck + '_>> {
        Some(Box::new(Check(self.0.send_check(false)?)))
    }
}

struct Check<'a>(SendCheck<'a>);

impl SchemaCheck for Check<'_> {
    fn applies_to<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<bool, Rejection>> {
        Box::pin(async move { self.0.applies_to(topic).await.map_err(convert) })
    }

    fn message<'a>(
        &'a mut self,
        topic: &'a str,
        sys_flag: i32,
        properties: &'a [u8],
        body: &'a [u8],
    ) -> BoxFuture<'a, Result<(), Rejection>> {
        Box::pin(
            async move { self.0.message(topic, sys_flag, properties, body).await.map_err(convert) },
        )
    }
}

fn convert(rejection: registry_api::Rejection) -> Rejection {
    match rejection {
        registry_api::Rejection::Unavailable(failed) => Rejection::Unavailable(failed),
        other => Rejection::Invalid(other.to_string()),
    }
}
