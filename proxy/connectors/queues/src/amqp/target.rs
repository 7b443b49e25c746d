//! Publishes events as mandatory, persistent messages, and waits for the confirmation of each.

use std::collections::BTreeMap;
use std::sync::Arc;

use connector::{CompiledTarget, Context, Dialer, Finding, Outgoing, Sink, SinkError};
use events::event::Event;
use events::event::message::PARTITION_KEY;
use events::rule::Invalid;

use super::client::{Client, SCHEMES};
use super::content::read_properties;
use super::frame::{self, check_short, long, short};
use crate::message::Message;
use crate::publisher::{self, Outcome, Publisher, constant, pairs, refuse};
use crate::server::Server;
use crate::wire::Wire;

/// The code with which the server closes the channel after a message that it does not accept, such as a large one.
const PRECONDITION_FAILED: u16 = 406;

struct AmqpPublisher {
    exchange: String,
    refuses_unroutable: bool,
}

struct Channel {
    client: Client,
    /// The number of messages that were published on the channel. Confirmations refer to it.
    published: u64,
}

/// `head` is the routing key.
struct Publication {
    outgoing: Outgoing,
    id: String,
    content_header: Vec<u8>,
}

/// RabbitMQ routes by these two headers, and closes the channel if they are not arrays.
pub(super) fn check_header_name(name: &str) -> Result<(), String> {
    if matches!(name, "CC" | "BCC") {
        return Err("RabbitMQ reserves the headers `CC` and `BCC`".to_owned());
    }
    check_short(name)
}

pub(super) fn open(
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
) -> Result<Box<dyn Sink>, Invalid> {
    let settings = target.settings()?;
    let server = Server::new(&SCHEMES, &settings, target.target.connection.clone(), context)?;
    let exchange = settings.text("exchange").unwrap_or_default().to_owned();
    let refuses_unroutable = settings.text("unroutable") == Some("refuse");
    Ok(publisher::sink(AmqpPublisher { exchange, refuses_unroutable }, server, target))
}

impl AmqpPublisher {
    /// Publishes the messages that have no outcome yet. After an error, the unconfirmed ones still have none.
    async fn publish(
        &self,
        channel: &mut Channel,
        messages: &[Publication],
        outcomes: &mut [Option<Outcome>],
    ) -> Result<(), SinkError> {
        let client = &mut channel.client;
        let mut unconfirmed = BTreeMap::new();
        for (index, message) in
            messages.iter().enumerate().filter(|(index, _)| outcomes[*index].is_none())
        {
            client.send(
                frame::PUBLISH,
                &[&[0, 0], &short(&self.exchange), &short(&message.outgoing.head), &[1]],
            );
            frame::put(&mut client.wire, frame::HEADER, 1, &[&message.content_header]);
            for part in message.outgoing.body.chunks(client.payload_max) {
                frame::put(&mut client.wire, frame::BODY, 1, &[part]);
            }
            channel.published += 1;
            unconfirmed.insert(channel.published, index);
        }
        while !unconfirmed.is_empty() {
            let mut command = client.command().await?;
            if let (frame::RETURN, Some(properties)) = (command.method, command.properties) {
                // The server returns an unroutable message first, and then confirms it.
                let mut returned = Message::default();
                read_properties(properties, &mut returned)?;
                let mut indexes =
                    unconfirmed.values().filter(|it| messages[**it].id == returned.event.id);
                let index = *indexes
                    .find(|it| outcomes[**it].is_none())
                    .ok_or_else(crate::wire::malformed)?;
                outcomes[index] = Some(Err(self.unroutable(&messages[index].outgoing.head)));
            } else if [frame::ACK, frame::NACK].contains(&command.method) {
                let last = command.arguments.number(8)?;
                let is_multiple = command.arguments.number(1)? & 1 == 1;
                let range = if is_multiple { 0..=last } else { last..=last };
                for tag in unconfirmed.range(range).map(|(tag, _)| *tag).collect::<Vec<_>>() {
                    let Some(index) = unconfirmed.remove(&tag) else { continue };
                    outcomes[index].get_or_insert_with(|| match command.method {
                        frame::ACK => Ok(()),
                        _ => Err(SinkError::retryable(
                            "the server rejected the message; a queue may be full",
                        )),
                    });
                }
            }
        }
        Ok(())
    }

    fn unroutable(&self, routing_key: &str) -> SinkError {
        let why = format!("the exchange `{}` routes `{routing_key}` to no queue", self.exchange);
        if self.refuses_unroutable { SinkError::refused(why) } else { SinkError::retryable(why) }
    }
}

impl Channel {
    async fn reopen(&mut self) -> Result<(), SinkError> {
        self.client.send(frame::CHANNEL_CLOSE_OK, &[]);
        self.client.call(frame::CHANNEL_OPEN, &[&[0]]).await?;
        self.published = 0;
        self.client.call(frame::CONFIRM_SELECT, &[&[0]]).await.map(drop)
    }
}

impl Publisher for AmqpPublisher {
    type Client = Channel;
    type Message = Publication;

    fn message(
        &self,
        target: &CompiledTarget,
        event: &Event,
        id: &str,
    ) -> Result<Publication, SinkError> {
        let key = event.attribute(PARTITION_KEY).unwrap_or_default();
        let head = target.text("routingKey", event)?.unwrap_or_else(|| key.to_owned());
        refuse("routingKey", check_short(&head))?;
        let headers = pairs(target, "header.", event)?;
        let body = target.payload(event)?;
        let entry = |(name, value): &(String, String)| {
            [&short(name)[..], b"S", &long(value.as_bytes())].concat()
        };
        let table: Vec<u8> = headers.iter().flat_map(entry).collect();
        let has_own_body = target.target.config.contains_key("body");
        let content_type =
            event.datacontenttype.as_deref().filter(|it| !has_own_body && it.len() <= 255);
        refuse("the delivery id", check_short(id))?;
        // The flags stand for the content type, the headers, the delivery mode and the message id.
        let flags = [if content_type.is_some() { 0xb0 } else { 0x30 }, 0x80];
        let size = (body.len() as u64).to_be_bytes();
        let content_type = content_type.map(short).unwrap_or_default();
        let parts: [&[u8]; 7] =
            [&[0, 60, 0, 0], &size, &flags, &content_type, &long(&table), &[2], &short(id)];
        let content_header = parts.concat();
        let outgoing = Outgoing { head, headers, body };
        Ok(Publication { outgoing, id: id.to_owned(), content_header })
    }

    fn show(&self, Publication { outgoing, .. }: Publication) -> Outgoing {
        Outgoing {
            head: format!("exchange `{}`, routing key `{}`", self.exchange, outgoing.head),
            ..outgoing
        }
    }

    async fn connect(&self, server: &Server, dialer: &Dialer) -> Result<Channel, SinkError> {
        let mut client = Client::connect(server, dialer).await?;
        client.call(frame::CONFIRM_SELECT, &[&[0]]).await?;
        Ok(Channel { client, published: 0 })
    }

    fn wire(channel: &mut Channel) -> &mut Wire {
        &mut channel.client.wire
    }

    async fn send(
        &self,
        channel: &mut Channel,
        messages: &[Publication],
    ) -> Result<Vec<Outcome>, SinkError> {
        let limit = channel.client.payload_max;
        let oversized = |message: &Publication| {
            let why = || format!("the headers exceed the limit of {limit} bytes");
            (message.content_header.len() > limit).then(|| Err(SinkError::refused(why())))
        };
        let mut outcomes: Vec<Option<Outcome>> = messages.iter().map(oversized).collect();
        match self.publish(channel, messages, &mut outcomes).await {
            Err(error) if error.status == Some(PRECONDITION_FAILED) => channel.reopen().await?,
            published => published?,
        }
        // The server does not say which message it refused, so the unconfirmed ones are published one at a time.
        for index in 0..messages.len() {
            match self
                .publish(channel, &messages[index..=index], &mut outcomes[index..=index])
                .await
            {
                Err(error) if error.status == Some(PRECONDITION_FAILED) => {
                    outcomes[index] = Some(Err(SinkError::refused(error.message)));
                    channel.reopen().await?;
                }
                published => published?,
            }
        }
        Ok(outcomes.into_iter().flatten().collect())
    }

    async fn check(
        &self,
        target: &CompiledTarget,
        channel: &mut Channel,
    ) -> Result<Vec<Finding>, SinkError> {
        let client = &mut channel.client;
        if !self.exchange.is_empty() {
            let passive: [&[u8]; 4] = [&[0, 0], &short(&self.exchange), &[0, 1], &long(&[])];
            client.call(frame::EXCHANGE_DECLARE, &passive).await?;
        } else if let Some(queue) = constant(target, "routingKey") {
            client.find_queue(queue).await?;
        }
        client.close().await.map(|()| Vec::new())
    }
}
