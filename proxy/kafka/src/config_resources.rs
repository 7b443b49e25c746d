//! ListConfigResources. Through it, tools find the groups that have settings and no members yet.

use std::collections::BTreeSet;

use kafka_core::context::Decode;
use kafka_core::error::{Refusal, text};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ListConfigResourcesResponse;
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_wire::Reader;

use crate::configs::{GROUP, NODE, TOPIC};
use crate::context::Context;
use crate::{group_configs, metadata};

/// The types of resources that only Kafka has.
const LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;

/// The types of the resources to list.
pub(crate) struct Types(BTreeSet<i8>);

impl Decode for Types {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let named = if version >= 1 { reader.array(Reader::i8)? } else { vec![CLIENT_METRICS] };
        let types = if named.is_empty() { vec![TOPIC, NODE, GROUP] } else { named };
        Ok(Self(BTreeSet::from_iter(types)))
    }
}

pub(crate) async fn list(context: &Context, Types(types): Types) -> ListConfigResourcesResponse {
    let mut response = ListConfigResourcesResponse::default();
    for kind in types {
        let names = Box::pin(names(context, kind)).await;
        if names.is_err() {
            return ListConfigResourcesResponse::default().with_error_code(context.code(&names));
        }

        for name in names.unwrap_or_default() {
            let resource = ConfigResource::default().with_resource_type(kind);
            response.config_resources.push(resource.with_resource_name(text(name)));
        }
    }
    response
}

async fn names(context: &Context, kind: i8) -> Result<BTreeSet<String>, Refusal> {
    match kind {
        GROUP => group_configs::list(context).await,
        TOPIC => {
            Ok(metadata::list(context).await?.into_iter().flat_map(|(name, _)| name).collect())
        }
        NODE => Ok(context.nodes().live.iter().map(|node| node.id.to_string()).collect()),
        LOGGER | CLIENT_METRICS => Ok(BTreeSet::new()),
        _ => Err(Refusal::new(ResponseError::UnsupportedVersion, "unknown type of resource")),
    }
}
