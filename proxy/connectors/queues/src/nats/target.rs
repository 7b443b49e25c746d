//! Publishes events to NATS, and waits until a stream has stored them or the server has read them.

use std::collections::HashSet;
use std::sync::Arc;

use connector::{CompiledTarget, Context, Dialer, Finding, Outgoing, Sink, SinkError};
use events::event::Event;
use events::rule::Invalid;
use serde_json::{Value, json};

use super::client::{Client, NO_RESPONDERS, Received, SCHEMES, check_header_value, check_subject};
use crate::publisher::{self, Outcome, Publisher, constant, pairs, refuse};
use crate::server::Server;
use crate::wire::Wire;

const MESSAGE_ID: &str = "Nats-Msg-Id";
/// The error codes of JetStream for a message and for headers that are too large.
const TOO_LARGE: [u64; 2] = [10054, 10097];

struct NatsPublisher {
    uses_jetstream: bool,
}

pub(super) fn open(
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
) -> Result<Box<dyn Sink>, Invalid> {
    let settings = target.settings()?;
    let server = Server::new(&SCHEMES, &settings, target.target.connection.clone(), context)?;
    Ok(publisher::sink(
        NatsPublisher { uses_jetstream: settings.flag("jetstream") },
        server,
        target,
    ))
}

impl Publisher for NatsPublisher {
    type Client = Client;
    /// `head` is the subject.
    type Message = Outgoing;

    fn message(
        &self,
        target: &CompiledTarget,
        event: &Event,
        id: &str,
    ) -> Result<Outgoing, SinkError> {
        let head = target.required("subject", event)?;
        let mut headers = pairs(target, "header.", event)?;
        refuse("subject", check_subject(&head))?;
        // Such a subject could call the server's API, for example to delete a stream.
        if head.starts_with('$') && constant(target, "subject").is_none() {
            return Err(SinkError::refused("subject: a computed subject cannot begin with `$`"));
        }
        let content_type =
            event.datacontenttype.as_deref().filter(|_| !target.target.config.contains_key("body"));
        for (name, value) in [(MESSAGE_ID, Some(id)), ("Content-Type", content_type)] {
            if !headers.iter().any(|(set, _)| set.eq_ignore_ascii_case(name)) {
                headers.extend(value.map(|value| (name.to_owned(), value.to_owned())));
            }
        }
        for (name, value) in &headers {
            refuse(&format!("header.{name}"), check_header_value(value))?;
        }
        Ok(Outgoing { head, headers, body: target.payload(event)? })
    }

    fn show(&self, message: Outgoing) -> Outgoing {
        Outgoing { head: format!("subject {}", message.head), ..message }
    }

    async fn connect(&self, server: &Server, dialer: &Dialer) -> Result<Client, SinkError> {
        let mut client = Client::connect(server, dialer).await?;
        if self.uses_jetstream {
            client.subscribe_to_replies();
        }
        Ok(client)
    }

    fn wire(client: &mut Client) -> &mut Wire {
        &mut client.wire
    }

    async fn send(
        &self,
        client: &mut Client,
        messages: &[Outgoing],
    ) -> Result<Vec<Outcome>, SinkError> {
        let mut outcomes = vec![Ok(()); messages.len()];
        let mut unanswered = HashSet::new();
        // Replies to an earlier batch must not be taken for replies to this one.
        let base = rand::random::<u32>() as usize;
        for (index, message) in messages.iter().enumerate() {
            let lines =
                message.headers.iter().flat_map(|(name, value)| [name, ": ", value, "\r\n"]);
            let headers = format!("NATS/1.0\r\n{}\r\n", lines.collect::<String>());
            let bytes = headers.len() + message.body.len();
            let limit = client.payload_max;
            if bytes > limit {
                let why = format!(
                    "the message has {bytes} bytes and the server's `max_payload` is {limit}"
                );
                outcomes[index] = Err(SinkError::refused(why));
                continue;
            }
            let reply = self.uses_jetstream.then_some(base + index);
            client.publish(&message.head, reply, &headers, &message.body);
            unanswered.extend(reply);
        }
        if !self.uses_jetstream {
            client.round_trip().await?;
        }
        while !unanswered.is_empty() {
            let reply = client.message().await?;
            let number = String::from_utf8_lossy(&reply.subject)
                .rsplit('.')
                .next()
                .and_then(|it| it.parse().ok());
            if let Some(number) = number.filter(|number: &usize| unanswered.remove(number)) {
                outcomes[number - base] = outcome(&reply, &messages[number - base].head);
            }
        }
        Ok(outcomes)
    }

    async fn check(
        &self,
        target: &CompiledTarget,
        client: &mut Client,
    ) -> Result<Vec<Finding>, SinkError> {
        let Some(subject) = constant(target, "subject").filter(|_| self.uses_jetstream) else {
            return Ok(Vec::new());
        };
        Ok(match client.request("STREAM.NAMES", &json!({"subject": subject})).await {
            Ok(names) if names["streams"][0].is_string() => Vec::new(),
            Ok(_) => vec![
                Finding::error(no_stream(subject))
                    .fixed_by(format!("nats stream add NAME --subjects {subject:?}")),
            ],
            Err(error) if error.message.contains("Permissions Violation") => {
                vec![Finding::warning(
                    "the user may not list streams, so the subject was not checked",
                )]
            }
            Err(error) => return Err(error),
        })
    }
}

fn outcome(reply: &Received, subject: &str) -> Outcome {
    if reply.status() == Some(NO_RESPONDERS) {
        return Err(SinkError::retryable(no_stream(subject)));
    }
    let answer: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    let Some(description) = answer["error"]["description"].as_str() else {
        return if answer["seq"].is_u64() {
            Ok(())
        } else {
            Err(SinkError::retryable(no_stream(subject)))
        };
    };
    let why = format!("JetStream answered: {description}");
    let is_refusal =
        answer["error"]["err_code"].as_u64().is_some_and(|code| TOO_LARGE.contains(&code));
    Err(if is_refusal { SinkError::refused(why) } else { SinkError::retryable(why) })
}

fn no_stream(subject: &str) -> String {
    format!("no stream stores the subject `{subject}`")
}
