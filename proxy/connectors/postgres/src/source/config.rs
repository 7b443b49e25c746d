//! The settings of a source, and its sessions at the server.

use std::sync::Arc;

use cdc::{Envelope, SNAPSHOT, TABLES, TABLES_EXCLUDED, TRUNCATE, TablePatterns};
use connector::{Context, Parameter, SourceSetup, ValueKind};
use events::rule::Invalid;

use crate::client::{Client, Error, Result};
use crate::endpoint::{Endpoint, URL};
use crate::{login, sql};

/// The first version that can publish the changes of partitions under the name of their table.
const VERSION_MIN: u32 = 13;

pub(super) const PUBLICATION: Parameter = Parameter::setting(
    "publication",
    ValueKind::Text,
    "An existing publication that has the tables. Without it, the flow maintains its own, and its user must own the \
     tables.",
)
.checked(sql::check_name);

/// These override the settings of the server, the database and the role. Names that a version lacks are skipped.
const SESSION: &str = "
    SELECT pg_catalog.set_config(name, wanted, false) FROM pg_catalog.pg_settings JOIN (VALUES
      ('search_path', 'pg_catalog'), ('DateStyle', 'ISO'), ('TimeZone', 'UTC'), ('IntervalStyle', 'iso_8601'),
      ('extra_float_digits', '3'), ('bytea_output', 'hex'), ('lc_monetary', 'C'), ('array_nulls', 'on'),
      ('row_security', 'off'), ('quote_all_identifiers', 'off'), ('jit', 'off'), ('lock_timeout', '30s'),
      ('default_transaction_read_only', 'off'), ('default_transaction_isolation', 'read committed'),
      ('statement_timeout', '0'), ('transaction_timeout', '0'), ('idle_session_timeout', '0'),
      ('idle_in_transaction_session_timeout', '0')) AS session(name, wanted) USING (name)";

#[derive(Debug)]
pub(super) struct Config {
    pub(super) setup: SourceSetup,
    pub(super) endpoint: Endpoint,
    pub(super) patterns: TablePatterns,
    pub(super) envelope: Envelope,
    pub(super) takes_snapshots: bool,
    pub(super) reports_truncations: bool,
    pub(super) slot: String,
    pub(super) publication: String,
    /// Whether the flow creates, changes and drops the publication.
    pub(super) owns_publication: bool,
    context: Arc<Context>,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) client: Client,
    /// The major version of the server.
    pub(super) version: u32,
    /// The number of decimal places of the type `money`.
    pub(super) money_scale: usize,
}

impl Config {
    pub(super) fn new(setup: SourceSetup, context: Arc<Context>) -> Result<Self, Invalid> {
        let (settings, slot) = (&setup.settings, format!("ferromq_{}", setup.id));
        let publication = settings.text(PUBLICATION.name);
        let endpoint = Endpoint::parse(settings.required(URL.name)?);
        Ok(Self {
            endpoint: endpoint.map_err(|why| Invalid::new("config.url", why))?,
            patterns: TablePatterns::new(settings, Some("public"))?,
            envelope: Envelope::of(settings),
            takes_snapshots: settings.flag(SNAPSHOT.name),
            reports_truncations: settings.flag(TRUNCATE.name),
            owns_publication: publication.is_none(),
            publication: publication.unwrap_or(&slot).to_owned(),
            slot,
            setup,
            context,
        })
    }

    /// Sixteen hexadecimal digits that change with `tables` and `exclude`. Positions store them.
    pub(super) fn patterns_digest(&self) -> String {
        digest([TABLES, TABLES_EXCLUDED].map(|it| self.setup.settings.list(it.name)))
    }

    /// Opens a session for SQL.
    pub(super) async fn connect(&self) -> Result<Session> {
        self.session(&[]).await
    }

    /// Opens a session that also accepts the commands of replication.
    pub(super) async fn connect_for_replication(&self) -> Result<Session> {
        self.session(&[("replication", "database")]).await
    }

    async fn session(&self, parameters: &[(&str, &str)]) -> Result<Session> {
        let dialer = self.context.dialer(self.setup.connection.as_deref())?;
        let mut client = login::connect(&self.endpoint, dialer, parameters).await?;
        let facts = "SELECT pg_catalog.current_setting('server_version_num'),
            pg_catalog.current_setting('server_encoding'), pg_catalog.scale(0::money::numeric)";
        let facts = client.query_one(facts).await?;
        let version = facts.parsed::<u32>(0)? / 10_000;
        if version < VERSION_MIN {
            return Err(Error::new(format!(
                "the server is PostgreSQL {version}, but the source needs version {VERSION_MIN} or later"
            )));
        }
        client.query(SESSION).await?;
        if facts.text(1) == "SQL_ASCII" {
            // With UTF8, one invalid byte would end the stream again and again.
            client.query("SET client_encoding = SQL_ASCII").await?;
        }
        Ok(Session { client, version, money_scale: facts.parsed::<u8>(2)?.into() })
    }
}

fn digest(patterns: [Vec<String>; 2]) -> String {
    let text = serde_json::json!(patterns).to_string();
    let hash = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    format!("{:016x}", u64::from_be_bytes(*hash.as_ref().first_chunk().expect("32 bytes")))
}

#[test]
fn the_stored_digest_does_not_change() {
    assert_eq!(digest([vec!["public.*".into()], Vec::new()]), "aed5c731d22f944f");
}
