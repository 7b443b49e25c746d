//! The connections to a site, with one set of credentials and certificates.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use auth::Credentials;
use backend::cluster::{Cluster, OtherCluster};
use backend::{Backend, Failed};
use connector::clusters::address_check;
use events::rule::{Auth, ClientCertificate};
use mirror::definition::Side;
use parking_lot::Mutex;
use protocol::frame::{Command, Encoding};
use protocol::request::RequestCode;
use remoting::process::Shutdown;
use remoting::tls::{self, Connector};

use super::liveness::Liveness;

/// The values that a side takes from connections. A user can change them without changing the mirror.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Secrets {
    pub(super) signer: Option<Credentials>,
    certificate: Option<ClientCertificate>,
}

impl Secrets {
    pub(super) fn of(connectors: &connector::Context, side: &Side) -> worker::Result<Self> {
        let wrong = |name, kind| format!("the connection `{name}` must have the type `{kind}`");
        let signer = |name| match &connectors.services.connection(name)?.auth {
            Auth::Rocketmq { access_key, secret_key } => {
                Ok(Credentials::new(access_key.clone(), secret_key.clone()))
            }
            _ => Err(wrong(name, "rocketmq")),
        };
        let certificate = |name| match &connectors.services.connection(name)?.auth {
            Auth::Certificate(certificate) => Ok(certificate.clone()),
            _ => Err(wrong(name, "certificate")),
        };
        Ok(Self {
            signer: side.connection.as_deref().map(signer).transpose()?,
            certificate: side.certificate.as_deref().map(certificate).transpose()?,
        })
    }
}

#[derive(Debug)]
pub(super) struct Access {
    pub(super) backend: Arc<Backend>,
    secrets: Secrets,
    /// Closes all connections. The connections of this cluster belong to the proxy, and do not depend on it.
    closed: Shutdown,
    /// Only the brokers of another cluster are watched.
    liveness: Option<Liveness>,
    /// The brokers for which a route has been fetched.
    routed: Mutex<HashSet<String>>,
}

impl Access {
    pub(super) fn open(
        connectors: &connector::Context,
        side: &Side,
        secrets: Secrets,
        shutdown: &Shutdown,
    ) -> worker::Result<Self> {
        let closed = shutdown.child_token();
        let routed = Mutex::default();
        if side.is_local() {
            let backend = connectors.backend.clone();
            return Ok(Self { backend, secrets, closed, liveness: None, routed });
        }
        let identity = secrets.certificate.as_ref();
        let identity = identity.map(|it| (it.certificate.as_str(), it.private_key.as_str()));
        let tls = side.tls.then(|| tls_connector(side, identity)).transpose();
        let tls = tls.map_err(|reason| {
            format!("cannot use the certificates for the site `{}`: {reason}", side.site)
        })?;
        let signer = secrets.signer.clone();
        let finds = address_check(connectors.policy.clone());
        let addresses = side.addresses().map(str::to_owned).collect();
        let mut cluster = Cluster::new(addresses, closed.clone(), |_, _| {})
            .with_tls(tls)
            .of_other_cluster(OtherCluster { signer, finds });
        if side.proxy.is_some() {
            cluster = cluster.through_proxies();
        }
        let backend = Arc::new(Backend::Cluster(Arc::new(cluster)));
        let liveness = Some(Liveness::new(backend.clone(), closed.clone()));
        Ok(Self { backend, secrets, closed, liveness, routed })
    }

    pub(super) fn is_current(&self, secrets: &Secrets) -> bool {
        self.secrets == *secrets && !self.closed.is_cancelled()
    }

    /// Makes the address of a broker known through the route of one of its topics, because the cluster may not list
    /// its brokers to this user.
    pub(super) async fn find_broker(&self, broker: &str, topic: &str) {
        if self.liveness.is_none() || self.routed.lock().contains(broker) {
            return;
        }
        // The request that follows reports a failure.
        if let Ok(Some(_)) = Box::pin(self.backend.route(topic)).await {
            self.routed.lock().insert(broker.to_owned());
        }
    }

    pub(super) async fn call(
        &self,
        broker: &str,
        mut command: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, Failed> {
        if self.secrets.signer.is_some() {
            // Stock brokers decode an empty field of a binary header as null, and then reject the signature.
            command.encoding = Encoding::Json;
        }
        let is_pull = command.code == RequestCode::PullMessage.to_wire();
        // Boxed, because each idle queue has a waiting poll, and `guard` would hold the future twice.
        let reply = Box::pin(self.backend.poll(broker, command, timeout));
        match &self.liveness {
            Some(liveness) if is_pull => liveness.guard(broker, reply).await,
            _ => reply.await,
        }
    }
}

fn tls_connector(side: &Side, identity: Option<(&str, &str)>) -> Result<Connector, String> {
    let name = side.server_name.as_deref().unwrap_or_default();
    let settings = tls::Settings {
        client: tls::Party { verify: !side.insecure, ..tls::Party::default() },
        server_names: tls::server_names(name).ok_or("`serverName` must be a host name")?,
        remedies: tls::Remedies { trust: "`trust`", name: "`serverName`", skip: "`insecure`" },
        ..tls::Settings::default()
    };
    Connector::from_pem(settings.for_cluster(side.addresses()), side.trust.as_deref(), identity)
}

impl Drop for Access {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}
