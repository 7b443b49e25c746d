//! Consumes an AMQP queue. Delivery tags end with their channel, so the server repeats what was not acknowledged.

use std::collections::HashSet;
use std::sync::Arc;

use connector::{Context, Finding, Outlet, Reading, SinkError, Source, SourceError, SourceSetup};
use events::event::Event;
use events::rule::Invalid;
use futures_util::future::BoxFuture;

use super::client::{Client, Command, SCHEMES};
use super::content::read_properties;
use super::frame::{self, long, short};
use crate::message::{BODY_BYTES_MAX, Message, random_id};
use crate::server::Server;
use crate::subscription::{self, Item, Subscription};
use crate::wire::Wire;

#[derive(Debug)]
struct QueueSource {
    server: Server,
    queue: String,
    prefetch: u16,
    consumer_tag: String,
}

struct Consumer {
    client: Client,
    uri: String,
    /// With the delivery tag, this is the id of a message that has none.
    prefix: String,
    /// The unacknowledged tags of the messages that became dead letters without all their content.
    incomplete: HashSet<u64>,
}

pub(super) fn open(setup: SourceSetup, context: Arc<Context>) -> Result<Box<dyn Source>, Invalid> {
    let settings = &setup.settings;
    Ok(Box::new(QueueSource {
        server: Server::new(&SCHEMES, settings, setup.connection, context)?,
        queue: settings.required("queue")?.to_owned(),
        prefetch: settings.integer("prefetch").unwrap_or(1) as u16,
        consumer_tag: format!("ferromq-{}", setup.id),
    }))
}

/// The entry point of the fuzz target: reads the frames of a consumer, and returns whether they were decoded.
pub fn fuzz(input: &[u8]) -> bool {
    subscription::drain(&mut Consumer {
        client: Client::new(Wire::recorded(input)),
        uri: String::new(),
        prefix: String::new(),
        incomplete: HashSet::new(),
    })
}

impl QueueSource {
    async fn connect(&self) -> Result<Client, SinkError> {
        Client::connect(&self.server, &self.server.dialer()?).await
    }

    async fn consume(&self) -> Result<Consumer, SinkError> {
        let mut client = self.connect().await?;
        client.call(frame::QOS, &[&[0; 4], &self.prefetch.to_be_bytes(), &[0]]).await?;
        client.send(
            frame::CONSUME,
            &[&[0, 0], &short(&self.queue), &short(&self.consumer_tag), &[0], &long(&[])],
        );
        let uri = format!("{}#{}", self.server.uri(), connector::percent_encode(&self.queue));
        Ok(Consumer { client, uri, prefix: random_id(), incomplete: HashSet::new() })
    }
}

impl Source for QueueSource {
    fn read(&self, _reading: Reading, outlet: Outlet) -> BoxFuture<'_, SourceError> {
        let read = async { subscription::run(self.consume().await?, "", outlet).await };
        Box::pin(async {
            let Err(error) = read.await;
            self.server.source_error(error)
        })
    }

    fn check(&self) -> BoxFuture<'_, Vec<Finding>> {
        let checked = async {
            let mut client = self.connect().await?;
            client.find_queue(&self.queue).await?;
            client.close().await
        };
        Box::pin(async { self.server.findings(checked.await.map(|()| Vec::new())) })
    }

    /// A consumer that leaves deletes an auto-delete queue, and a quorum queue drops a message that returns too often.
    fn sample(&self, _count: usize) -> BoxFuture<'_, Result<Vec<Event>, SourceError>> {
        let why = "AMQP cannot show the messages of a queue without delivering them; give the preview sample events";
        Box::pin(async move { Err(SourceError::new(why)) })
    }
}

impl Consumer {
    fn delivered(&mut self, command: Command) -> Result<Item, SinkError> {
        let Command { mut arguments, properties, body, size, .. } = command;
        arguments.sized(1)?;
        let tag = arguments.number(8)?;
        let is_redelivered = arguments.number(1)? & 1 == 1;
        let exchange = arguments.sized(1)?;
        let routing_key = arguments.sized(1)?;
        let mut message =
            Message::new(format!("{}-{tag}", self.prefix), &self.uri, "amqp.message", &routing_key);
        if !exchange.is_empty() {
            message.attribute("exchange", &exchange);
        }
        if is_redelivered {
            message.attribute("redelivered", b"true");
        }
        if properties.is_some_and(|fields| read_properties(fields, &mut message).is_err()) {
            message.fault =
                Some("the headers of the message are malformed or nested too deeply".to_owned());
        }
        match size {
            ..=BODY_BYTES_MAX => message.set_body(body.freeze()),
            _ => message.set_oversized(size),
        }
        self.incomplete.extend(message.fault.is_some().then_some(tag));
        Ok(Item::Delivered(Some(Box::new(message)), Some(tag)))
    }
}

impl Subscription for Consumer {
    fn wire(&mut self) -> &mut Wire {
        &mut self.client.wire
    }

    fn next_item(&mut self) -> Result<Option<Item>, SinkError> {
        while let Some(command) = self.client.take()? {
            match command.method {
                frame::DELIVER => return self.delivered(command).map(Some),
                frame::CONSUME_OK => return Ok(Some(Item::Subscribed)),
                frame::CANCEL => {
                    return Err(SinkError::retryable(
                        "the server cancelled the consumer, because the queue was deleted or its node failed",
                    ));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    fn acknowledge(&mut self, tags: &[u64]) {
        let mut last = None;
        for tag in tags {
            if self.incomplete.remove(tag) {
                // The queue's dead letter exchange then gets the whole message.
                self.client.send(frame::REJECT, &[&tag.to_be_bytes(), &[0]]);
            } else {
                last = Some(tag);
            }
        }
        if let Some(last) = last {
            self.client.send(frame::ACK, &[&last.to_be_bytes(), &[1]]);
        }
    }

    fn ping(&mut self) {
        frame::put(&mut self.client.wire, frame::HEARTBEAT, 0, &[]);
    }
}
