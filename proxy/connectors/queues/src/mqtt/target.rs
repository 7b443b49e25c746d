//! Publishes events with QoS 1, and waits for the acknowledgement of each.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::BytesMut;
use connector::{CompiledTarget, Context, Dialer, Finding, Outgoing, Sink, SinkError};
use events::event::Event;
use events::rule::{Invalid, Target};
use rumqttc_v5::{Packet, Publish, PublishProperties, QoS};

use super::client::{Client, SCHEMES, Session};
use super::names::{check_text, check_topic};
use super::packet::{Incoming, encode, reason};
use crate::message::random_id;
use crate::publisher::{self, Outcome, Publisher, pairs, refuse};
use crate::server::Server;
use crate::wire::{Wire, malformed};

struct MqttPublisher {
    is_v5: bool,
    retains: bool,
}

/// `head` is the topic, and `headers` are the user properties.
struct Publication {
    outgoing: Outgoing,
    content_type: Option<String>,
}

pub(super) fn check(target: &Target) -> Result<(), Invalid> {
    let version = target.config.get("version").and_then(|version| version.constant());
    match target.config.keys().find(|key| key.starts_with("property.")) {
        Some(key) if version.as_deref() == Some("v3.1.1") => {
            Err(Invalid::new(format!("config.{key}"), "user properties require `version: v5`"))
        }
        _ => Ok(()),
    }
}

pub(super) fn open(
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
) -> Result<Box<dyn Sink>, Invalid> {
    let settings = target.settings()?;
    let server = Server::new(&SCHEMES, &settings, target.target.connection.clone(), context)?;
    let is_v5 = settings.text("version") == Some("v5");
    let retains = settings.flag("retain");
    Ok(publisher::sink(MqttPublisher { is_v5, retains }, server, target))
}

impl MqttPublisher {
    fn packet(&self, message: &Publication, id: u16, limit: usize) -> Result<BytesMut, String> {
        let Outgoing { head, headers, body } = &message.outgoing;
        let properties = PublishProperties {
            content_type: message.content_type.clone(),
            user_properties: headers.clone(),
            ..PublishProperties::default()
        };
        let publish = Publish::new(head, QoS::AtLeastOnce, body.clone(), Some(properties));
        let publish = Publish { pkid: id, retain: self.retains, ..publish };
        let packet = encode(Packet::Publish(publish), self.is_v5)?;
        match packet.len() {
            bytes if bytes > limit => {
                Err(format!("the packet has {bytes} bytes and the server's limit is {limit}"))
            }
            _ => Ok(packet),
        }
    }

    /// MQTT 3.1.1 announces no limits, and a server enforces them by closing the connection.
    fn explain<'m>(
        &self,
        error: SinkError,
        unacknowledged: impl Iterator<Item = &'m Publication>,
    ) -> SinkError {
        match unacknowledged.map(|message| message.outgoing.body.len()).max() {
            Some(bytes) if !self.is_v5 => SinkError::retryable(format!(
                "{error}; if this repeats, check that the server accepts a message of {bytes} bytes, or set `version: v5`"
            )),
            _ => error,
        }
    }
}

impl Publisher for MqttPublisher {
    type Client = Client;
    type Message = Publication;

    fn message(
        &self,
        target: &CompiledTarget,
        event: &Event,
        _: &str,
    ) -> Result<Publication, SinkError> {
        let head = target.required("topic", event)?;
        let headers = pairs(target, "property.", event)?;
        refuse("topic", check_topic(&head))?;
        for (name, value) in &headers {
            refuse(&format!("property.{name}"), check_text(value))?;
        }
        let has_own_body = target.target.config.contains_key("body");
        let content_type =
            event.datacontenttype.clone().filter(|it| !has_own_body && check_text(it).is_ok());
        Ok(Publication {
            outgoing: Outgoing { head, headers, body: target.payload(event)? },
            content_type,
        })
    }

    fn show(&self, Publication { outgoing, .. }: Publication) -> Outgoing {
        Outgoing { head: format!("topic {}", outgoing.head), ..outgoing }
    }

    async fn connect(&self, server: &Server, dialer: &Dialer) -> Result<Client, SinkError> {
        let client_id = &format!("ferromq{}", random_id());
        Client::connect(
            server,
            dialer,
            Session { is_v5: self.is_v5, client_id, expiry_seconds: None },
        )
        .await
    }

    fn wire(client: &mut Client) -> &mut Wire {
        &mut client.wire
    }

    async fn send(
        &self,
        client: &mut Client,
        messages: &[Publication],
    ) -> Result<Vec<Outcome>, SinkError> {
        let mut outcomes = Vec::new();
        let mut in_flight = HashMap::new();
        loop {
            while in_flight.len() < client.in_flight_max
                && let Some(message) = messages.get(outcomes.len())
            {
                let id = (outcomes.len() % usize::from(u16::MAX)) as u16 + 1;
                let packet = self.packet(message, id, client.packet_bytes_max);
                if let Ok(packet) = &packet {
                    client.wire.put(packet);
                    in_flight.insert(id, outcomes.len());
                }
                outcomes.push(packet.map(drop).map_err(SinkError::refused));
            }
            if in_flight.is_empty() {
                return Ok(outcomes);
            }
            let (id, code) = match client.packet().await {
                Ok(Incoming::Acknowledged(id, code)) => (id, code),
                Ok(_) => continue,
                Err(error) => {
                    // The acknowledged messages are not sent again.
                    let error = self.explain(error, in_flight.values().map(|at| &messages[*at]));
                    in_flight.values().for_each(|at| outcomes[*at] = Err(error.clone()));
                    outcomes.resize(messages.len(), Err(error));
                    return Ok(outcomes);
                }
            };
            let index = in_flight.remove(&id).ok_or_else(malformed)?;
            if code >= 0x80 {
                let topic = &messages[index].outgoing.head;
                let why = format!("the server refused the message to `{topic}`: {}", reason(code));
                let is_refusal = matches!(code, 0x90 | 0x95 | 0x99);
                outcomes[index] = Err(if is_refusal {
                    SinkError::refused(why)
                } else {
                    SinkError::retryable(why)
                });
            }
        }
    }

    async fn check(
        &self,
        _: &CompiledTarget,
        client: &mut Client,
    ) -> Result<Vec<Finding>, SinkError> {
        client.disconnect().await?;
        if self.retains && !client.allows_retain {
            let forbidden = Finding::error("the server does not allow retained messages");
            return Ok(vec![
                forbidden.fixed_by("set `retain: false`, or allow them at the server"),
            ]);
        }
        let silent = "with MQTT 3.1.1, a server may acknowledge a message that it drops for its size or for lack of rights";
        Ok((!self.is_v5)
            .then(|| Finding::warning(silent).fixed_by("set `version: v5`"))
            .into_iter()
            .collect())
    }
}
