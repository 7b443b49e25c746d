//! The targets `dingtalk`, `feishu`, `wecom` and `slack`, which post messages to the webhook of a group chat.

mod message;
mod response;
mod service;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use connector::{
    Call, CompiledTarget, Connector, Context, Delivery, Dialer, Finding, Outgoing, Parameter,
    Receipt, Settings, Sink, SinkError, ValueKind,
};
use events::rule::{Auth, AuthKind, Invalid, Target};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use remoting::clock;

use self::service::Service;
use crate::{singly, text};

pub const DINGTALK: Connector = Connector {
    name: "dingtalk",
    title: "DingTalk",
    help: "Posts a message through the custom robot of a DingTalk group.",
    page: "connectors/chat.md",
    parameters: PARAMETERS,
    credentials: &[AuthKind::Url],
    check,
    open: |target, context| open(Service::DingTalk, target, context),
    ..Connector::DEFAULT
};

pub const FEISHU: Connector = Connector {
    name: "feishu",
    title: "Feishu",
    help: "Posts a message through the custom bot of a Feishu or Lark group.",
    open: |target, context| open(Service::Feishu, target, context),
    ..DINGTALK
};

pub const WECOM: Connector = Connector {
    name: "wecom",
    title: "WeCom",
    help: "Posts a message through the robot of a WeCom group.",
    open: |target, context| open(Service::WeCom, target, context),
    ..DINGTALK
};

pub const SLACK: Connector = Connector {
    name: "slack",
    title: "Slack",
    help: "Posts a message through an incoming webhook of Slack.",
    open: |target, context| open(Service::Slack, target, context),
    ..DINGTALK
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("text", "The message. Without it and without `body`, the event's data is the message.")
        .of_kind(ValueKind::LongText),
    Parameter::setting("format", ValueKind::Choice(&["text", "markdown"]), "The format of `text`.")
        .with_default("text"),
    Parameter::new("title", "The title of a Markdown message in DingTalk's notifications and on Feishu's card."),
    Parameter::setting("mentionAll", ValueKind::Boolean, "Whether each message notifies all members.")
        .with_default("false"),
    Parameter::new("body", "A complete request in the service's JSON format. Its values are not escaped.")
        .of_kind(ValueKind::LongText),
    Parameter::setting(
        "overflow",
        ValueKind::Choice(&["refuse", "cut"]),
        "What happens to a `text` that exceeds the service's limit. A text that was cut ends with `…`.",
    )
    .with_default("refuse"),
    Parameter::setting(
        "perMinute",
        ValueKind::Integer(1, 60_000),
        "The maximum number of messages that a proxy sends to the robot in a minute. Without it, the service's limit applies.",
    ),
];

const RESPONSE_BYTES_MAX: usize = 256 * 1024;
/// A minute, and a second for the varying time that a request takes.
const WINDOW_MS: i64 = 61_000;

/// Each task of a flow has its own sink, but the service counts all messages of a robot.
static PACE: Mutex<Pace> = Mutex::new(Pace(BTreeMap::new()));

struct Chat {
    service: Service,
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
    settings: Settings,
    per_minute: usize,
}

/// Keeps robots below the service's rate limit, because DingTalk blocks a robot that exceeds it for ten minutes. It has
/// the times of recent messages, by the hash of the robot's URL.
struct Pace(BTreeMap<String, VecDeque<i64>>);

impl Sink for Chat {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(singly::write_each(batch, self.target.timeout(), |delivery| self.post(delivery)))
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let connection = self.target.target.connection.as_deref().unwrap_or_default();
        let head = format!("POST to the URL of the connection `{connection}`");
        Ok(Outgoing { head, body: self.body(delivery)?.into(), ..Outgoing::default() })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async {
            let reached = match self.webhook() {
                Ok((dialer, url, _)) => {
                    self.context.reach(&url).await.map_err(|why| text::quote(&dialer, &why))
                }
                Err(error) => Err(error.message),
            };
            Some(reached.err().map(Finding::error).into_iter().collect())
        })
    }
}

impl Chat {
    fn body(&self, delivery: &Delivery<'_>) -> Result<String, SinkError> {
        message::build(
            self.service,
            &self.target,
            &self.settings,
            &*self.target.outgoing(delivery)?,
        )
    }

    /// The connection, its URL and its signing secret.
    fn webhook(&self) -> Result<(Dialer, String, String), SinkError> {
        let dialer = self.context.dialer(self.target.target.connection.as_deref())?;
        let Auth::Url { url, secret } = dialer.auth().clone() else {
            return Err(SinkError::retryable("the connection must have the type `url`"));
        };
        Ok((dialer, url, secret))
    }

    async fn post(&self, delivery: &Delivery<'_>) -> Result<(), SinkError> {
        let mut body = self.body(delivery)?;
        let (dialer, mut url, secret) = self.webhook()?;
        let robot = text::hash(url.as_bytes());
        let now_ms = clock::now_ms();
        PACE.lock().admit(robot, self.per_minute, now_ms)?;
        self.service.sign(&secret, now_ms, &mut url, &mut body);
        let call = Call {
            method: "POST".to_owned(),
            url,
            headers: vec![("content-type".into(), "application/json; charset=utf-8".into())],
            body: body.into(),
            connection: self.target.target.connection.clone(),
            timeout: self.target.timeout(),
            response_bytes_max: RESPONSE_BYTES_MAX,
        };
        let verdict = match call.fetch(&self.context).await {
            Ok(answer) => response::judge(self.service, &answer),
            Err(error) => Err(SinkError::retryable(error)),
        };
        verdict
            .map_err(|error| SinkError { message: text::quote(&dialer, &error.message), ..error })
    }
}

impl Pace {
    fn admit(&mut self, robot: String, limit: usize, now_ms: i64) -> Result<(), SinkError> {
        // A time can be ahead of `now_ms`, because threads read the clock before they get the lock.
        let is_old = |sent_ms: &i64| (now_ms - sent_ms).abs() >= WINDOW_MS;
        self.0.retain(|_, times| !times.back().is_none_or(is_old));
        let times = self.0.entry(robot).or_default();
        while times.front().is_some_and(is_old) {
            times.pop_front();
        }
        if let Some(oldest) = times.len().checked_sub(limit).and_then(|at| times.get(at)) {
            let message =
                format!("the limit of {limit} messages a minute is reached (`perMinute`)");
            let retry_after_ms = Some(oldest + WINDOW_MS - now_ms);
            return Err(SinkError { retry_after_ms, ..SinkError::retryable(message) });
        }
        times.push_back(now_ms);
        Ok(())
    }
}

fn open(
    service: Service,
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
) -> Result<Box<dyn Sink>, Invalid> {
    let settings = target.settings()?;
    let per_minute =
        settings.integer("perMinute").map_or_else(|| service.per_minute(), |it| it as usize);
    Ok(Box::new(Chat { service, target, context, settings, per_minute }))
}

fn check(target: &Target) -> Result<(), Invalid> {
    if target.connection.is_none() {
        let reason = "this target needs a connection of the type `url` with the webhook's URL";
        return Err(Invalid::new("connection", reason));
    }
    let settings = Settings::new(PARAMETERS, &target.config)?;
    let has = |key: &str| target.config.contains_key(key);
    let mentions = settings.flag("mentionAll");
    let is_markdown = settings.text("format") == Some("markdown");
    if has("body") && (has("text") || has("title") || mentions || is_markdown) {
        let reason = "cannot be combined with `text`, `title`, `format` or `mentionAll`";
        return Err(Invalid::new("config.body", reason));
    }
    if target.kind == "wecom" && mentions && is_markdown {
        return Err(Invalid::new(
            "config.mentionAll",
            "WeCom supports it only with `format: text`",
        ));
    }
    if has("title") && !(is_markdown && matches!(&*target.kind, "dingtalk" | "feishu")) {
        let reason = "only Markdown messages of DingTalk and Feishu have a title";
        return Err(Invalid::new("config.title", reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_waits_until_the_oldest_one_has_left_the_window() {
        let mut pace = Pace(BTreeMap::new());
        for (robot, now_ms, pause_ms) in [
            ("a", 0, None),
            ("a", 5000, None),
            ("a", 4999, Some(56_001)),
            ("b", 6000, None),
            ("a", 61_000, None),
            ("a", 61_000, Some(5000)),
            ("c", 200_000, None),
        ] {
            let error = pace.admit(robot.to_owned(), 2, now_ms).err();
            assert_eq!(error.and_then(|it| it.retry_after_ms), pause_ms, "{robot} at {now_ms}");
        }
        assert_eq!(pace.0.len(), 1);
    }
}
