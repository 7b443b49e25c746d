//! Assembles and runs the components of one proxy's event bridge.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use api::Caller;
use backend::Backend;
use connector::{Connector, Context, SourceConnector};
use events::address::Policy;
use events::rule::{Bus, Rule};
use futures_util::future::BoxFuture;
use remoting::http::Refused;
use remoting::process::Shutdown;
use serde_json::Value;
use worker::Assignment;

use crate::bus::Buses;
use crate::control::Control;
use crate::delivery::Deliveries;
use crate::delivery::queue::DeliveryQueues;
use crate::delivery::services::SinkServices;
use crate::dispatch::Dispatcher;
use crate::names;
use crate::plan::Configuration;
use crate::plan::vault::Vault;
use crate::webhook_counts::WebhookCounts;

/// The settings of the event bridge.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The target types that rules and flows may use.
    pub connectors: &'static [Connector],
    /// The types of sources in other systems that flows may use.
    pub sources: &'static [SourceConnector],
    /// The network addresses to which events may be delivered.
    pub policy: Policy,
    /// The directory in which file targets write. If it is not set, file targets are unavailable.
    pub event_files: Option<PathBuf>,
    /// The size limit of a message body.
    pub body_bytes_max: usize,
    /// An address of this proxy, which becomes part of message ids.
    pub local_address: IpAddr,
}

/// The part that flows contribute to the route `/v1/apply`.
pub trait FlowApi: Send + Sync {
    /// Saves the `flows` of a manifest, which is the request body. With `dry_run`, they are only validated.
    fn apply<'a>(&'a self, manifest: &'a [u8], dry_run: bool)
    -> BoxFuture<'a, Result<(), Refused>>;
}

/// The part that mirrors contribute to the route `/v1/apply`.
pub trait MirrorApi: Send + Sync {
    /// Saves the `mirrors` of a manifest. With `dry_run`, they are only validated, and the manifest's `new_connections`
    /// may not be stored yet.
    fn apply<'a>(
        &'a self,
        definitions: &'a [Value],
        new_connections: &'a [&'a str],
        dry_run: bool,
    ) -> BoxFuture<'a, Result<Vec<SavedMirror>, Refused>>;
}

/// The effect of a manifest on the definition of one mirror.
#[derive(Debug)]
pub struct SavedMirror {
    pub name: String,
    pub before: Option<Value>,
    pub after: Value,
    pub warnings: Vec<String>,
}

/// The part that the catalogue contributes to manifests and to the warnings about rules.
pub trait CatalogApi: Send + Sync {
    /// Saves the declarations of a manifest, which is the request body. With `dry_run`, they are only validated.
    fn apply<'a>(
        &'a self,
        manifest: &'a [u8],
        dry_run: bool,
    ) -> BoxFuture<'a, Result<Vec<SavedDeclaration>, Refused>>;

    /// A warning for each loop that these rules close. The rules and `buses` may not be stored yet. The warnings name
    /// only objects that the caller may see; `None` stands for a super user.
    fn loop_warnings(&self, rules: &[Rule], buses: &[Bus], caller: Option<&Caller>) -> Vec<String>;

    /// The declared Protobuf and Avro formats.
    fn formats(&self) -> Arc<formats::Formats>;
}

/// The effect of a manifest on one declaration of the catalogue.
#[derive(Debug)]
pub struct SavedDeclaration {
    pub kind: &'static str,
    pub name: String,
    pub before: Option<Value>,
    pub after: Value,
}

/// The event bridge of one proxy.
#[derive(Debug)]
pub struct Bridge {
    pub(crate) configuration: Arc<Configuration>,
    pub(crate) buses: Arc<Buses>,
    pub(crate) control: Control,
    pub(crate) deliveries: Arc<Deliveries>,
    pub(crate) sources: &'static [SourceConnector],
    pub(crate) webhook_counts: WebhookCounts,
    /// The reference is weak, because the flows own the bridge.
    pub(crate) flow_api: OnceLock<Weak<dyn FlowApi>>,
    pub(crate) mirror_api: OnceLock<Weak<dyn MirrorApi>>,
    pub(crate) catalog_api: OnceLock<Weak<dyn CatalogApi>>,
    proxy_id: String,
    shutdown: Shutdown,
}

impl Bridge {
    pub fn new(
        backend: Arc<Backend>,
        proxy_id: &str,
        shutdown: Shutdown,
        settings: Settings,
        vault: Vault,
    ) -> Arc<Self> {
        let Settings { connectors, sources, policy, event_files, body_bytes_max, local_address } =
            settings;
        let queues = Arc::<DeliveryQueues>::default();
        let configuration =
            Arc::new(Configuration::new(backend.clone(), connectors, vault, queues.clone()));
        let buses = Arc::new(Buses::new(
            backend.clone(),
            configuration.clone(),
            body_bytes_max,
            local_address,
        ));
        let services = Box::new(SinkServices(buses.clone()));
        let context =
            Context::new(backend.clone(), policy, event_files, services, shutdown.clone());
        Arc::new(Self {
            control: Control::new(backend, configuration.clone()),
            deliveries: Arc::new(Deliveries::new(queues, buses.clone(), context)),
            configuration,
            buses,
            sources,
            webhook_counts: WebhookCounts::default(),
            flow_api: OnceLock::new(),
            mirror_api: OnceLock::new(),
            catalog_api: OnceLock::new(),
            proxy_id: proxy_id.to_owned(),
            shutdown,
        })
    }

    /// Runs the background tasks until shutdown. While no rule exists, they only check periodically for a configuration.
    pub async fn run(self: Arc<Self>) {
        let Self { configuration, buses, deliveries, proxy_id, shutdown, .. } = &*self;
        let dispatcher = Dispatcher::new(buses.clone(), deliveries.clone());
        let backend = buses.backend.clone();
        let assignment =
            Assignment::new(backend, names::WORKERS, proxy_id, dispatcher, shutdown.clone());
        tokio::join!(
            shutdown.run_until_cancelled(configuration.follow()),
            shutdown.run_until_cancelled(configuration.records.renew_periodically()),
            assignment.run(),
            deliveries.write_history(shutdown.clone()),
        );
    }
}
