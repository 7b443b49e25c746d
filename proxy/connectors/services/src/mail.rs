//! The target `mail`, which sends an email for each event.

mod letter;
mod session;

use std::sync::Arc;

use connector::{
    Address, CompiledTarget, Connector, Context, Delivery, Dialer, Finding, Outgoing, Parameter,
    Receipt, Settings, Sink, SinkError, ValueKind,
};
use events::rule::{AuthKind, Invalid, Target};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::letter::{check_mailbox, mailbox};
use self::session::Session;
use crate::singly;

pub const TARGET: Connector = Connector {
    name: "mail",
    title: "Mail",
    help: "Sends an email for each event through an SMTP server.",
    page: "connectors/mail.md",
    timeout_ms: Some(60_000),
    parameters: PARAMETERS,
    credentials: &[AuthKind::Basic, AuthKind::Certificate, AuthKind::None],
    check,
    open: |target, context| {
        let settings = target.settings()?;
        let server =
            address(settings.required("url")?).map_err(|why| Invalid::new("config.url", why))?;
        let idle = Mutex::default();
        let permits = Semaphore::new(SESSIONS_MAX);
        Ok(Box::new(Mail { target, context, settings, server, idle, permits }))
    },
    ..Connector::DEFAULT
};

const PARAMETERS: &[Parameter] = &[
    Parameter::setting(
        "url",
        ValueKind::Text,
        "The server: `smtp://HOST` (port 587) with STARTTLS, or `smtps://HOST` (port 465) with implicit TLS.",
    )
    .required()
    .checked(|url| address(url).map(drop))
    .with_example("smtps://mail.example.com"),
    Parameter::setting(
        "starttls",
        ValueKind::Boolean,
        "With `false`, an `smtp://` server gets the messages and the password in plain text.",
    )
    .with_default("true"),
    Parameter::setting("from", ValueKind::Text, "The sender.")
        .required()
        .checked(check_mailbox)
        .with_example("Shop <shop@example.com>"),
    recipients("to", "The recipients. A value that is computed from the event must be one address.")
        .required(),
    recipients("cc", "Recipients of a copy."),
    recipients("bcc", "Recipients of a copy who are not named in the message."),
    recipients("replyTo", "The addresses for replies."),
    Parameter::new("subject", "The subject. Without it, the event's type is the subject."),
    Parameter::new("body", "The text. Without it, the event's data is the text.")
        .of_kind(ValueKind::LongText),
    Parameter::setting(
        "format",
        ValueKind::Choice(&["text", "html"]),
        "The format of the body. In HTML, values from the event are escaped.",
    )
    .with_default("text"),
];

/// The maximum number of connections of one sink. Mail servers limit the connections of a client.
const SESSIONS_MAX: usize = 4;

struct Mail {
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
    settings: Settings,
    server: Address,
    /// A session is taken out while it is used, so a cancelled attempt closes it.
    idle: Mutex<Vec<Session>>,
    permits: Semaphore,
}

impl Sink for Mail {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(singly::write_each(batch, self.target.timeout(), |delivery| {
            Box::pin(self.send(delivery))
        }))
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let (message, body) = letter::build(&self.target, &self.settings, delivery)?;
        let recipients: Vec<String> =
            message.envelope().to().iter().map(ToString::to_string).collect();
        let header =
            |name: &str| Some((name.to_owned(), message.headers().get_raw(name)?.to_owned()));
        let names = ["From", "To", "Cc", "Reply-To", "Subject", "Content-Type"];
        Ok(Outgoing {
            head: format!("mail to {} through {}", recipients.join(", "), self.server),
            headers: names.into_iter().filter_map(header).collect(),
            body: body.into(),
        })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async {
            Some(self.try_sender().await.err().map(Finding::error).into_iter().collect())
        })
    }
}

impl Mail {
    async fn send(&self, delivery: &Delivery<'_>) -> Result<(), SinkError> {
        let (message, _) = letter::build(&self.target, &self.settings, delivery)?;
        let _permit = self.permits.acquire().await.map_err(SinkError::retryable)?;
        let dialer = self.context.dialer(self.target.target.connection.as_deref())?;
        let mut idle = self.idle.lock().pop().filter(|session| session.dialer == dialer);
        if let Some(session) = &mut idle
            && !session.reset().await
        {
            idle = None;
        }
        let mut session = match idle {
            Some(session) => session,
            None => self.connect(dialer).await?,
        };
        session.send(&message).await?;
        self.idle.lock().push(session);
        Ok(())
    }

    async fn connect(&self, dialer: Dialer) -> Result<Session, SinkError> {
        Box::pin(Session::open(dialer, &self.server, self.settings.flag("starttls"))).await
    }

    async fn try_sender(&self) -> Result<(), SinkError> {
        let dialer = self.context.dialer(self.target.target.connection.as_deref())?;
        let from = mailbox(self.settings.text("from").unwrap_or_default());
        let from = from.map_err(SinkError::retryable)?.email;
        let mut session = self.connect(dialer).await?;
        session.begin(from, false).await?;
        session.close().await;
        Ok(())
    }
}

const fn recipients(name: &'static str, help: &'static str) -> Parameter {
    Parameter::new(name, help).of_kind(ValueKind::List(50)).checked(check_mailbox)
}

fn address(url: &str) -> Result<Address, String> {
    let address = Address::parse(url, &[("smtp", 587), ("smtps", 465)])?;
    if !address.path.is_empty() || !address.query.is_empty() {
        return Err("must not have a path or a query".to_owned());
    }
    Ok(address)
}

fn check(target: &Target) -> Result<(), Invalid> {
    let settings = Settings::new(PARAMETERS, &target.config)?;
    if !settings.flag("starttls") && settings.text("url").is_some_and(|it| it.starts_with("smtps:"))
    {
        return Err(Invalid::new("config.starttls", "applies only to an smtp:// URL"));
    }
    Ok(())
}
