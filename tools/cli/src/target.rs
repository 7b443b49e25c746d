//! Selects the target cluster, the credentials for it, and whether to use TLS.

pub(crate) mod inherited;
mod relay;

use std::path::PathBuf;

use admin::cluster::{self, Cluster};
use admin::scope::Scope;
use remoting::tls;

use crate::context::{self, Context, Contexts};
use crate::discovery;
use crate::events::http::Endpoint;
use crate::failure::{self, Failure};
use inherited::Inherited;
pub(crate) use relay::with_port;
use relay::{Addresses, Named};

const REMEDIES: tls::Remedies =
    tls::Remedies { trust: "--trust", name: "--tls-server-name", skip: "--insecure" };

/// The flags that select a cluster.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Target {
    /// Nameserver addresses (host:port), separated by semicolons [default: $NAMESRV_ADDR, then the current context, then 127.0.0.1:9876]
    #[arg(short, long, global = true, value_name = "ADDRESSES", help_heading = "Cluster")]
    pub namesrv: Option<String>,
    /// Address (host:port) of a proxy, through which every command works [default: the context's proxy, or one of the cluster's]
    #[arg(long, global = true, value_name = "ADDRESS", help_heading = "Cluster")]
    pub proxy: Option<String>,
    /// Use the cluster that is saved under this name; see `ferromq context`
    #[arg(long, global = true, value_name = "NAME", help_heading = "Cluster")]
    pub context: Option<String>,
    /// Use only this cluster, if several share the nameservers; `*` selects all [default: $FERROMQ_CLUSTER, then the current context's cluster]
    #[arg(long, global = true, value_name = "NAME", help_heading = "Cluster")]
    pub cluster: Option<String>,
    #[command(flatten)]
    pub encryption: Encryption,
}

/// The flags that configure TLS.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Encryption {
    /// Connect with TLS [default: $FERROMQ_TLS, then the context's setting]
    #[arg(long, global = true, help_heading = "Cluster")]
    pub tls: bool,
    /// Verify servers against the CA certificates in this PEM file; implies --tls [default: $FERROMQ_TRUST, then the system's authorities]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub trust: Option<PathBuf>,
    /// Also accept servers whose certificate is for this host name; implies --tls [default: $FERROMQ_TLS_SERVER_NAME]
    #[arg(long, global = true, value_name = "NAME", help_heading = "Cluster")]
    pub tls_server_name: Option<String>,
    /// Accept any server, without verifying its certificate; implies --tls [default: $FERROMQ_INSECURE]
    #[arg(long, global = true, conflicts_with = "trust", help_heading = "Cluster")]
    pub insecure: bool,
    /// Present the client certificate in this PEM file; implies --tls [default: $FERROMQ_TLS_CERT]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the client certificate, if the certificate file does not contain it [default: $FERROMQ_TLS_KEY]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub tls_key: Option<PathBuf>,
    /// The password of the private key. It has no flag, because other users can read a command line.
    #[arg(skip)]
    pub tls_key_password: Option<auth::Secret>,
    /// The nameservers that the user has named, for a connection to a proxy that they have led to.
    #[arg(skip)]
    pub nameservers: Option<String>,
}

impl Target {
    /// The proxy at `host:port` or at a URL, with the credentials from the context, or else from the environment.
    pub(crate) fn endpoint<'a>(
        &self,
        proxy: &'a str,
        context: &Context,
        inherited: &Inherited,
    ) -> Result<Endpoint<'a>, Failure> {
        let address = without_scheme(proxy);
        if address.is_empty() {
            return Err(Failure::Wrong(
                "the address of the proxy is empty; give it as HOST:PORT".to_owned(),
            ));
        }

        let mut target = self.clone();
        target.encryption.tls |= proxy.starts_with("https://");
        let of_context = context.access_key.clone().zip(context.secret_key.clone());
        let user = of_context.or_else(|| set("FERROMQ_ACCESS_KEY").zip(set("FERROMQ_SECRET_KEY")));
        Ok(Endpoint { address, tls: target.connector(address, context, inherited)?, user })
    }

    /// The TLS connector for the servers at `addresses`, if TLS is enabled. The host names that the user has given count
    /// for all servers, because the others are discovered by their IP addresses.
    fn connector(
        &self,
        addresses: &str,
        context: &Context,
        inherited: &Inherited,
    ) -> Result<Option<tls::Connector>, Failure> {
        let nameservers = self.encryption.nameservers.clone().or_else(|| self.given());
        let nameservers = nameservers.as_deref().unwrap_or(&context.namesrv);
        let proxies = self.proxy.iter().chain(&context.proxy).map(|proxy| without_scheme(proxy));
        let lists = [addresses, nameservers].into_iter().chain(proxies);
        let named = lists.flat_map(|list| list.split([';', ',']));

        let settings = self.encryption.settings(context, inherited)?.for_cluster(named);
        tls::Connector::new(&settings).map_err(|error| Failure::Wrong(error.to_string()))
    }
}

fn without_scheme(proxy: &str) -> &str {
    proxy.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/')
}

impl Encryption {
    /// Flags override the environment, which overrides the context. A broker's settings come last.
    fn settings(&self, context: &Context, inherited: &Inherited) -> Result<tls::Settings, Failure> {
        let file =
            |flag: &Option<PathBuf>, name| flag.clone().or_else(|| set(name).map(PathBuf::from));
        let trust = file(&self.trust, "FERROMQ_TRUST");
        let cert = file(&self.tls_cert, "FERROMQ_TLS_CERT");
        let key = file(&self.tls_key, "FERROMQ_TLS_KEY");
        let has_flag = self.tls || self.insecure || self.tls_server_name.is_some();
        let encrypts = has_flag
            || trust.is_some()
            || cert.is_some()
            || switch("FERROMQ_TLS")?.unwrap_or_else(|| context.tls || inherited.tls.is_some());

        // The first source that names a trust file or turns verification off decides.
        let of_broker = inherited.tls.clone().unwrap_or_default();
        let verify = match switch("FERROMQ_INSECURE")? {
            _ if self.insecure => false,
            _ if trust.is_some() => true,
            Some(insecure) => !insecure,
            None => context.trust.is_some() || (!context.insecure && of_broker.client.verify),
        };
        let trust_path = trust.or_else(|| context.trust.clone()).or(of_broker.client.trust_path);
        let names = self.tls_server_name.clone().or_else(|| set("FERROMQ_TLS_SERVER_NAME"));
        let server_names = match names.as_ref().or(context.tls_server_name.as_ref()) {
            Some(list) => server_names(REMEDIES.name, list)?,
            None => of_broker.server_names,
        };

        let has_no_cert = cert.is_none() && context.tls_cert.is_none();
        let (cert_path, key) = match cert {
            Some(cert) => (Some(cert), key),
            None if has_no_cert => (of_broker.client.cert_path, of_broker.client.key_path),
            None => (context.tls_cert.clone(), context.tls_key.clone()),
        };
        let key_path = key.or_else(|| cert_path.clone());
        let key_password = set("FERROMQ_TLS_KEY_PASSWORD").map(auth::Secret::new);
        let key_password = key_password.or_else(|| self.tls_key_password.clone());
        let key_password =
            key_password.or_else(|| of_broker.client.key_password.filter(|_| has_no_cert));

        let client = tls::Party {
            verify,
            trust_path: trust_path.filter(|_| verify),
            cert_path,
            key_path,
            key_password,
        };
        Ok(tls::Settings {
            client_enabled: encrypts,
            test_mode: false,
            client,
            server_names,
            remedies: REMEDIES,
            // The command knows the servers by the certificate of its broker, as the broker does.
            server: of_broker.server,
            ..tls::Settings::default()
        })
    }
}

/// Reads the value of a flag that names the hosts for which certificates may be valid.
pub(crate) fn server_names(
    flag: &str,
    list: &str,
) -> Result<Vec<tls::ServerName<'static>>, Failure> {
    tls::server_names(list).ok_or_else(|| {
        Failure::Wrong(format!("{flag} takes {}, not `{list}`", tls::SERVER_NAMES_FORM))
    })
}

/// The value of an environment variable that is true or false.
fn switch(name: &str) -> Result<Option<bool>, Failure> {
    let read = |value: String| {
        let wrong = |_| Failure::Wrong(format!("${name} must be true or false, not `{value}`"));
        value.parse::<bool>().map_err(wrong)
    };
    set(name).map(read).transpose()
}

/// The value of an environment variable, unless it is missing or empty.
pub(crate) fn set(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Target {
    /// A client for the selected cluster. A command with `--proxy` never works on another cluster than that proxy's.
    pub fn cluster(&self) -> Result<Cluster, Failure> {
        self.verify_proxy()?;
        self.unverified_cluster()
    }

    /// Like [`Self::cluster`], for a caller that calls [`Self::verify_proxy`] itself.
    pub(crate) fn unverified_cluster(&self) -> Result<Cluster, Failure> {
        let context = self.context()?;
        match self.proxy.as_ref().filter(|_| self.proxy != context.proxy) {
            // The flag overrides the current context, whose credentials belong to another cluster.
            Some(proxy) if self.given().is_none() && self.context.is_none() => {
                self.cluster_at(None, Some(proxy), &Context::default())
            }
            _ => self.cluster_of_nameservers(),
        }
    }

    /// Fails if `--proxy` and the nameservers that are named belong to different clusters.
    pub(crate) fn verify_proxy(&self) -> Result<(), Failure> {
        let context = self.context()?;
        let Some(proxy) = self.proxy.as_ref().filter(|_| self.proxy != context.proxy) else {
            return Ok(());
        };
        if self.given().is_none() && (self.context.is_none() || context.namesrv.is_empty()) {
            return Ok(());
        }

        let endpoint = self.endpoint(proxy, &context, &Inherited::default())?;
        discovery::require_same_cluster(&endpoint, || self.cluster_of_nameservers())
    }

    /// A client whose nameservers come from the flags, the environment or the current context, in this order, or else
    /// from the proxy. The local default applies only if no address is named at all.
    pub(crate) fn cluster_of_nameservers(&self) -> Result<Cluster, Failure> {
        let context = self.context()?;
        let of_context = Some(context.namesrv.clone()).filter(|it| !it.is_empty());
        let proxy = self.proxy.as_ref().or(context.proxy.as_ref());
        self.cluster_at(self.given().or(of_context), proxy, &context)
    }

    /// A client that connects through a proxy if one is named that relays, and otherwise directly.
    fn cluster_at(
        &self,
        nameservers: Option<String>,
        proxy: Option<&String>,
        context: &Context,
    ) -> Result<Cluster, Failure> {
        if let Some(cluster) = self.relayed(nameservers.clone(), proxy, context)? {
            return Ok(cluster);
        }
        let nameservers = match (nameservers, proxy) {
            (Some(nameservers), _) => nameservers,
            (None, Some(proxy)) => self.nameservers_of(proxy, context)?,
            (None, None) => cluster::DEFAULT_NAMESERVER.to_owned(),
        };
        self.connect(&nameservers, context)
    }

    fn relayed(
        &self,
        nameservers: Option<String>,
        proxy: Option<&String>,
        context: &Context,
    ) -> Result<Option<Cluster>, Failure> {
        if nameservers.is_none() && proxy.is_none() {
            return Ok(None);
        }
        let inherited = self.inherited()?;
        let with_tls = |list: String| {
            let tls = self.connector(&list, context, &inherited);
            tls.map(|tls| Addresses { list, tls })
        };
        // An invalid address of a proxy is reported where the command needs that proxy.
        let endpoint = proxy.and_then(|it| self.endpoint(it, context, &inherited).ok());
        let named = Named {
            nameservers: nameservers.map(with_tls).transpose()?,
            proxy: endpoint
                .map(|it| Addresses { list: with_port(it.address, it.tls.is_some()), tls: it.tls }),
            is_saved_pair: self.given().is_none() && proxy == context.proxy.as_ref(),
            credentials: credentials(context, &inherited),
        };
        let Some((cluster, own)) = named.relayed()? else { return Ok(None) };

        // A proxy relays only to its own cluster.
        let scope = match (self.scope(context), own) {
            (Scope::Named(name), Some(own)) if name != own => return Ok(None),
            (Scope::Unnamed, Some(own)) => Scope::Named(own),
            (scope, _) => scope,
        };
        Ok(Some(cluster.with_scope(scope)))
    }

    fn connect(&self, nameservers: &str, context: &Context) -> Result<Cluster, Failure> {
        let inherited = self.inherited()?;
        let tls = self.connector(nameservers, context, &inherited)?;
        let cluster = Cluster::new(nameservers, credentials(context, &inherited), tls)?;
        Ok(cluster.with_scope(self.scope(context)))
    }

    fn scope(&self, context: &Context) -> Scope {
        match self.cluster_name(context) {
            None => Scope::Unnamed,
            Some(name) if name == "*" => Scope::All,
            Some(name) => Scope::Named(name),
        }
    }

    /// Like `$NAMESRV_ADDR`, the variable overrides the current context, but not one that `--context` names.
    fn cluster_name(&self, context: &Context) -> Option<String> {
        let of_named = context.cluster.clone().filter(|_| self.context.is_some());
        let of_others = || set("FERROMQ_CLUSTER").or_else(|| context.cluster.clone());
        self.cluster.clone().or(of_named).or_else(of_others)
    }

    fn nameservers_of(&self, proxy: &str, context: &Context) -> Result<String, Failure> {
        let endpoint = self.endpoint(proxy, context, &Inherited::default())?;
        discovery::nameservers(&endpoint, |found| self.connect(found, context)).map_err(|error| {
            let (reason, exit) = failure::describe(&error);
            if matches!(error.downcast_ref(), Some(Failure::Untrusted { .. })) {
                return Failure::Undiscovered { said: reason, exit };
            }
            let said = format!(
                "cannot find the nameservers of the proxy {proxy}: {reason}; add --namesrv HOST:PORT, or save them in the context"
            );
            Failure::Undiscovered { said, exit }
        })
    }

    /// The name of the user with which requests are signed.
    pub(crate) fn user(&self) -> Result<Option<String>, Failure> {
        let credentials = credentials(&self.context()?, &self.inherited()?);
        Ok(credentials.map(|credentials| credentials.access_key))
    }

    /// Whether TLS is enabled without the verification of servers.
    pub(crate) fn accepts_any_server(&self) -> Result<bool, Failure> {
        let settings = self.encryption.settings(&self.context()?, &self.inherited()?)?;
        Ok(settings.client_enabled && !settings.client.verify)
    }

    /// Whether the nameservers are those of `$NAMESRV_ADDR` or the default one. A broker's variables
    /// apply only then, so that the credentials of its cluster are not sent to another cluster.
    pub(crate) fn is_own_cluster(&self) -> Result<bool, Failure> {
        let has_flag = self.namesrv.is_some() || self.context.is_some();
        Ok(!has_flag && (self.given().is_some() || self.is_default()?))
    }

    fn inherited(&self) -> Result<Inherited, Failure> {
        Inherited::read_if(self.is_own_cluster()?)
    }

    /// The selected context, without the parts that belong to another cluster than the flags and variables name.
    pub(crate) fn context(&self) -> Result<Context, Failure> {
        let given = self.given();
        let is_named = self.context.is_some();
        if given.is_some() && !is_named {
            return Ok(Context::default());
        }
        let Some(mut context) = Contexts::load()?.find(self.context.as_deref())?.cloned() else {
            return Ok(Context::default());
        };

        if context.namesrv.is_empty() && given.is_none() {
            match (&self.proxy, &context.proxy) {
                (None, None) => {
                    let message =
                        "the context has no address; create it again with --namesrv or --proxy";
                    return Err(Failure::Wrong(message.to_owned()));
                }
                (Some(_), own) if !is_named && *own != self.proxy => return Ok(Context::default()),
                _ => {}
            }
        }

        let has_other_nameservers = given.is_some_and(|given| !context.has_any_of(&given));
        let selected = self.cluster_name(&context).filter(|name| name != "*");
        let has_other_name =
            selected.zip(context.cluster.as_ref()).is_some_and(|(it, own)| it != *own);
        // Without nameservers, the proxy is the only way to the cluster.
        if has_other_nameservers || has_other_name && !context.namesrv.is_empty() {
            context.proxy = None;
        }
        Ok(context)
    }

    /// Whether the named nameserver is that of a local server, as `$NAMESRV_ADDR` often is.
    pub(crate) fn has_default_nameserver(&self) -> Result<bool, Failure> {
        let named = self.given().unwrap_or(self.context()?.namesrv);
        Ok(named.replace("localhost", "127.0.0.1") == cluster::DEFAULT_NAMESERVER)
    }

    /// Whether neither flags, the environment nor a context name an address.
    pub(crate) fn is_default(&self) -> Result<bool, Failure> {
        Ok(self.given().is_none() && self.proxy.is_none() && self.context()? == Context::default())
    }

    pub(crate) fn given(&self) -> Option<String> {
        self.namesrv.clone().or_else(|| set("NAMESRV_ADDR").filter(|_| self.context.is_none()))
    }
}

/// The credentials from the context, the environment, the configuration of RocketMQ's tools or the
/// variables of a broker, in this order.
pub(crate) fn credentials(context: &Context, inherited: &Inherited) -> Option<auth::Credentials> {
    let from_environment =
        || Some(auth::Credentials::new(set("FERROMQ_ACCESS_KEY")?, set("FERROMQ_SECRET_KEY")?));
    let of_user = context.credentials().or_else(from_environment).or_else(context::of_stock_tools);
    of_user.or_else(|| inherited.credentials.clone())
}
