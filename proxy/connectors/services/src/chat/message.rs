//! Builds the request for a chat message, in which text from the event is inert.

use connector::{CompiledTarget, Settings, SinkError};
use events::event::Event;
use serde_json::json;

use super::service::Service;
use crate::text;

/// An invisible character. It breaks up markup for which a service has no escape.
const ZERO_WIDTH_SPACE: char = '\u{200b}';
const TITLE_BYTES_MAX: usize = 200;

struct Message {
    service: Service,
    is_markdown: bool,
    mentions_all: bool,
    title: Option<String>,
}

pub(super) fn build(
    service: Service,
    target: &CompiledTarget,
    settings: &Settings,
    event: &Event,
) -> Result<String, SinkError> {
    if let Some(body) = target.text("body", event)? {
        let (_, limit) = service.bytes_max(false);
        if body.len() > limit {
            return Err(SinkError::refused(format!("`body` exceeds the limit of {limit} bytes")));
        }
        return text::object_line(body.as_bytes());
    }
    let is_markdown = settings.text("format") == Some("markdown");
    let title = target.text("title", event)?.filter(|title| !title.is_empty());
    let message =
        Message { service, is_markdown, mentions_all: settings.flag("mentionAll"), title };
    let content = text::escaped(target, "text", event, |value| message.escape(value))?;
    message.fit(&content, settings.text("overflow") == Some("cut"))
}

impl Message {
    /// Disables mentions, tags and labelled links in a value.
    fn escape(&self, value: &str) -> String {
        let mut out = String::with_capacity(value.len());
        let mut characters = value.chars().peekable();
        while let Some(c) = characters.next() {
            let next = characters.peek().copied();
            match (self.service, c) {
                (Service::Slack, '&') => out.push_str("&amp;"),
                (Service::Slack, '<') => out.push_str("&lt;"),
                (Service::Slack, '>') => out.push_str("&gt;"),
                (Service::Slack, _) => out.push(c),
                (Service::Feishu, _) if self.is_markdown && "&<>[]()*_~`#!\\".contains(c) => {
                    out.push_str(&format!("&#{};", u32::from(c)));
                }
                // The next value could complete markup that begins at the end of this one.
                (_, '<') if next.is_none_or(|next| !next.is_ascii_digit() && next != '=') => {
                    out.extend([c, ZERO_WIDTH_SPACE]);
                }
                (_, ']') if next.is_none_or(|next| "([:".contains(next)) => {
                    out.extend([c, ZERO_WIDTH_SPACE]);
                }
                _ => out.push(c),
            }
        }
        out
    }

    /// The request for a text, within the limits of the service.
    fn fit(&self, content: &str, cuts: bool) -> Result<String, SinkError> {
        if content.trim().is_empty() {
            return Err(SinkError::refused("the message is empty"));
        }
        let (text_max, request_max) = self.service.bytes_max(self.is_markdown);
        let limit = text_max.min(request_max);
        let fitting = |content: &str| {
            (content.len() <= text_max)
                .then(|| self.request(content))
                .filter(|it| it.len() <= request_max)
        };
        let mut request = fitting(content);
        let mut bytes = limit.min(content.len());
        while cuts && request.is_none() && bytes > 0 {
            bytes = (bytes - bytes / 32).saturating_sub('…'.len_utf8());
            request = fitting(&format!("{}…", text::prefix(content, bytes)));
        }
        request.ok_or_else(|| {
            SinkError::refused(format!(
                "the message exceeds the service's limit of {limit} bytes; shorten it or set `overflow: cut`"
            ))
        })
    }

    fn request(&self, content: &str) -> String {
        let all = self.mentions_all;
        let mention = |markup: &str| format!("{}{content}", if all { markup } else { "" });
        let title = self.title.as_deref().map(|title| text::prefix(title, TITLE_BYTES_MAX));
        let request = match (self.service, self.is_markdown) {
            (Service::DingTalk, false) => {
                json!({"msgtype": "text", "text": {"content": content}, "at": {"isAtAll": all}})
            }
            (Service::DingTalk, true) => {
                let first_line = content.trim().lines().next().unwrap_or_default();
                let title = title.unwrap_or_else(|| text::prefix(first_line, TITLE_BYTES_MAX));
                let markdown = json!({"title": title, "text": content});
                json!({"msgtype": "markdown", "markdown": markdown, "at": {"isAtAll": all}})
            }
            (Service::Feishu, false) => {
                json!({"msg_type": "text", "content": {"text": mention("<at user_id=\"all\"></at> ")}})
            }
            (Service::Feishu, true) => {
                let element = json!({"tag": "markdown", "content": mention("<at id=all></at>\n")});
                let mut card = json!({"elements": [element]});
                if let Some(title) = title {
                    card["header"] = json!({"title": {"tag": "plain_text", "content": title}});
                }
                json!({"msg_type": "interactive", "card": card})
            }
            (Service::WeCom, false) => {
                let mentioned = Vec::from_iter(all.then_some("@all"));
                json!({"msgtype": "text", "text": {"content": content, "mentioned_list": mentioned}})
            }
            (Service::WeCom, true) => {
                json!({"msgtype": "markdown", "markdown": {"content": content}})
            }
            (Service::Slack, is_markdown) => {
                json!({"text": mention("<!channel> "), "mrkdwn": is_markdown})
            }
        };
        request.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(service: Service, is_markdown: bool) -> Message {
        Message { service, is_markdown, mentions_all: false, title: None }
    }

    #[test]
    fn a_value_mentions_nobody_and_hides_no_link() {
        for (service, is_markdown, value, expected) in [
            (Service::Slack, true, "<!channel> & <u|x>", "&lt;!channel&gt; &amp; &lt;u|x&gt;"),
            (Service::Feishu, true, "<at id=all>*", "&#60;at id=all&#62;&#42;"),
            (Service::Feishu, false, "<at user_id=\"all\">", "<\u{200b}at user_id=\"all\">"),
            (Service::WeCom, false, "<@all> 1<2 <", "<\u{200b}@all> 1<2 <\u{200b}"),
            (Service::DingTalk, true, "[pay](u) a[1] b", "[pay]\u{200b}(u) a[1] b"),
        ] {
            assert_eq!(message(service, is_markdown).escape(value), expected);
        }
    }

    #[test]
    fn a_long_message_is_refused_or_visibly_cut() {
        for service in [Service::DingTalk, Service::Feishu, Service::WeCom, Service::Slack] {
            let message = message(service, false);
            let long = "名\"".repeat(20_000);
            assert!(message.fit(&long, false).unwrap_err().is_refusal);
            let request = message.fit(&long, true).unwrap();
            assert!(request.contains("…\"") && request.len() <= service.bytes_max(false).1);
        }
    }
}
