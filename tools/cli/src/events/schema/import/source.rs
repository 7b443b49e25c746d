//! The connection to an outside registry: credentials, TLS, pages and rate limits.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use remoting::tls;
use reqwest::Url;
use reqwest::blocking::{Client, Response};
use rustls::ClientConfig;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::events::http;
use crate::failure::{Exit, Failure};
use crate::{secret, target};

/// Limit (Command line): One response of the source of `schema import`.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;
/// Limit (Command line): All responses of the source of `schema import`.
const RESPONSES_BYTES_MAX: u64 = 512 << 20;
/// The pauses before a request is repeated for a source that limits its rate or is busy.
const PAUSES_MS: [u64; 8] = [250, 500, 1_000, 2_000, 4_000, 8_000, 15_000, 30_000];

#[derive(Debug, Clone, Args)]
pub(super) struct SourceFlags {
    /// The URL of the source, as in the `schema.registry.url` of its clients.
    url: String,
    /// The user or API key for Basic authentication. The password is read from standard input.
    #[arg(long, value_name = "NAME", help_heading = "Source")]
    from_user: Option<String>,
    /// Read a bearer token from standard input.
    #[arg(long, conflicts_with = "from_user", help_heading = "Source")]
    from_token: bool,
    /// A PEM file with the certificates that sign that of the source [default: those of the system]
    #[arg(long, value_name = "FILE", help_heading = "Source")]
    from_trust: Option<PathBuf>,
    /// Also accept a certificate for this host name.
    #[arg(long, value_name = "NAME", help_heading = "Source")]
    from_server_name: Option<String>,
    /// Accept any server, without verifying its certificate.
    #[arg(long, conflicts_with = "from_trust", help_heading = "Source")]
    from_insecure: bool,
    /// Present the client certificate in this PEM file.
    #[arg(long, value_name = "FILE", help_heading = "Source")]
    from_tls_cert: Option<PathBuf>,
    /// Private key of the client certificate, if the certificate file does not contain it.
    #[arg(long, value_name = "FILE", requires = "from_tls_cert", help_heading = "Source")]
    from_tls_key: Option<PathBuf>,
}

/// A registry with Confluent's API. It never gets this cluster's credentials.
pub(super) struct Source {
    client: Client,
    /// Without a final slash.
    url: String,
    user: Option<String>,
    /// The password of the user, or else a token.
    secret: Option<String>,
    bytes_read: AtomicU64,
}

impl SourceFlags {
    /// The errors do not repeat the URL, which may contain a password.
    fn url(&self) -> Result<Url, Failure> {
        let wrong = |reason: &str| Failure::Wrong(format!("the URL of the source {reason}"));
        let url = Url::parse(&self.url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or_else(|| wrong("must have the form http[s]://HOST[:PORT][/PATH]"))?;

        if !url.username().is_empty() || url.password().is_some() {
            return Err(wrong(
                "must have no credentials; use --from-user, with the password on standard input",
            ));
        }
        if url.query().is_some() || url.fragment().is_some() {
            return Err(wrong("must have no `?` or `#`"));
        }
        if url.scheme() == "http" && (self.from_trust.is_some() || self.from_tls_cert.is_some()) {
            return Err(wrong("must begin with https:// for --from-trust and --from-tls-cert"));
        }
        Ok(url)
    }

    fn tls(&self) -> Result<ClientConfig> {
        let client = tls::Party {
            verify: !self.from_insecure,
            trust_path: self.from_trust.clone(),
            cert_path: self.from_tls_cert.clone(),
            key_path: self.from_tls_key.clone().or_else(|| self.from_tls_cert.clone()),
            key_password: target::set("FERROMQ_TLS_KEY_PASSWORD").map(auth::Secret::new),
        };
        let remedies = tls::Remedies {
            trust: "--from-trust",
            name: "--from-server-name",
            skip: "--from-insecure",
        };
        let names = self.from_server_name.as_deref().unwrap_or_default();
        let settings = tls::Settings {
            client_enabled: true,
            test_mode: false,
            client,
            server_names: target::server_names(remedies.name, names)?,
            remedies,
            ..Default::default()
        };
        let connector =
            tls::Connector::new(&settings).map_err(|error| Failure::Wrong(error.to_string()))?;
        Ok(connector.context("TLS is not enabled")?.client_config())
    }
}

impl Source {
    pub(super) fn new(flags: &SourceFlags) -> Result<Self> {
        let url = flags.url()?;
        let tls = (url.scheme() == "https").then(|| flags.tls()).transpose()?;

        let user = flags.from_user.clone();
        if user.as_ref().is_some_and(|name| name.contains(':')) {
            let reason = "--from-user takes only the name; give the password on standard input";
            return Err(Failure::Wrong(reason.to_owned()).into());
        }
        let has_secret = user.is_some() || flags.from_token;
        let secret = has_secret.then(|| secret::read(user.as_deref())).transpose()?;

        Ok(Self {
            client: http::client(tls, &url)?,
            url: url.as_str().trim_end_matches('/').to_owned(),
            user,
            secret,
            bytes_read: AtomicU64::new(0),
        })
    }

    /// All pages of a list, or `None` if it does not exist.
    ///
    /// Confluent's registry cuts a long list without saying so, and others ignore `offset`. So the
    /// list ends with the first page that has nothing new.
    pub(super) fn list<T: DeserializeOwned + Ord>(
        &self,
        path: &str,
        with_deleted: bool,
    ) -> Result<Option<BTreeSet<T>>> {
        let path = format!("{path}?deleted={with_deleted}");
        let Some(mut items) = self.get::<BTreeSet<T>>(&path)? else { return Ok(None) };

        let mut offset = 0;
        while items.len() > offset {
            offset = items.len();
            let page: Option<Vec<T>> = self.get(&format!("{path}&offset={offset}"))?;
            items.extend(page.unwrap_or_default());
        }
        Ok(Some(items))
    }

    /// The answer to a request, or `None` for the status 404.
    pub(super) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>> {
        let url = format!("{}/{path}", self.url);
        let mut response = self.send(&url)?;
        for pause_ms in PAUSES_MS {
            if !matches!(response.status().as_u16(), 429 | 503) {
                break;
            }
            std::thread::sleep(Duration::from_millis(pause_ms));
            response = self.send(&url)?;
        }

        let status = response.status().as_u16();
        let body = self.body(response).with_context(|| format!("cannot read {url}"))?;
        match status {
            200 => serde_json::from_slice(&body)
                .ok()
                .map(Some)
                .with_context(|| format!("the answer of {url} is not that of a schema registry")),
            404 => Ok(None),
            _ => Err(self.refusal(&url, status, &body).into()),
        }
    }

    fn send(&self, url: &str) -> Result<Response, Failure> {
        let request = self.client.get(url);
        let request = match (&self.user, &self.secret) {
            (Some(user), password) => request.basic_auth(user, password.as_ref()),
            (None, Some(token)) => request.bearer_auth(token),
            (None, None) => request,
        };

        request.send().map_err(|error| {
            let refusal = tls::Untrusted::find(&error).map(ToString::to_string);
            let reason =
                refusal.unwrap_or_else(|| anyhow::Error::from(error).root_cause().to_string());
            let said = format!("cannot reach the source at {}: {reason}", self.url);
            Failure::Undiscovered { said, exit: Exit::Unreachable }
        })
    }

    fn body(&self, response: Response) -> Result<Vec<u8>> {
        let mut body = Vec::new();
        let length = response.take(RESPONSE_BYTES_MAX + 1).read_to_end(&mut body)? as u64;
        let total = self.bytes_read.fetch_add(length, Ordering::Relaxed) + length;

        ensure!(length <= RESPONSE_BYTES_MAX, "the answer exceeds {RESPONSE_BYTES_MAX} bytes");
        ensure!(
            total <= RESPONSES_BYTES_MAX,
            "the source has sent more than {RESPONSES_BYTES_MAX} bytes; leave some subjects out \
             with --exclude-subjects"
        );
        Ok(body)
    }

    fn refusal(&self, url: &str, status: u16, body: &[u8]) -> Failure {
        let answer: Value = serde_json::from_slice(body).unwrap_or_default();
        let reason = match status {
            // The source's own text could repeat the credentials.
            401 | 403 => {
                "give the credentials of a user who may read all subjects, with \
                          --from-user or --from-token"
            }
            300..=399 => "redirects are not followed, so give the final URL",
            _ => answer["message"].as_str().unwrap_or("the answer gives no reason"),
        };

        let reason = match &self.secret {
            Some(secret) if status != 401 && status != 403 => reason.replace(secret, "******"),
            _ => reason.to_owned(),
        };
        let said = format!("the source answered {url} with the status {status}: {reason:.300}");
        Failure::Http { status, said }
    }
}
