//! The proxy's HTTP routes, and the conditions under which each port serves them.

mod access;
mod lineage;
mod messaging;

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use admin_api::{cluster, history, messages};
use api::{Context, Features, Gate, Port, Service, Table};
use auth::Credentials;
use catalog_api::Catalogs;
use remoting::http::{API_KEY, Refused, Reply, Request, Router, StatusCode};
use remoting::tls;
use tracing::warn;

use crate::config::Config;
use crate::console;
use crate::proxy::Proxy;
use crate::reports::Events;
pub(crate) use access::check_host;

/// The routes of a proxy. Probes are answered on every port, without authentication.
#[derive(Debug, Clone)]
pub struct Routes {
    proxy: Arc<Proxy>,
    probes: Router,
    api: Arc<Service>,
}

/// The cluster that a proxy's API manages.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) context: Context,
    /// The credentials that all processes of the cluster share.
    pub(crate) members: Option<Credentials>,
}

/// The routes of a connection to a client port.
#[derive(Debug, Clone)]
pub(crate) struct ClientRoutes {
    port: Arc<ClientPort>,
    pub(crate) is_encrypted: bool,
}

#[derive(Debug)]
struct ClientPort {
    routes: Routes,
    listener: IpAddr,
    /// The router for each kind of connection is built on first use, because most ports see only one kind.
    routers: [OnceLock<Arc<Router>>; 2],
}

/// All routes of the API.
fn table(
    proxy: &Arc<Proxy>,
    context: &Context,
    events: Option<&Arc<Events>>,
    catalogs: &Arc<Catalogs>,
) -> Table {
    let (bridge, flows) = events.map(|it| (it.bridge.clone(), it.flows.clone())).unzip();
    let (definitions, subjects) =
        events.map(|it| (it.definitions.clone(), it.subjects.clone())).unzip();
    cluster::routes(context)
        .merge(history::routes(context, events.map(|it| it.clone() as Arc<dyn history::Events>)))
        .merge(messaging::routes(proxy, context))
        .merge(bridge.as_ref().map(rules::routes).unwrap_or_default())
        .merge(definitions.as_ref().map(definitions::routes).unwrap_or_default())
        .merge(subjects.as_ref().map(registry_api::routes).unwrap_or_default())
        .merge(events.map(|it| apply_route(it, catalogs)).unwrap_or_default())
        .merge(flows.as_ref().map(flow_api::routes).unwrap_or_default())
        .merge(events.map(|it| mirror_api::routes(&it.mirrors)).unwrap_or_default())
        .merge(sql_api::routes(context, proxy.gateway.backend.clone(), definitions, bridge.clone()))
        .merge(crate::console_links::routes(&proxy.config.console_links))
        .merge(catalog_api::routes(catalogs))
        .merge(messages::routes(context, subjects, bridge, flows))
}

/// The route for manifests, with the table of all kinds of resources. A kind comes after those that it refers to.
fn apply_route(events: &Events, catalogs: &Arc<Catalogs>) -> Table {
    let Events { definitions, bridge, flows, mirrors, .. } = events;
    let mut table = rules::resources(bridge);
    table.push(flow_api::resource(flows));
    table.push(mirror_api::resource(mirrors));
    table.push(catalog_api::resource(catalogs));
    api::apply_route(
        table,
        definitions,
        |it, _| Box::pin(async move { it.require_current().await }),
        definitions::dependents::after,
    )
}

impl Routes {
    pub(crate) fn new(
        proxy: &Arc<Proxy>,
        Cluster { context, members }: Cluster,
        events: Option<&Arc<Events>>,
        catalogs: &Arc<Catalogs>,
    ) -> std::io::Result<Self> {
        let settings = api::Settings {
            cluster: context.cluster.clone(),
            members,
            is_console_read_only: proxy.config.console_read_only,
            single_sign_on: proxy.config.single_sign_on.clone(),
            features: Features {
                events: events.is_some(),
                flows: events.is_some(),
                mirrors: events.is_some(),
            },
            lineage: events.map(|it| it.clone() as Arc<dyn api::Lineage>),
            owners: events.map(|it| it.definitions.clone() as Arc<dyn api::owners::Owners>),
            topics: Some(proxy.clone()),
            changes: proxy.changes.clone(),
            shutdown: context.shutdown.clone(),
        };
        let gate = Gate::new(Box::new(access::Users(proxy.clone())), settings)?;
        let api = Service::new(table(proxy, &context, events, catalogs), gate);
        let api = Arc::new(api.with_notices(notices::annotate));
        Ok(Self { proxy: proxy.clone(), probes: proxy.health.routes(), api })
    }

    pub(crate) fn tokens(&self) -> Option<api::Tokens> {
        self.api.tokens()
    }

    /// The routes of a client port that listens on `listener`.
    pub(crate) fn for_clients(&self, listener: SocketAddr) -> ClientRoutes {
        let port = ClientPort {
            routes: self.clone(),
            listener: listener.ip(),
            routers: Default::default(),
        };
        ClientRoutes { port: Arc::new(port), is_encrypted: false }
    }

    /// The routes of the port for probes and metrics, which listens on `listener`.
    pub fn for_metrics_port(&self, listener: SocketAddr) -> Router {
        let config = &self.proxy.config;
        if config.http_api == Some(true) && config.tls.mode == tls::Mode::Enforcing {
            warn!(
                "{API_KEY}=true has no effect with tls.server.mode=enforcing, because the metrics port is not encrypted"
            );
        }
        self.checked(self.api(Port::Metrics), move |proxy, request| {
            check_metrics_port(&proxy.config, request.local.ip())?;
            check_host(proxy, listener.ip(), &request.headers, None)
        })
    }

    fn api(&self, port: Port) -> Router {
        let api = self.api.router(port);
        // Webhook sources verify their senders, so they are served outside the table of the API.
        match &self.proxy.bridge {
            Some(bridge) => rules::with_webhooks(api, bridge),
            None => api,
        }
    }

    fn checked(
        &self,
        routes: Router,
        check: impl Fn(&Proxy, &Request) -> Result<(), Refused> + Send + Sync + 'static,
    ) -> Router {
        let proxy = self.proxy.clone();
        let routes = routes.guarded(move |request| {
            (std::future::ready(check(&proxy, request).err().map(Reply::from)), None)
        });
        routes.merge(&self.probes)
    }
}

impl ClientRoutes {
    pub(crate) fn router(&self) -> &Arc<Router> {
        let ClientPort { routes, listener, routers } = &*self.port;
        routers[usize::from(self.is_encrypted)].get_or_init(|| {
            let config = &routes.proxy.config;
            let listener = *listener;
            let port = if self.is_encrypted { Port::Encrypted } else { Port::Plain };
            let console = if config.console { console::routes() } else { console::disabled() };
            let all = routes.api(port).merge(&console);
            Arc::new(routes.checked(all, move |proxy, request| {
                check_host(proxy, listener, &request.headers, None)
            }))
        })
    }
}

/// Refuses the API on a connection that reached the metrics port at the address `local`, unless it is served there.
fn check_metrics_port(config: &Config, local: IpAddr) -> Result<(), Refused> {
    let local = local.to_canonical();
    let accepts = |bind: IpAddr| match bind.to_canonical() {
        IpAddr::V4(any) if any.is_unspecified() => local.is_ipv4(),
        bind => bind.is_unspecified() || bind == local,
    };
    let advice = match config.http_api {
        _ if config.tls.mode == tls::Mode::Enforcing => format!(
            "the port is not encrypted and tls.server.mode is enforcing (even `{API_KEY}` does not override \
             this); use HTTPS on a client port of the proxy"
        ),
        Some(true) => return Ok(()),
        None if config.listeners.iter().any(|listener| accepts(listener.bind.ip())) => {
            return Ok(());
        }
        None => format!(
            "the proxy accepts no clients at {local}; use a client port of the proxy, or set `{API_KEY}=true`"
        ),
        Some(false) => format!("`{API_KEY}` is false; use a client port of the proxy"),
    };
    let message = format!("this port serves only probes and metrics, because {advice}");
    Err(Refused::new(StatusCode::FORBIDDEN, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metrics_port_serves_the_api_only_where_clients_are_accepted() {
        for (settings, local, expected) in [
            ("bindAddress=127.0.0.1", "127.0.0.1", true),
            ("bindAddress=127.0.0.1", "::ffff:127.0.0.1", true),
            ("bindAddress=127.0.0.1", "127.0.0.2", false),
            ("bindAddress=127.0.0.1", "192.0.2.1", false),
            ("bindAddress=192.0.2.1", "127.0.0.1", false),
            ("bindAddress=0.0.0.0", "192.0.2.1", true),
            ("bindAddress=0.0.0.0", "2001:db8::1", false),
            ("bindAddress=::", "192.0.2.1", true),
            (r#"listeners=[{"bind":"127.0.0.1:1"},{"bind":"192.0.2.1:1"}]"#, "192.0.2.1", true),
            ("httpServeApi=true", "192.0.2.1", true),
            ("httpServeApi=false", "127.0.0.1", false),
            ("tls.server.mode=enforcing", "127.0.0.1", false),
            ("tls.server.mode=enforcing httpServeApi=true", "127.0.0.1", false),
        ] {
            let pairs = settings.split(' ').filter_map(|pair| pair.split_once('='));
            let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let (config, _) = Config::read("", pairs).unwrap();
            let refusal = check_metrics_port(&config, local.parse().unwrap()).err();
            assert_eq!(refusal.is_none(), expected, "{settings} at {local}");
            assert!(refusal.is_none_or(|refusal| refusal.message.contains(API_KEY)));
        }
    }
}
