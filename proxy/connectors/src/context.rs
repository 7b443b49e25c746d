//! The resources that all sinks (the code that writes events to targets) of a proxy share.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use auth::Credentials;
use backend::Backend;
use events::address::Policy;
use events::event::Event;
use events::rule::{Auth, Connection};
use futures_util::future::BoxFuture;
use registry::Formats;
use remoting::process::Shutdown;

use crate::client::HttpClient;
use crate::clusters::RemoteClusters;
use crate::dialer::Dialer;
use crate::oauth::TokenCache;
use crate::sink::SinkError;
use crate::target::CompiledTarget;

/// The operations that the runtime provides to sinks.
pub trait Services: Send + Sync {
    /// Returns a connection with its decrypted credentials, or the reason why it is unavailable.
    fn connection(&self, name: &str) -> Result<Arc<Connection>, String>;

    /// Publishes an event on a bus of this cluster.
    fn publish<'a>(&'a self, bus: &'a str, event: Event) -> BoxFuture<'a, Result<(), SinkError>>;

    /// Returns a new unique message id.
    fn message_id(&self) -> String;

    /// The schema registry and the declared formats, as far as this proxy has read them.
    fn formats(&self) -> Arc<Formats> {
        Arc::default()
    }

    /// Like [`Self::formats`], with every change that any proxy has acknowledged. The error is retryable.
    fn current_formats(&self) -> BoxFuture<'_, Result<Arc<Formats>, SinkError>> {
        Box::pin(std::future::ready(Ok(self.formats())))
    }
}

impl fmt::Debug for dyn Services + '_ {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Services")
    }
}

#[derive(Debug)]
struct WithDrafts {
    drafts: Vec<Arc<Connection>>,
    saved: Arc<Context>,
}

impl Services for WithDrafts {
    fn connection(&self, name: &str) -> Result<Arc<Connection>, String> {
        let draft = self.drafts.iter().rfind(|it| it.name == name).cloned();
        draft.map_or_else(|| self.saved.services.connection(name), Ok)
    }

    fn publish<'a>(&'a self, bus: &'a str, event: Event) -> BoxFuture<'a, Result<(), SinkError>> {
        self.saved.services.publish(bus, event)
    }

    fn message_id(&self) -> String {
        self.saved.services.message_id()
    }

    fn formats(&self) -> Arc<Formats> {
        self.saved.services.formats()
    }

    fn current_formats(&self) -> BoxFuture<'_, Result<Arc<Formats>, SinkError>> {
        self.saved.services.current_formats()
    }
}

/// The resources that a connector receives when it opens a sink.
#[derive(Debug)]
pub struct Context {
    /// The brokers of this cluster.
    pub backend: Arc<Backend>,
    /// The addresses to which a sink may connect.
    pub policy: Policy,
    /// The directory in which sinks may write files, if the operator has set one.
    pub file_directory: Option<PathBuf>,
    pub services: Box<dyn Services>,
    pub(crate) http: Arc<HttpClient>,
    pub(crate) tokens: TokenCache,
    pub(crate) clusters: Arc<RemoteClusters>,
}

impl Context {
    pub fn new(
        backend: Arc<Backend>,
        policy: Policy,
        file_directory: Option<PathBuf>,
        services: Box<dyn Services>,
        shutdown: Shutdown,
    ) -> Self {
        let http = Arc::new(HttpClient::new(policy.clone()));
        let tokens = TokenCache::default();
        let clusters = Arc::new(RemoteClusters::new(policy.clone(), shutdown));
        Self { backend, policy, file_directory, services, http, tokens, clusters }
    }

    /// A context with the same connections, in which other brokers take the place of this cluster.
    pub fn with_backend(self: &Arc<Self>, backend: Arc<Backend>) -> Arc<Self> {
        self.derive(backend, Vec::new())
    }

    /// A context in which connections that are not saved take the place of the saved ones with the same names.
    pub fn with_drafts(self: &Arc<Self>, drafts: Vec<Connection>) -> Arc<Self> {
        if drafts.is_empty() {
            return self.clone();
        }
        self.derive(self.backend.clone(), drafts)
    }

    fn derive(self: &Arc<Self>, backend: Arc<Backend>, drafts: Vec<Connection>) -> Arc<Self> {
        let drafts = drafts.into_iter().map(Arc::new).collect();
        Arc::new(Self {
            backend,
            policy: self.policy.clone(),
            file_directory: self.file_directory.clone(),
            services: Box::new(WithDrafts { drafts, saved: self.clone() }),
            http: self.http.clone(),
            tokens: TokenCache::default(),
            clusters: self.clusters.clone(),
        })
    }

    /// Returns the brokers of another cluster. Requests are signed with the credentials of `connection`.
    pub fn remote_cluster(
        &self,
        nameservers: &str,
        connection: Option<&str>,
    ) -> Result<Arc<Backend>, String> {
        let signer = |name| match &self.services.connection(name)?.auth {
            Auth::Rocketmq { access_key, secret_key } => {
                Ok(Credentials::new(access_key.clone(), secret_key.clone()))
            }
            _ => Err(format!("the connection `{name}` must have the type `rocketmq`")),
        };
        Ok(self.clusters.get(nameservers, connection.map(signer).transpose()?))
    }

    /// Returns a dialer with the credentials and TLS settings of a connection. Call this in every attempt, because a
    /// user can change the connection at any time.
    pub fn dialer(&self, connection: Option<&str>) -> Result<Dialer, SinkError> {
        let connection = connection.map(|name| self.services.connection(name));
        let connection = connection.transpose().map_err(SinkError::retryable)?;
        Ok(Dialer { client: self.http.clone(), connection })
    }

    /// Tests whether the server of a URL is allowed and accepts connections. No request is sent.
    pub async fn reach(&self, url: &str) -> Result<(), String> {
        self.http.reach(url).await.map_err(|error| error.message)
    }

    /// Returns the connection that a target uses, if any. Call this in every attempt, because a user can change the
    /// connection without changing the target.
    pub fn connection(
        &self,
        target: &CompiledTarget,
    ) -> Result<Option<Arc<Connection>>, SinkError> {
        let Some(name) = &target.target.connection else { return Ok(None) };
        // The error is retryable because a user may still create the connection, or save it with the right key.
        let connection = self.services.connection(name).map_err(SinkError::retryable)?;
        target.connector.accepts(&connection).map_err(SinkError::permanent)?;
        Ok(Some(connection))
    }
}
