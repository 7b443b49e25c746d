//! Selects the target cluster, the credentials for it, and whether to use TLS.

use std::path::PathBuf;

use admin::cluster::{self, Cluster};
use admin::scope::Scope;
use remoting::tls;

use crate::context::{self, Context, Contexts};
use crate::failure::Failure;

/// The flags that select a cluster.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Target {
    /// Nameserver addresses (host:port), separated by semicolons [default: $NAMESRV_ADDR, then the current context, then 127.0.0.1:9876]
    #[arg(short, long, global = true, value_name = "ADDRESSES", help_heading = "Cluster")]
    pub namesrv: Option<String>,
    /// Use the cluster that is saved under this name; see `ferromq context`
    #[arg(long, global = true, value_name = "NAME", help_heading = "Cluster")]
    pub context: Option<String>,
    /// Use only this cluster, if several share the nameservers; `*` selects all [default: $FERROMQ_CLUSTER, then the context's cluster]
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
    /// Verify servers against the CA certificates in this PEM file; implies --tls [default: $FERROMQ_TRUST]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub trust: Option<PathBuf>,
    /// Present the client certificate in this PEM file; implies --tls [default: $FERROMQ_TLS_CERT]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the client certificate, if the certificate file does not contain it [default: $FERROMQ_TLS_KEY]
    #[arg(long, global = true, value_name = "FILE", help_heading = "Cluster")]
    pub tls_key: Option<PathBuf>,
    /// The password of the private key. It has no flag, because other users can read a command line.
    #[arg(skip)]
    pub tls_key_password: Option<auth::Secret>,
}

impl Encryption {
    /// Whether TLS is enabled without certificates against which servers are verified.
    pub(crate) fn accepts_any_server(&self, context: &Context) -> Result<bool, Failure> {
        let has_trust =
            self.trust.is_some() || set("FERROMQ_TRUST").is_some() || context.trust.is_some();
        Ok(!has_trust && self.connector(context)?.is_some())
    }

    /// The TLS connector, if TLS is enabled. Flags override the environment, which overrides the context.
    pub(crate) fn connector(&self, context: &Context) -> Result<Option<tls::Connector>, Failure> {
        let file =
            |flag: &Option<PathBuf>, name| flag.clone().or_else(|| set(name).map(PathBuf::from));
        let trust = file(&self.trust, "FERROMQ_TRUST");
        let (cert, key) =
            (file(&self.tls_cert, "FERROMQ_TLS_CERT"), file(&self.tls_key, "FERROMQ_TLS_KEY"));
        let encrypts = match set("FERROMQ_TLS").as_deref() {
            _ if self.tls || trust.is_some() || cert.is_some() => true,
            None => context.tls,
            Some("true") => true,
            Some("false") => false,
            Some(other) => {
                let error = format!("$FERROMQ_TLS must be true or false, not `{other}`");
                return Err(Failure::Wrong(error));
            }
        };
        let trust_path = trust.or_else(|| context.trust.clone());
        let (cert_path, key) = match cert {
            Some(cert) => (Some(cert), key),
            None => (context.tls_cert.clone(), context.tls_key.clone()),
        };
        let key_path = key.or_else(|| cert_path.clone());
        let key_password = set("FERROMQ_TLS_KEY_PASSWORD").map(auth::Secret::new);
        let key_password = key_password.or_else(|| self.tls_key_password.clone());
        let client = tls::Party {
            verify: trust_path.is_some(),
            trust_path,
            cert_path,
            key_path,
            key_password,
        };
        let settings = tls::Settings {
            client_enabled: encrypts,
            test_mode: false,
            client,
            ..tls::Settings::default()
        };
        tls::Connector::new(&settings).map_err(|error| Failure::Wrong(error.to_string()))
    }
}

/// The value of an environment variable, unless it is missing or empty.
pub(crate) fn set(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Target {
    /// A client for the selected cluster. Its address comes from the flags, the environment, the current context or the default,
    /// in this order.
    pub fn cluster(&self) -> Result<Cluster, Failure> {
        let context = self.context()?;
        let of_context = Some(context.namesrv.clone()).filter(|it| !it.is_empty());
        let nameservers =
            self.given().or(of_context).unwrap_or_else(|| cluster::DEFAULT_NAMESERVER.to_owned());
        let tls = self.encryption.connector(&context)?;
        let cluster = Cluster::new(&nameservers, credentials(&context), tls)?;
        let name = self.cluster.clone().or_else(|| set("FERROMQ_CLUSTER")).or(context.cluster);
        Ok(cluster.with_scope(match name {
            None => Scope::Unnamed,
            Some(name) if name == "*" => Scope::All,
            Some(name) => Scope::Named(name),
        }))
    }

    /// The name of the user with which requests are signed.
    pub(crate) fn user(&self) -> Result<Option<String>, Failure> {
        Ok(credentials(&self.context()?).map(|it| it.access_key))
    }

    /// The selected context. It is empty if nameservers are given without `--context`.
    pub(crate) fn context(&self) -> Result<Context, Failure> {
        if self.given().is_some() && self.context.is_none() {
            return Ok(Context::default());
        }
        Ok(Contexts::load()?.find(self.context.as_deref())?.cloned().unwrap_or_default())
    }

    /// Whether neither flags, the environment nor a context name a nameserver.
    pub(crate) fn is_default(&self) -> Result<bool, Failure> {
        Ok(self.given().is_none() && self.context()?.namesrv.is_empty())
    }

    pub(crate) fn given(&self) -> Option<String> {
        self.namesrv.clone().or_else(|| set("NAMESRV_ADDR").filter(|_| self.context.is_none()))
    }
}

/// The credentials from the context, the environment or the configuration of RocketMQ's tools, in this order.
fn credentials(context: &Context) -> Option<auth::Credentials> {
    let from_environment =
        || Some(auth::Credentials::new(set("FERROMQ_ACCESS_KEY")?, set("FERROMQ_SECRET_KEY")?));
    context.credentials().or_else(from_environment).or_else(context::of_stock_tools)
}
