//! Shows what a target would send for an event, without sending it.

use std::sync::Arc;

use events::event::Event;
use serde::Serialize;

use crate::context::Context;
use crate::sink::{Delivery, Outgoing, SinkError};
use crate::target::CompiledTarget;

/// A preview shows at most this many bytes of a body.
const BODY_BYTES_MAX: usize = 64 << 10;

/// The request, message or line that a target would get. It contains no credentials.
#[derive(Debug, Clone, Default, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RequestPreview {
    /// The name of the target.
    pub target: String,
    /// The destination, such as `POST https://example.com/hook` or `topic orders`.
    pub head: String,
    /// The names and values of headers or message properties.
    pub headers: Vec<(String, String)>,
    /// The first 64 KiB of the body, as UTF-8 with replacement characters.
    pub body: String,
    /// The size of the whole body.
    pub body_bytes: usize,
    /// The reason why nothing could be sent for this event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Builds what `target` would send for each event.
pub fn preview<'e>(
    target: &Arc<CompiledTarget>,
    context: &Arc<Context>,
    events: impl IntoIterator<Item = &'e Event>,
) -> Vec<RequestPreview> {
    let sink = (target.connector.open)(target.clone(), context.clone());
    let one = |event| {
        let delivery = Delivery::new(event, "preview");
        let built =
            sink.as_ref().map_err(SinkError::permanent).and_then(|sink| sink.preview(&delivery));
        let target = target.target.name.clone();
        match built {
            Ok(Outgoing { head, headers, body }) => RequestPreview {
                target,
                head,
                headers,
                body: String::from_utf8_lossy(&body[..body.len().min(BODY_BYTES_MAX)]).into_owned(),
                body_bytes: body.len(),
                error: None,
            },
            Err(error) => {
                RequestPreview { target, error: Some(error.message), ..RequestPreview::default() }
            }
        }
    };
    events.into_iter().map(one).collect()
}
