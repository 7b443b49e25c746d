//! The settings of one source, and the tables that they select.

use std::sync::Arc;

use cdc::{ENVELOPE, Envelope, SNAPSHOT, TABLES, TABLES_EXCLUDED, TRUNCATE, TablePatterns};
use connector::{Context, Parameter, Settings, SourceSetup, ValueKind};
use events::rule::Invalid;

use super::position::Selection;
use crate::column::TableName;
use crate::session::{Failure, Server, Session, TLS, parse_url};

const SYSTEM_DATABASES: &[&str] = &["mysql", "sys", "information_schema", "performance_schema"];
/// Text arrives in the character set of its column, as in the binlog. The server stops waiting for a flow that accepts
/// nothing after `net_write_timeout`, and the source then connects again.
const VARIABLES: &str = "character_set_results = NULL, sql_mode = '', lock_wait_timeout = 60, \
    max_sort_length = 4096, net_write_timeout = 3600, wait_timeout = 3600";

pub(super) const PARAMETERS: &[Parameter] = &[
    Parameter::setting(
        "url",
        ValueKind::Text,
        "The server, as `mysql://HOST:PORT/DATABASE`. The database is optional, and applies to tables that name none.",
    )
    .required()
    .with_example("mysql://db.example.com")
    .checked(|url| parse_url(url).map(drop)),
    TLS,
    TABLES,
    TABLES_EXCLUDED,
    SNAPSHOT,
    ENVELOPE,
    TRUNCATE,
];

#[derive(Debug)]
pub(super) struct Capture {
    pub server: Server,
    pub flow: String,
    pub selection: Selection,
    pub patterns: TablePatterns,
    pub envelope: Envelope,
    pub takes_snapshot: bool,
    pub reports_truncation: bool,
    pub started_ms: i64,
}

pub(super) fn patterns(settings: &Settings) -> Result<TablePatterns, Invalid> {
    let address = parse_url(settings.required("url")?);
    let database = address.map_err(|reason| Invalid::new("config.url", reason))?.path;
    TablePatterns::new(settings, Some(database.as_str()).filter(|it| !it.is_empty()))
}

impl Capture {
    pub(super) fn new(setup: SourceSetup, context: Arc<Context>) -> Result<Self, Invalid> {
        let settings = &setup.settings;
        let (tables, exclude) = (settings.list(TABLES.name), settings.list(TABLES_EXCLUDED.name));
        Ok(Self {
            server: Server::new(settings, setup.connection, context)?,
            flow: setup.flow,
            selection: Selection { tables, exclude },
            patterns: patterns(settings)?,
            envelope: Envelope::of(settings),
            takes_snapshot: settings.flag(SNAPSHOT.name),
            reports_truncation: settings.flag(TRUNCATE.name),
            started_ms: setup.started_ms,
        })
    }

    pub(super) async fn connect(&self) -> Result<Session, Failure> {
        Box::pin(self.server.connect(VARIABLES)).await
    }

    pub(super) fn captures(&self, name: &TableName) -> bool {
        !SYSTEM_DATABASES.contains(&name.database.as_str())
            && self.patterns.matches(&name.database, &name.table)
    }

    /// The patterns of a selection that was stored in a position.
    pub(super) fn patterns_of(&self, selection: &Selection) -> Result<TablePatterns, Failure> {
        let config = serde_json::json!({"tables": selection.tables, "exclude": selection.exclude});
        let database = Some(self.server.address.path.as_str()).filter(|it| !it.is_empty());
        let patterns =
            Settings::of(PARAMETERS, config).and_then(|it| TablePatterns::new(&it, database));
        patterns.map_err(|it| Failure::new(format!("{}; reset the flow", it.reason)))
    }

    /// The captured tables that the account can see, sorted, and the patterns that match no table.
    pub(super) async fn tables(
        &self,
        session: &mut Session,
    ) -> Result<(Vec<TableName>, Vec<String>), Failure> {
        let sql = "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES \
                   WHERE TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')";
        let rows = session.select::<2>(sql, &[]).await?;
        let pairs: Vec<(&str, &str)> = rows.iter().map(|[a, b]| (a.as_str(), b.as_str())).collect();
        let unmatched = self.patterns.unmatched(&pairs);
        let names = rows.into_iter().map(|[database, table]| TableName { database, table });
        let mut tables: Vec<TableName> = names.filter(|name| self.captures(name)).collect();
        tables.sort();
        Ok((tables, unmatched))
    }
}
