//! The settings of a source, and its sessions at the server.

use std::sync::Arc;

use cdc::{Format, SCHEMA_CHANGES, SNAPSHOT, TABLES, TABLES_EXCLUDED, TRUNCATE, TablePatterns};
use connector::{Context, Parameter, SourceSetup, ValueKind};
use events::rule::Invalid;

use crate::client::{Client, Error, Result};
use crate::definition::FORMATS;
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

pub(super) const SLOT: Parameter = Parameter::setting(
    "slot",
    ValueKind::Text,
    "An existing replication slot of the plugin `pgoutput`, such as Debezium's. The flow begins at its confirmed \
     position without a snapshot, and never drops it. It needs `publication`.",
)
.checked(check_slot);

/// With [`FORMATS`], these override the settings of the server, the database and the role.
const SETTINGS: [(&str, &str); 11] = [
    ("search_path", "pg_catalog"),
    ("row_security", "off"),
    ("quote_all_identifiers", "off"),
    ("jit", "off"),
    ("lock_timeout", "30s"),
    ("default_transaction_read_only", "off"),
    ("default_transaction_isolation", "read committed"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
];

#[derive(Debug)]
pub(super) struct Config {
    pub(super) setup: SourceSetup,
    pub(super) endpoint: Endpoint,
    pub(super) patterns: TablePatterns,
    pub(super) format: Format,
    pub(super) takes_snapshots: bool,
    pub(super) reports_truncations: bool,
    pub(super) reports_schemas: bool,
    pub(super) slot: String,
    /// Whether the flow creates and drops the slot.
    pub(super) owns_slot: bool,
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
        let settings = &setup.settings;
        let own = format!("ferromq_{}", setup.id);
        let publication = settings.text(PUBLICATION.name);
        let slot = settings.text(SLOT.name);
        let endpoint = Endpoint::parse(settings.required(URL.name)?);
        Ok(Self {
            endpoint: endpoint.map_err(|why| Invalid::new("config.url", why))?,
            patterns: TablePatterns::new(settings, Some("public"))?,
            format: Format::of(settings)?,
            reports_schemas: settings.flag(SCHEMA_CHANGES.name),
            takes_snapshots: settings.flag(SNAPSHOT.name),
            reports_truncations: settings.flag(TRUNCATE.name),
            owns_publication: publication.is_none(),
            publication: publication.unwrap_or(&own).to_owned(),
            owns_slot: slot.is_none(),
            slot: slot.unwrap_or(&own).to_owned(),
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
        // Names that a version lacks are skipped.
        let settings =
            SETTINGS.iter().chain(&FORMATS).map(|(name, it)| format!("('{name}', '{it}')"));
        let settings = format!(
            "SELECT pg_catalog.set_config(name, wanted, false)
             FROM pg_catalog.pg_settings JOIN (VALUES {}) AS session(name, wanted) USING (name)",
            sql::list(settings)
        );
        client.query(&settings).await?;
        if facts.text(1) == "SQL_ASCII" {
            // With UTF8, one invalid byte would end the stream again and again.
            client.query("SET client_encoding = SQL_ASCII").await?;
        }
        Ok(Session { client, version, money_scale: facts.parsed::<u8>(2)?.into() })
    }
}

impl Session {
    /// Keeps a locked table from delaying the changes of the others.
    pub(super) async fn limit_lock_waits(&mut self) -> Result<()> {
        self.client.query("SET lock_timeout = '300ms'").await.map(drop)
    }
}

fn check_slot(name: &str) -> Result<(), String> {
    if !name.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'_')) {
        return Err("the name of a slot has only lower-case letters, digits and `_`".to_owned());
    }
    sql::check_name(name)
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
