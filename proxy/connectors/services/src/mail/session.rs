//! A connection to an SMTP server, and the meaning of the server's errors.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use connector::{Address, Dialer, SinkError};
use lettre::Message;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{
    AsyncSmtpConnection, Certificate, CertificateStore, Identity, TlsParameters,
};
use lettre::transport::smtp::commands::{Data, Mail, Rcpt, Rset};
use lettre::transport::smtp::extension::{ClientId, Extension, MailParameter};

use crate::text;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A kept connection is given up if its server takes longer than this to answer.
const RESET_TIMEOUT: Duration = Duration::from_secs(5);
/// Many servers reject the client or the sender only when they get a recipient or the text. These words identify such
/// a reply, which every event would get.
const CLIENT_ERRORS: &[&str] =
    &["5.7.8", "5.1.7", "5.1.8", "5.4.5", "relay", "sender", "authenticat", "client host", "helo"];
/// These enhanced status codes blame the recipient or the message, whatever the words of the reply are.
const EVENT_ERRORS: &[&str] =
    &["5.1.1", "5.1.2", "5.1.3", "5.1.6", "5.1.10", "5.2.1", "5.2.3", "5.3.4", "5.6.0"];

pub(super) struct Session {
    pub(super) dialer: Dialer,
    smtp: AsyncSmtpConnection,
}

impl Session {
    /// Connects, starts TLS and authenticates. A server without STARTTLS gets nothing unless `starttls` is false.
    pub(super) async fn open(
        dialer: Dialer,
        server: &Address,
        starttls: bool,
    ) -> Result<Self, SinkError> {
        let is_implicit = server.scheme == "smtps";
        let hello = ClientId::default();
        dialer.check_encryption(is_implicit || starttls)?;
        let failed = |error: Error| outage(&dialer, &format!("cannot connect to {server}"), &error);
        let mut smtp = if is_implicit {
            let addresses = dialer.resolve(&server.host, server.port).await?;
            let timeout = Some(CONNECT_TIMEOUT);
            let tls = tls(&dialer, server).map_err(failed)?;
            AsyncSmtpConnection::connect_tokio1(&addresses[..], timeout, &hello, Some(tls), None)
                .await
        } else {
            let stream = dialer.tcp(&server.host, server.port).await?;
            AsyncSmtpConnection::connect_with_transport(Box::new(stream), &hello).await
        }
        .map_err(failed)?;
        if !is_implicit && starttls {
            if !smtp.can_starttls() {
                return Err(SinkError::retryable(format!(
                    "{server} does not offer STARTTLS; use smtps://, or set `starttls: false` to send in plain text"
                )));
            }
            let tls = tls(&dialer, server).map_err(failed)?;
            smtp.starttls(tls, &hello).await.map_err(failed)?;
        }
        if let Some((user, password)) = dialer.user() {
            let credentials = Credentials::new(user.to_owned(), password.to_owned());
            let result = smtp.auth(&[Mechanism::Plain, Mechanism::Login], &credentials).await;
            result.map_err(|error| outage(&dialer, "authentication failed", &error))?;
        }
        Ok(Self { dialer, smtp })
    }

    /// Whether a kept connection still works.
    pub(super) async fn reset(&mut self) -> bool {
        let reply = tokio::time::timeout(RESET_TIMEOUT, self.smtp.command(Rset)).await;
        matches!(reply, Ok(Ok(reply)) if reply.has_code(250))
    }

    pub(super) async fn begin(
        &mut self,
        from: lettre::Address,
        is_utf8: bool,
    ) -> Result<(), SinkError> {
        let options = Vec::from_iter(is_utf8.then_some(MailParameter::SmtpUtfEight));
        let reply = self.smtp.command(Mail::new(Some(from), options)).await;
        reply.map(drop).map_err(|why| outage(&self.dialer, "the sender was not accepted", &why))
    }

    /// Sends a message to all of its recipients or to none. After an error, the session must not be used again.
    pub(super) async fn send(&mut self, message: &Message) -> Result<(), SinkError> {
        let envelope = message.envelope();
        let bytes = message.formatted();
        let is_ascii = |address: &lettre::Address| address.to_string().is_ascii();
        let is_utf8 = !bytes.is_ascii() || !envelope.to().iter().all(is_ascii);
        if is_utf8 && !self.smtp.server_info().supports_feature(Extension::SmtpUtfEight) {
            return Err(SinkError::refused(
                "an address is not ASCII, and the server lacks SMTPUTF8",
            ));
        }
        let from = envelope.from().ok_or_else(|| SinkError::retryable("`from` is missing"))?;
        self.begin(from.clone(), is_utf8).await?;
        for to in envelope.to() {
            let reply = self.smtp.command(Rcpt::new(to.clone(), Vec::new())).await;
            reply
                .map_err(|why| self.rejection(&format!("the recipient {to}"), to.as_ref(), &why))?;
        }
        let reply = self.smtp.command(Data).await;
        let reply = reply.map_err(|why| outage(&self.dialer, "the command DATA failed", &why))?;
        if !reply.has_code(354) {
            return Err(SinkError::retryable(format!("unexpected reply {} to DATA", reply.code())));
        }
        let reply = self.smtp.message(&bytes).await;
        reply.map(drop).map_err(|why| self.rejection("the message", "", &why))
    }

    pub(super) async fn close(mut self) {
        self.smtp.abort().await;
    }

    fn rejection(&self, what: &str, recipient: &str, error: &Error) -> SinkError {
        let retryable = outage(&self.dialer, &format!("{what} was not accepted"), error);
        match retryable.status {
            Some(code) if is_refusal(code, &error.to_string(), recipient) => {
                SinkError { is_refusal: true, is_retryable: false, ..retryable }
            }
            _ => retryable,
        }
    }
}

fn is_refusal(code: u16, reply: &str, recipient: &str) -> bool {
    // A reply often quotes the recipient, whose address may contain any word.
    let recipient = recipient.to_lowercase();
    let domain = recipient.rsplit('@').next().filter(|it| it.contains('.')).unwrap_or_default();
    let reply = reply.to_lowercase().replace(&recipient, "").replace(domain, "");
    let blames_event = reply.split_whitespace().any(|word| EVENT_ERRORS.contains(&word));
    matches!(code, 501 | 550..=559)
        && (blames_event || !CLIENT_ERRORS.iter().any(|word| reply.contains(word)))
}

fn outage(dialer: &Dialer, context: &str, error: &Error) -> SinkError {
    let message = text::quote(dialer, &format!("{context}: {error}"));
    let status = error.status().and_then(|code| code.to_string().parse().ok());
    SinkError { status, ..SinkError::retryable(message) }
}

fn tls(dialer: &Dialer, server: &Address) -> Result<TlsParameters, Error> {
    let settings = dialer.tls_settings();
    let mut builder = TlsParameters::builder(server.host.clone());
    if !settings.authority.is_empty() {
        let authority = Certificate::from_pem(settings.authority.as_bytes())?;
        builder = builder.certificate_store(CertificateStore::None).add_root_certificate(authority);
    }
    if !settings.certificate.is_empty() {
        // Despite its name, `from_pem` passes the certificate to rustls as it is, so it must be one certificate in DER.
        let first = settings.certificate.split("-----").nth(2).unwrap_or_default();
        let der = BASE64.decode(first.replace(char::is_whitespace, "")).unwrap_or_default();
        builder = builder.identify_with(Identity::from_pem(&der, settings.private_key.as_bytes())?);
    }
    builder.build_rustls()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bad_recipient_or_text_is_a_refusal() {
        for (code, reply, expected) in [
            (550, "5.1.1 <Relay@sender.example.com>: user unknown", true),
            (550, "5.1.1 Recipient address rejected: User unknown in relay recipient table", true),
            (550, "no such domain: sender.example.com", true),
            (552, "5.3.4 message too big", true),
            (554, "5.7.1 <relay@sender.example.com>: Relay access denied", false),
            (553, "5.7.1 Sender address rejected: not owned by user", false),
            (530, "5.7.0 Must issue a STARTTLS command first", false),
            (450, "4.2.0 greylisted", false),
        ] {
            assert_eq!(is_refusal(code, reply, "relay@sender.example.com"), expected, "{reply}");
        }
    }
}
