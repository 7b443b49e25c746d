//! Assembles and runs the components of one proxy's event bridge.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::{Caller, Error, Result};
use backend::Backend;
use connector::{Connector, Context, SourceConnector};
use events::address::Policy;
use events::rule::{Bus, Rule};
use futures_util::future::BoxFuture;
use registry::Formats;
use remoting::process::Shutdown;
use worker::Assignment;

use crate::bus::Buses;
use crate::control::Control;
use crate::delivery::Deliveries;
use crate::delivery::queue::DeliveryQueues;
use crate::delivery::services::SinkServices;
use crate::dispatch::Dispatcher;
use crate::names;
use crate::plan::Configuration;
use crate::plan::configuration::FormatSource;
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
    /// The limit of the stored retries of all rules.
    pub retry_bytes_max: u64,
    /// The size limit of a message body.
    pub body_bytes_max: usize,
    /// An address of this proxy, which becomes part of message ids.
    pub local_address: IpAddr,
    /// The client that finds missing broker groups. A proxy that serves only a broker in its own process has none.
    pub cluster: Option<admin::cluster::Cluster>,
}

/// A part of the proxy that builds on the event bridge, and that the bridge must ask before or after some changes.
pub trait Extension: std::fmt::Debug + Send + Sync {
    /// The kind and the name of a resource that needs this connection, so that it cannot be deleted.
    fn user_of_connection(
        &self,
        _bridge: &Bridge,
        _connection: &str,
    ) -> Option<(&'static str, String)> {
        None
    }

    /// Warnings about rules that are being saved. The rules and the buses may not be stored yet. The warnings name only
    /// objects that the caller may see; `None` stands for a super user.
    fn rule_warnings(
        &self,
        _: &Arc<Bridge>,
        _: &[Rule],
        _: &[Bus],
        _: Option<&Caller>,
    ) -> Vec<String> {
        Vec::new()
    }

    /// The Protobuf and Avro formats of topics, if this extension declares them.
    fn formats(&self, _: &Arc<Bridge>) -> Option<Arc<Formats>> {
        None
    }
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
    extensions: Vec<Box<dyn Extension>>,
    proxy_id: String,
    shutdown: Shutdown,
}

impl FormatSource for Bridge {
    fn declared(self: Arc<Self>) -> Option<Arc<Formats>> {
        self.extensions.iter().find_map(|it| it.formats(&self))
    }
}

impl Bridge {
    pub fn new(
        backend: Arc<Backend>,
        proxy_id: &str,
        shutdown: Shutdown,
        settings: Settings,
        vault: Vault,
        extensions: Vec<Box<dyn Extension>>,
    ) -> Arc<Self> {
        let Settings {
            connectors,
            sources,
            policy,
            event_files,
            retry_bytes_max,
            body_bytes_max,
            local_address,
            cluster,
        } = settings;
        backend.declare_schema_checks();
        let queues = Arc::<DeliveryQueues>::default();
        let configuration =
            Arc::new(Configuration::new(backend.clone(), connectors, vault, queues.clone()));
        let buses = Arc::new(Buses::new(
            backend.clone(),
            configuration.clone(),
            body_bytes_max,
            local_address,
            cluster,
        ));
        let services = Box::new(SinkServices(buses.clone()));
        let context = Context::new(backend, policy, event_files, services, shutdown.clone());
        let bridge = Arc::new(Self {
            control: Control::new(buses.clone()),
            deliveries: Arc::new(Deliveries::new(queues, buses.clone(), context, retry_bytes_max)),
            configuration,
            buses,
            sources,
            webhook_counts: WebhookCounts::default(),
            extensions,
            proxy_id: proxy_id.to_owned(),
            shutdown,
        });
        bridge.configuration.format_source.get_or_init(|| Arc::<Self>::downgrade(&bridge));
        bridge
    }

    /// Refuses to delete a connection that a resource of an extension uses.
    pub(crate) fn check_connection_is_unused(&self, connection: &str) -> Result<()> {
        let user = self.extensions.iter().find_map(|it| it.user_of_connection(self, connection));
        let Some((kind, name)) = user else { return Ok(()) };
        Err(Error::conflict(format!(
            "the {kind} `{name}` uses the connection `{connection}`; change or delete the {kind} first"
        )))
    }

    pub(crate) async fn delete_connection(&self, name: &str) -> Result<()> {
        self.check_connection_is_unused(name)?;
        self.control.delete_unused_connection(name).await
    }

    /// See [`Extension::rule_warnings`].
    pub(crate) fn rule_warnings(
        self: &Arc<Self>,
        rules: &[Rule],
        buses: &[Bus],
        caller: Option<&Caller>,
    ) -> Vec<String> {
        self.extensions.iter().flat_map(|it| it.rule_warnings(self, rules, buses, caller)).collect()
    }

    /// The schemas and formats in the configuration that this proxy has read so far.
    pub fn known_formats(&self) -> Arc<Formats> {
        self.configuration.formats()
    }

    /// Keeps only the schemas for [`Self::send_check`] current, until shutdown. This replaces [`Self::run`] in a process
    /// that runs no rules, and stores nothing.
    pub fn follow_schemas(self: Arc<Self>) -> BoxFuture<'static, ()> {
        self.configuration.has_only_schemas.store(true, Ordering::Relaxed);
        Box::pin(async move {
            self.shutdown.run_until_cancelled(Box::pin(self.configuration.follow())).await;
        })
    }

    /// Runs the background tasks until shutdown. While no rule exists, they only check periodically for a configuration.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { configuration, buses, deliveries, proxy_id, shutdown, .. } = &*self;
            let dispatcher = Dispatcher::new(buses.clone(), deliveries.clone());
            let backend = buses.backend.clone();
            let assignment =
                Assignment::new(backend, names::WORKERS, proxy_id, dispatcher, shutdown.clone());
            tokio::join!(
                shutdown.run_until_cancelled(configuration.follow()),
                shutdown.run_until_cancelled(configuration.records.renew_periodically()),
                shutdown.run_until_cancelled(Box::pin(
                    configuration.sealing.reseal_periodically(&configuration.records)
                )),
                shutdown.run_until_cancelled(Box::pin(crate::marker::maintain(buses))),
                shutdown.run_until_cancelled(Box::pin(deliveries.backlog.run(buses))),
                shutdown.run_until_cancelled(Box::pin(crate::dispatch::declaration::run(buses))),
                assignment.run(),
                deliveries.write_history(shutdown.clone()),
            );
        })
    }
}
