//! Assembles and runs the components of one proxy's event bridge.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use api::Caller;
use connector::{Connector, Context, SourceConnector};
use definitions::Definitions;
use events::address::Policy;
use events::rule::{Bus, Rule};
use futures_util::future::BoxFuture;
use registry_api::Subjects;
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

/// A part of the proxy that builds on the event bridge, and that the bridge asks when rules are saved.
pub trait Extension: std::fmt::Debug + Send + Sync {
    /// Warnings about rules that are being saved. The rules and the buses may not be stored yet. The warnings name only
    /// objects that the caller may see; `None` stands for a super user.
    fn rule_warnings(
        &self,
        bridge: &Arc<Bridge>,
        rules: &[Rule],
        buses: &[Bus],
        caller: Option<&Caller>,
    ) -> Vec<String>;
}

/// The event bridge of one proxy.
#[derive(Debug)]
pub struct Bridge {
    pub(crate) definitions: Arc<Definitions>,
    pub(crate) subjects: Arc<Subjects>,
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

impl Bridge {
    pub fn new(
        subjects: Arc<Subjects>,
        proxy_id: &str,
        shutdown: Shutdown,
        settings: Settings,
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
        let definitions = subjects.definitions.clone();
        let backend = definitions.backend.clone();
        let queues = Arc::<DeliveryQueues>::default();
        let configuration = Configuration::new(definitions.clone(), connectors, queues.clone());
        let buses = Arc::new(Buses::new(
            subjects.clone(),
            configuration.clone(),
            body_bytes_max,
            local_address,
            cluster,
        ));
        let services = Box::new(SinkServices(buses.clone()));
        let context = Context::new(backend, policy, event_files, services, shutdown.clone());
        Arc::new(Self {
            control: Control::new(buses.clone()),
            deliveries: Arc::new(Deliveries::new(queues, buses.clone(), context, retry_bytes_max)),
            definitions,
            subjects,
            configuration,
            buses,
            sources,
            webhook_counts: WebhookCounts::default(),
            extensions,
            proxy_id: proxy_id.to_owned(),
            shutdown,
        })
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

    /// Runs the background tasks until shutdown. The caller also runs the definitions and the subjects.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { configuration, buses, deliveries, proxy_id, shutdown, .. } = &*self;
            let dispatcher = Dispatcher::new(buses.clone(), deliveries.clone());
            let backend = buses.backend.clone();
            let assignment =
                Assignment::new(backend, names::WORKERS, proxy_id, dispatcher, shutdown.clone());
            tokio::join!(
                shutdown.run_until_cancelled(Box::pin(configuration.watch_handovers())),
                shutdown.run_until_cancelled(Box::pin(deliveries.backlog.run(buses))),
                shutdown.run_until_cancelled(Box::pin(crate::dispatch::declaration::run(buses))),
                assignment.run(),
                deliveries.write_history(shutdown.clone()),
            );
        })
    }
}
