//! Connects to a server through the dialer, and runs statements within a time limit.

use std::ops::{Deref, DerefMut};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use connector::{Address, Context, Dialer, Parameter, Settings, SinkError, SourceError, ValueKind};
use events::rule::{AuthKind, Invalid};
use futures_util::FutureExt;
use mysql_async::prelude::Queryable;
use mysql_async::{ClientIdentity, Conn, DriverError, IoError, OptsBuilder, Row, SslOpts, Value};
use remoting::blocking::spawn_blocking;

const SCHEMES: &[(&str, u16)] = &[("mysql", 3306), ("mariadb", 3306)];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(300);
const QUIT_TIMEOUT: Duration = Duration::from_secs(5);
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The limit of the protocol. A binlog event can be larger than the server's `max_allowed_packet`.
const PACKET_BYTES_MAX: usize = 1 << 30;
/// A server has one limit of prepared statements for all of its clients.
const PREPARED_STATEMENTS_MAX: usize = 16;
/// The server has `require_secure_transport`.
const INSECURE_TRANSPORT: u16 = 3159;
const ACCESS_DENIED: u16 = 1045;

pub(crate) const CREDENTIALS: &[AuthKind] = &[AuthKind::Basic];
pub(crate) const TLS: Parameter = Parameter::setting(
    "tls",
    ValueKind::Boolean,
    "Whether to require TLS and verify the server's host name. For other modes, add the option `ssl-mode` to `url`.",
)
.with_default("false");

/// The values of a row in the text protocol.
pub(crate) type RawRow = Vec<Option<Vec<u8>>>;

/// The values of the option `ssl-mode` of MySQL's clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SslMode {
    Disabled,
    Preferred,
    Required,
    VerifyCa,
    VerifyIdentity,
}

/// The server of a source or a target.
#[derive(Clone)]
pub(crate) struct Server {
    pub address: Address,
    /// `None` if only the connection decides.
    ssl_mode: Option<SslMode>,
    connection: Option<String>,
    context: Arc<Context>,
}

/// One connection. After a failure without a code, it must not be used again.
pub(crate) struct Session {
    pub conn: ClosingConn,
    pub dialer: Dialer,
}

/// A connection that sends `COM_QUIT` when it is dropped. The library does not, and the server then logs a warning.
pub(crate) struct ClosingConn(Option<Conn>);

/// A failed statement or connection. The message contains no secrets.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    /// The error number, if the server has answered.
    pub code: Option<u16>,
    /// The SQLSTATE, or an empty string.
    pub state: String,
    pub message: String,
}

pub(crate) fn parse_url(url: &str) -> Result<Address, String> {
    let address = Address::parse(url, SCHEMES)?;
    ssl_mode(&address).map(|_| address)
}

/// Reads the only option that a URL can have.
fn ssl_mode(address: &Address) -> Result<Option<SslMode>, String> {
    let mut mode = None;
    for (name, value) in &address.query {
        mode = Some(match (name.as_str(), value.to_ascii_uppercase().as_str()) {
            ("ssl-mode", "DISABLED") => SslMode::Disabled,
            ("ssl-mode", "PREFERRED") => SslMode::Preferred,
            ("ssl-mode", "REQUIRED") => SslMode::Required,
            ("ssl-mode", "VERIFY_CA") => SslMode::VerifyCa,
            ("ssl-mode", "VERIFY_IDENTITY") => SslMode::VerifyIdentity,
            ("ssl-mode", _) => {
                let modes = "DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY";
                return Err(format!("`ssl-mode` must be {modes}"));
            }
            _ => return Err(format!("unknown option `{name}`; the only option is ssl-mode")),
        });
    }
    Ok(mode)
}

/// Quotes the name of a database, table or column.
pub(crate) fn quote(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Turns the result of `CURRENT_USER()` into the form that `GRANT` expects.
pub(crate) fn quote_account(account: &str) -> String {
    let (user, host) = account.rsplit_once('@').unwrap_or((account, "%"));
    format!("{}@{}", quote(user), quote(host))
}

impl Server {
    pub(crate) fn new(
        settings: &Settings,
        connection: Option<String>,
        context: Arc<Context>,
    ) -> Result<Self, Invalid> {
        let address = parse_url(settings.required("url")?);
        let address = address.map_err(|reason| Invalid::new("config.url", reason))?;
        let invalid = |reason| Invalid::new("config.url", reason);
        let ssl_mode = match (ssl_mode(&address).map_err(invalid)?, settings.flag("tls")) {
            (mode, false) => mode,
            (None | Some(SslMode::VerifyIdentity), true) => Some(SslMode::VerifyIdentity),
            (Some(_), true) => {
                let reason = "`tls: true` means VERIFY_IDENTITY; remove it, or remove `ssl-mode` from the URL";
                return Err(Invalid::new("config.tls", reason));
            }
        };
        Ok(Self { address, ssl_mode, connection, context })
    }

    pub(crate) fn dialer(&self) -> Result<Dialer, SinkError> {
        self.context.dialer(self.connection.as_deref())
    }

    /// Opens a session in UTC, and applies `variables`, which is the list of a `SET` statement.
    pub(crate) async fn connect(&self, variables: &str) -> Result<Session, Failure> {
        let dialer = self.dialer()?;
        let Address { host, port, .. } = &self.address;
        let addresses = dialer.resolve(host, *port).await?;
        let usual = if dialer.wants_tls() { SslMode::VerifyIdentity } else { SslMode::Preferred };
        let mode = self.ssl_mode.unwrap_or(usual);
        let tls = tls_options(&dialer, mode).await?;
        // Without a handler for local files, the library refuses a server's request for one.
        let options = OptsBuilder::default()
            .ip_or_hostname(host.as_str())
            .tcp_port(*port)
            .resolved_ips(Some(addresses.iter().map(|it| it.ip()).collect::<Vec<_>>()))
            .prefer_socket(false)
            .client_found_rows(true)
            .user(dialer.user().map(|(user, _)| user))
            .pass(dialer.user().map(|(_, password)| password))
            .ssl_opts(tls)
            .tcp_keepalive(Some(KEEPALIVE))
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .stmt_cache_size(PREPARED_STATEMENTS_MAX)
            .init(vec![format!(
                "SET NAMES utf8mb4, autocommit = 1, time_zone = '+00:00', {variables}"
            )]);
        let is_optional = mode == SslMode::Preferred && !dialer.wants_tls();
        let connecting = async {
            match Conn::new(options.clone()).await {
                Err(error) if is_optional && lacks_usable_tls(&error) => {
                    Conn::new(options.ssl_opts(None)).await
                }
                connected => connected,
            }
        };
        match limited(&dialer, CONNECT_TIMEOUT, Box::pin(connecting)).await {
            Ok(conn) => Ok(Session { conn: ClosingConn(Some(conn)), dialer }),
            Err(mut failure) => {
                failure.message += tls_hint(&failure, mode);
                Err(failure.during(&format!("cannot connect to {}", self.address)))
            }
        }
    }
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Server({})", self.address)
    }
}

impl Session {
    pub(crate) async fn run(&mut self, sql: &str) -> Result<(), Failure> {
        limited(&self.dialer, STATEMENT_TIMEOUT, self.conn.query_drop(sql)).await
    }

    pub(crate) async fn prepare(&mut self, sql: &str) -> Result<(), Failure> {
        limited(&self.dialer, STATEMENT_TIMEOUT, self.conn.prep(sql)).await.map(drop)
    }

    /// Runs a prepared statement.
    pub(crate) async fn execute(&mut self, sql: &str, values: Vec<Value>) -> Result<(), Failure> {
        limited(&self.dialer, STATEMENT_TIMEOUT, self.conn.exec_drop(sql, values)).await
    }

    /// Returns the first `N` columns of a small result as text. A null is an empty string.
    pub(crate) async fn select<const N: usize>(
        &mut self,
        sql: &str,
        values: &[&str],
    ) -> Result<Vec<[String; N]>, Failure> {
        let values: Vec<Value> = values.iter().map(|it| Value::from(*it)).collect();
        let rows =
            if values.is_empty() { self.conn.query(sql) } else { self.conn.exec(sql, values) };
        let rows: Vec<Row> = limited(&self.dialer, STATEMENT_TIMEOUT, rows).await?;
        let text = |value: Option<&Value>| match value {
            None | Some(Value::NULL) => String::new(),
            Some(Value::Bytes(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
            Some(other) => other.as_sql(true),
        };
        Ok(rows.iter().map(|row| std::array::from_fn(|index| text(row.as_ref(index)))).collect())
    }

    /// The number of rows that a statement returns.
    pub(crate) async fn count(&mut self, sql: &str, values: Vec<Value>) -> Result<usize, Failure> {
        let rows = self.conn.exec::<Row, _, _>(sql, values);
        Ok(limited(&self.dialer, STATEMENT_TIMEOUT, rows).await?.len())
    }

    /// Like [`Self::select`], for a statement that returns one row.
    pub(crate) async fn one<const N: usize>(
        &mut self,
        sql: &str,
        values: &[&str],
    ) -> Result<[String; N], Failure> {
        let row = self.select(sql, values).await?.into_iter().next();
        row.ok_or_else(|| Failure::new(format!("the server returned no row for `{sql}`")))
    }

    /// Returns the first rows of a result, until they have `bytes_max` bytes, and whether these are all.
    pub(crate) async fn page(
        &mut self,
        sql: &str,
        bytes_max: usize,
    ) -> Result<(Vec<RawRow>, bool), Failure> {
        let conn = &mut *self.conn;
        let read = async move {
            let mut rows = Vec::new();
            let mut bytes = 0;
            let mut is_whole = true;
            let mut result = conn.query_iter(sql).await?;
            while let Some(row) = result.next().await? {
                if bytes >= bytes_max {
                    is_whole = false;
                    continue;
                }
                let values = row.unwrap_raw().into_iter().map(|value| match value {
                    Some(Value::Bytes(bytes)) => Some(bytes),
                    _ => None,
                });
                let values: RawRow = values.collect();
                bytes += size_of_val(&values[..]);
                bytes += values.iter().flatten().map(Vec::len).sum::<usize>();
                rows.push(values);
            }
            Ok((rows, is_whole))
        };
        limited(&self.dialer, STATEMENT_TIMEOUT, Box::pin(read)).await
    }
}

impl ClosingConn {
    pub(crate) fn into_inner(mut self) -> Conn {
        self.0.take().expect("it is present until the drop")
    }
}

impl Deref for ClosingConn {
    type Target = Conn;

    fn deref(&self) -> &Conn {
        self.0.as_ref().expect("it is present until the drop")
    }
}

impl DerefMut for ClosingConn {
    fn deref_mut(&mut self) -> &mut Conn {
        self.0.as_mut().expect("it is present until the drop")
    }
}

impl Drop for ClosingConn {
    fn drop(&mut self) {
        if let (Some(conn), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async { tokio::time::timeout(QUIT_TIMEOUT, conn.disconnect()).await });
        }
    }
}

/// Waits for a call of the library, which panics at some malformed packets.
pub(crate) async fn limited<T>(
    dialer: &Dialer,
    limit: Duration,
    call: impl Future<Output = mysql_async::Result<T>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(limit, AssertUnwindSafe(call).catch_unwind()).await {
        Ok(Ok(result)) => result.map_err(|error| Failure::of(dialer, error)),
        Ok(Err(_)) => Err(Failure::malformed()),
        Err(_) => Err(Failure::new(format!("the server sent nothing for {} s", limit.as_secs()))),
    }
}

async fn tls_options(dialer: &Dialer, mode: SslMode) -> Result<Option<SslOpts>, Failure> {
    let tls = dialer.tls_settings();
    let verifies = matches!(mode, SslMode::VerifyCa | SslMode::VerifyIdentity);
    let roots = match mode {
        SslMode::Disabled => return Ok(dialer.check_encryption(false).map(|()| None)?),
        SslMode::Preferred | SslMode::Required => Vec::new(),
        _ if !tls.authority.is_empty() => vec![tls.authority.into_bytes()],
        SslMode::VerifyCa => {
            return Err(Failure::new(
                "`ssl-mode=VERIFY_CA` needs the server's authority, such as its file ca.pem, in `tls.authority` of \
                 the connection",
            ));
        }
        SslMode::VerifyIdentity => spawn_blocking(system_roots).await.map_err(Failure::new)?,
    };
    let identity = (!tls.certificate.is_empty()).then(|| {
        let chain = tls.certificate.into_bytes();
        let key = tls.private_key.into_bytes();
        ClientIdentity::new(chain.into(), key.into())
    });
    // The library recognizes a wrong name by this word in the error. Current errors have it only if it is the name.
    let name = (mode == SslMode::VerifyCa).then_some("NotValidForName.invalid");
    let options = SslOpts::default()
        // The library needs some root even if it verifies nothing.
        .with_disable_built_in_roots(verifies)
        .with_danger_accept_invalid_certs(!verifies)
        .with_danger_skip_domain_validation(name.is_some())
        .with_danger_tls_hostname_override(name)
        .with_root_certs(roots.into_iter().map(Into::into).collect());
    Ok(Some(options.with_client_identity(identity)))
}

/// Whether a server offers no TLS, or only versions, ciphers or certificates that rustls refuses.
fn lacks_usable_tls(error: &mysql_async::Error) -> bool {
    match error {
        mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer) => true,
        mysql_async::Error::Io(IoError::Io(error)) => {
            error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>())
        }
        _ => false,
    }
}

/// Advice for a failure to connect that another TLS mode can avoid.
fn tls_hint(failure: &Failure, mode: SslMode) -> &'static str {
    match failure.code {
        Some(INSECURE_TRANSPORT | ACCESS_DENIED) if mode == SslMode::Disabled => {
            "; if the server or the account requires TLS, add `?ssl-mode=VERIFY_IDENTITY`, `VERIFY_CA` or `REQUIRED` \
             to the URL"
        }
        None if ["UnknownIssuer", "not valid for name"]
            .iter()
            .any(|it| failure.message.contains(it)) =>
        {
            "; put the server's authority into `tls.authority` of the connection, and use `?ssl-mode=VERIFY_CA` in \
             the URL if the certificate names no host, as those that MySQL generates"
        }
        _ => "",
    }
}

/// The library fails at the first root that it cannot parse, so such roots are left out.
fn system_roots() -> Vec<Vec<u8>> {
    let mut store = rustls::RootCertStore::empty();
    let roots = rustls_native_certs::load_native_certs().certs.into_iter();
    roots.filter(|root| store.add(root.clone()).is_ok()).map(|root| root.to_vec()).collect()
}

impl Failure {
    pub(crate) fn new(message: impl ToString) -> Self {
        Self { code: None, state: String::new(), message: message.to_string() }
    }

    pub(crate) fn malformed() -> Self {
        Self::new("the server sent a malformed packet")
    }

    pub(crate) fn of(dialer: &Dialer, error: mysql_async::Error) -> Self {
        match error {
            mysql_async::Error::Server(error) => Self {
                code: Some(error.code),
                message: format!("{} (error {})", dialer.redact(&error.message), error.code),
                state: error.state,
            },
            other => {
                let mut cause: &dyn std::error::Error = &other;
                while let Some(source) = cause.source() {
                    cause = source;
                }
                Self::new(dialer.redact(&cause.to_string()))
            }
        }
    }

    pub(crate) fn during(self, what: &str) -> Self {
        Self { message: format!("{what}: {}", self.message), ..self }
    }

    /// Whether the account lacks a privilege.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self.code, Some(1044 | 1045 | 1142 | 1143 | 1227))
    }

    pub(crate) fn is_missing_table(&self) -> bool {
        matches!(self.code, Some(1049 | 1146))
    }
}

impl From<SinkError> for Failure {
    fn from(error: SinkError) -> Self {
        Self::new(error.message)
    }
}

impl From<Failure> for SinkError {
    fn from(failure: Failure) -> Self {
        Self::retryable(failure.message)
    }
}

impl From<Failure> for SourceError {
    fn from(failure: Failure) -> Self {
        Self(failure.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_their_quotes() {
        assert_eq!(quote("a`; DROP `b"), "`a``; DROP ``b`");
        assert_eq!(quote_account("a@b@10.%"), "`a@b`@`10.%`");
    }

    #[test]
    fn a_url_cannot_pass_options_to_the_library() {
        assert_eq!(parse_url("mariadb://db.example.com/shop").unwrap().port, 3306);
        let error = parse_url("mysql://db.example.com/shop?prefer_socket=true").unwrap_err();
        assert!(error.contains("`prefer_socket`"), "{error}");
        let mode = |value| parse_url(&format!("mysql://db.example.com?ssl-mode={value}"));
        assert!(mode("verify_ca").is_ok() && mode("yes").unwrap_err().contains("REQUIRED"));
    }
}
