//! Forwards events to another bus of this cluster.

use std::sync::Arc;

use auth::Kind;
use events::event::Event;
use futures_util::future::BoxFuture;

use crate::connector::{Connector, publish_permission};
use crate::context::Context;
use crate::parameter::Parameter;
use crate::sink::{Delivery, Outgoing, Receipt, Sink, SinkError};
use crate::target::CompiledTarget;

pub(super) const CONNECTOR: Connector = Connector {
    name: "bus",
    title: "Event bus",
    help: "Publishes each event on another bus of this cluster. An event is forwarded to buses and topics at most \
           eight times; its attribute `ebhops` holds the count.",
    parameters: &[
        Parameter::new("bus", "The name of the bus.").required(),
        Parameter::new("body", "Replaces the data of the event."),
    ],
    permissions: |target| publish_permission(target, "bus", Kind::Bus),
    open: |target, context| Ok(Box::new(BusSink { target, context })),
    ..Connector::DEFAULT
};

struct BusSink {
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
}

impl Sink for BusSink {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            // All events are built first, so that nothing is published if one of them is refused.
            let events: Result<Vec<_>, _> =
                batch.iter().map(|delivery| bus_event(&self.target, delivery)).collect();
            for (bus, event) in events? {
                self.context.services.publish(&bus, event).await?;
            }
            Ok(Receipt::default())
        })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let (bus, event) = bus_event(&self.target, delivery)?;
        Ok(Outgoing {
            head: format!("bus {bus}"),
            headers: Vec::new(),
            body: event.to_json().into(),
        })
    }
}

/// Returns the bus and the event that a target of type `bus` publishes for a delivery.
pub fn bus_event(
    target: &CompiledTarget,
    delivery: &Delivery<'_>,
) -> Result<(String, Event), SinkError> {
    let mut event = target.forwarded(delivery)?;
    if let Some(body) = target.parameter("body", &event)? {
        event.datacontenttype = Some(body.content_type().to_owned());
        event.data = Some(body.text.into());
    }
    Ok((target.required("bus", &event)?, event))
}
