//! The requests to the provider: discovery, its keys, the code flow and the device flow.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use remoting::cache::{Cache, Fetch, Rules};
use remoting::clock;
use remoting::http::StatusCode;
use remoting::pool::Failed;
use reqwest::{Client, RequestBuilder, Url};
use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::settings::{Settings, is_loopback, secure_url};
use super::token::{Person, Token, refused, texts};
use crate::error::{Error, Result};

/// A key that the provider has withdrawn is refused after `expire`. During an outage, the last keys stay in use.
const CACHING: Rules =
    Rules { refresh: Duration::from_secs(60), expire: Duration::from_secs(300), entries_max: 2 };
/// Anybody can send a token with an unknown key, so such tokens cause a fetch only at this interval.
const REFETCH_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Limit (Sign-in): Concurrent single sign-ons at one proxy.
///
/// Callers without credentials can cause these requests to the provider.
const REQUESTS_MAX: usize = 32;
/// Begins a device code of the form `pkce~VERIFIER~CODE`. The caller keeps the verifier, so any proxy can finish.
const VERIFIER_PREFIX: &str = "pkce~";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Debug)]
pub(crate) struct Provider {
    pub(crate) settings: Settings,
    client: Client,
    metadata: Arc<Cache<Metadata>>,
    requests: Semaphore,
}

#[derive(Debug)]
struct Metadata {
    discovery: Value,
    keys: Vec<Value>,
    fetched: Instant,
}

/// A sign-in that the person confirms in a browser on any device.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeviceSignIn {
    /// Send it to `POST /v1/credentials` at the given interval, while that route answers with 409 or 429.
    device_code: String,
    /// The code that the person confirms at `url`.
    user_code: String,
    url: String,
    interval_seconds: u64,
    expires_seconds: u64,
}

impl Provider {
    /// Sends no request, so a proxy starts while the provider is down.
    pub(crate) fn new(settings: Settings) -> io::Result<Self> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(match &settings.trust {
            Some(path) => CertificateDer::pem_file_iter(path)
                .into_iter()
                .flatten()
                .map_while(Result::ok)
                .collect(),
            None => rustls_native_certs::load_native_certs().certs,
        });
        if roots.is_empty() && settings.issuer.starts_with("https:") {
            return Err(io::Error::other(
                "no certificate authority was found; set oidcTrustCertPath to a readable PEM file",
            ));
        }
        let tls =
            rustls::ClientConfig::builder_with_provider(remoting::tls::crypto_provider().into());
        let tls = tls.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let mut client = Client::builder()
            .tls_backend_preconfigured(tls.with_root_certificates(roots).with_no_client_auth())
            .redirect(reqwest::redirect::Policy::none())
            .user_agent("ferromq")
            // Requests are rare, and a code cannot be sent again after an idle connection has failed.
            .pool_max_idle_per_host(0)
            .timeout(TIMEOUT);
        if secure_url(&settings.issuer).is_some_and(|it| is_loopback(&it)) {
            client = client.no_proxy();
        }
        let client = client.build().map_err(io::Error::other)?;
        Ok(Self {
            settings,
            client,
            metadata: Cache::new(CACHING),
            requests: Semaphore::new(REQUESTS_MAX),
        })
    }

    /// The owner of a bearer token.
    pub(crate) async fn bearer(&self, token: &str) -> Result<Person> {
        let claims = self.verify(token, &self.settings.audience, REFETCH_INTERVAL).await?;
        Person::of(&claims, &self.settings)
    }

    /// The page at which a browser signs in. The state and the nonce derive from the PKCE verifier, which the browser
    /// keeps, so any proxy can finish the sign-in.
    pub(crate) async fn authorization_url(
        &self,
        redirect_uri: &str,
        verifier: &str,
        prompts: bool,
    ) -> Result<Url> {
        // The cache would send the browser to a provider that is down.
        let _permit = self.permit()?;
        let discovery = discovery(&self.client, &self.settings.issuer).await;
        let discovery =
            discovery.inspect_err(|error| tracing::warn!(%error, "cannot start a sign-in"))?;
        let mut url = endpoint(&discovery, "authorization_endpoint")?;
        url.query_pairs_mut().extend_pairs(prompts.then_some(("prompt", "login"))).extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("scope", &self.settings.scopes),
            ("redirect_uri", redirect_uri),
            ("state", &hash("state ", verifier)),
            ("nonce", &hash("nonce ", verifier)),
            ("code_challenge", &hash("", verifier)),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url)
    }

    pub(crate) async fn redeem_code(
        &self,
        code: &str,
        state: &str,
        redirect_uri: &str,
        verifier: &str,
    ) -> Result<Person> {
        if state != hash("state ", verifier) {
            return Err(Error::invalid("`state` belongs to another sign-in; sign in again"));
        }
        let form = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", redirect_uri),
            ("code_verifier", verifier),
        ];
        self.redeem(&form, Some(&hash("nonce ", verifier))).await
    }

    pub(crate) async fn start_device(&self) -> Result<DeviceSignIn> {
        let (answer, code_prefix) = self.request_device_code().await?;
        let text = |names: &[&str]| {
            let found = names.iter().find_map(|it| answer[*it].as_str()).map(str::to_owned);
            found.ok_or_else(|| unavailable(&format!("its response lacks `{}`", names[0])))
        };
        Ok(DeviceSignIn {
            device_code: format!("{code_prefix}{}", text(&["device_code"])?),
            user_code: text(&["user_code"])?,
            url: text(&["verification_uri_complete", "verification_uri", "verification_url"])?,
            interval_seconds: answer["interval"].as_u64().unwrap_or(5),
            expires_seconds: answer["expires_in"].as_u64().unwrap_or(600),
        })
    }

    /// Returns the provider's response, and the text that the caller must keep in front of the device code.
    ///
    /// No request suits all providers. Some read the client only from the form. Others refuse a client that is named
    /// twice, or require PKCE, which the device flow does not define; they get a second request.
    async fn request_device_code(&self) -> Result<(Value, String)> {
        const ENDPOINT: &str = "device_authorization_endpoint";
        let scope = ("scope", self.settings.scopes.as_str());
        let client = ("client_id", self.settings.client_id.as_str());
        let first_refusal = match self.post(ENDPOINT, &[scope, client]).await {
            Err(error) if error.code == REFUSED => error,
            result => return Ok((result?, String::new())),
        };

        let verifier = new_verifier()?;
        let challenge = hash("", &verifier);
        let form = [scope, ("code_challenge", &challenge), ("code_challenge_method", "S256")];
        match self.post(ENDPOINT, &form).await {
            Ok(answer) => Ok((answer, format!("{VERIFIER_PREFIX}{verifier}~"))),
            Err(error) if error == first_refusal => Err(error),
            Err(error) => {
                let message = format!("{}; with PKCE, {}", first_refusal.message, error.message);
                Err(Error { message, ..error })
            }
        }
    }

    pub(crate) async fn redeem_device(&self, code: &str) -> Result<Person> {
        let mut form = vec![("grant_type", "urn:ietf:params:oauth:grant-type:device_code")];
        match code.strip_prefix(VERIFIER_PREFIX).and_then(|rest| rest.split_once('~')) {
            Some((verifier, code)) => {
                form.extend([("device_code", code), ("code_verifier", verifier)])
            }
            None => form.push(("device_code", code)),
        }
        self.redeem(&form, None).await
    }

    async fn redeem(&self, form: &[(&str, &str)], nonce: Option<&str>) -> Result<Person> {
        let tokens = self.post("token_endpoint", form).await?;
        let client = &self.settings.client_id;
        let token = tokens["id_token"].as_str().ok_or_else(|| refused("it is not an ID token"))?;
        let mut claims = self.verify(token, client, Duration::ZERO).await?;
        if nonce.is_some_and(|it| claims["nonce"] != it)
            || claims.get("azp").is_some_and(|it| it != client)
        {
            return Err(refused("it belongs to another sign-in"));
        }
        // Many providers keep the ID token small, and report the other claims only on request.
        if !Person::is_complete(&claims, &self.settings)
            && let Ok(url) = endpoint(&self.metadata().await?.discovery, "userinfo_endpoint")
            && let Some(access) = tokens["access_token"].as_str()
        {
            let mut info = fetch(self.client.get(url).bearer_auth(access)).await?;
            if info["sub"] != claims["sub"] {
                return Err(refused("the provider's user information has another `sub`"));
            }
            claims.as_object().into_iter().flatten().for_each(|(name, it)| info[name] = it.clone());
            claims = info;
        }
        Person::of(&claims, &self.settings)
    }

    /// Returns the claims of a valid token. If no key fits, the keys are fetched again once they have reached `age`.
    async fn verify(&self, token: &str, audience: &str, age: Duration) -> Result<Value> {
        let token = Token::parse(token)?;
        token.check(&self.settings.issuer, audience, clock::now_ms())?;
        let known = self.metadata().await?;
        if token.is_signed(&known.keys) {
            return Ok(token.claims);
        }
        if clock::instant().duration_since(known.fetched) >= age {
            self.metadata.doubt(&self.settings.issuer);
            if token.is_signed(&self.metadata().await?.keys) {
                return Ok(token.claims);
            }
        }
        Err(refused("its signature matches none of the known keys of the provider"))
    }

    async fn metadata(&self) -> Result<Arc<Metadata>> {
        let start = || {
            let loading = load(self.client.clone(), self.settings.issuer.clone());
            Box::pin(async {
                loading.await.map(Some).map_err(|error| {
                    tracing::warn!(%error, "cannot fetch the keys of the identity provider");
                    Failed::Unreadable(error.message)
                })
            }) as Fetch<Metadata>
        };
        match self.metadata.get(&self.settings.issuer, start).await {
            Ok(Some(metadata)) => Ok(metadata),
            Err(Failed::Unreadable(message)) => Err(Error::unavailable(message).code(UNAVAILABLE)),
            _ => Err(unavailable("the request for its keys was interrupted")),
        }
    }

    fn permit(&self) -> Result<SemaphorePermit<'_>> {
        let busy =
            |_| Error::unavailable(format!("{REQUESTS_MAX} sign-ins are in progress; try again"));
        self.requests.try_acquire().map_err(busy)
    }

    /// Sends a form with the credentials of the client. They are either in the header or in the form, because Okta
    /// refuses a request that has both.
    async fn post(&self, name: &str, form: &[(&str, &str)]) -> Result<Value> {
        let _permit = self.permit()?;
        let metadata = self.metadata().await?;
        let id = self.settings.client_id.as_str();
        let mut request = self.client.post(endpoint(&metadata.discovery, name)?);
        let escaped = |text: &str| utf8_percent_encode(text, ESCAPED).to_string();
        let methods = &metadata.discovery["token_endpoint_auth_methods_supported"];
        let takes_basic = methods.is_null() || texts(methods).any(|it| it == "client_secret_basic");
        let mut form = form.to_vec();
        match self.settings.client_secret.as_ref().map(auth::Secret::reveal) {
            Some(secret) if takes_basic => {
                request = request.basic_auth(escaped(id), Some(escaped(secret)))
            }
            secret => {
                form.retain(|(name, _)| *name != "client_id");
                form.push(("client_id", id));
                form.extend(secret.map(|it| ("client_secret", it)));
            }
        }
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        fetch(request.header("content-type", "application/x-www-form-urlencoded").body(body)).await
    }
}

async fn discovery(client: &Client, issuer: &str) -> Result<Value> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let discovery = fetch(client.get(url)).await?;
    if discovery["issuer"] != issuer {
        return Err(unavailable(&format!(
            "its issuer is {}; set oidcIssuer to exactly this value",
            discovery["issuer"]
        )));
    }
    Ok(discovery)
}

async fn load(client: Client, issuer: String) -> Result<Metadata> {
    let discovery = discovery(&client, &issuer).await?;
    match fetch(client.get(endpoint(&discovery, "jwks_uri")?)).await?["keys"].take() {
        Value::Array(keys) => Ok(Metadata { discovery, keys, fetched: clock::instant() }),
        _ => Err(unavailable("its key set lacks `keys`")),
    }
}

fn endpoint(discovery: &Value, name: &str) -> Result<Url> {
    let url = discovery[name].as_str().and_then(secure_url);
    url.ok_or_else(|| {
        Error::unsupported(format!("the identity provider announces no https URL as its `{name}`"))
    })
}

/// Returns the JSON object of a successful response.
async fn fetch(request: RequestBuilder) -> Result<Value> {
    let failed = |error: reqwest::Error| {
        let causes =
            std::iter::successors(Some::<&dyn std::error::Error>(&error), |&it| it.source());
        unavailable(&causes.last().map(ToString::to_string).unwrap_or_default())
    };
    let mut response = request.header("accept", "application/json").send().await.map_err(failed)?;
    let status = response.status();
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() > RESPONSE_BYTES_MAX {
            return Err(unavailable(&format!("its response exceeds {RESPONSE_BYTES_MAX} bytes")));
        }
    }
    let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
    let pending =
        |status| Error::new(status, "the code is not confirmed yet").code("signInPending");
    match answer["error"].as_str() {
        None if status.is_success() && answer.is_object() => Ok(answer),
        Some("authorization_pending") => Err(pending(StatusCode::CONFLICT)),
        Some("slow_down") => Err(pending(StatusCode::TOO_MANY_REQUESTS)),
        Some(code) if !status.is_server_error() => {
            let reason = answer["error_description"].as_str().unwrap_or(code);
            let message = format!("the identity provider refused the request: {reason:.300}");
            Err(Error::new(StatusCode::UNAUTHORIZED, message).code(REFUSED))
        }
        _ => Err(unavailable(&format!(
            "{} gave no usable response (status {status})",
            response.url()
        ))),
    }
}

const REFUSED: &str = "providerRefused";
const UNAVAILABLE: &str = "providerUnavailable";

fn unavailable(reason: &str) -> Error {
    Error::unavailable(format!("the identity provider is not available: {reason}"))
        .code(UNAVAILABLE)
}

/// A secret for PKCE, which requires at least 43 characters.
pub(crate) fn new_verifier() -> Result<String> {
    let halves = (0..2).map(|_| Some(auth::Secret::random()?.reveal().to_owned()));
    let verifier: Option<String> = halves.collect();
    verifier.ok_or_else(|| Error::internal("cannot generate a random key"))
}

fn hash(purpose: &str, verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, format!("{purpose}{verifier}").as_bytes()))
}
