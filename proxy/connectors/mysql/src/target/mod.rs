//! The target: writes batches of events in transactions.

mod check;
mod evolve;
mod positions;
mod sink;
mod sql;
mod table;
pub(crate) mod value;
mod write;

use cdc::{
    EVOLVE_SCHEMA, FOLLOW_COLUMNS, KEY, MODE, TargetOptions, UNIQUE_CONFLICTS, UNKNOWN_FIELDS,
};
use connector::{Connector, Guarantee, Parameter, ValueKind};
use events::rule::Batch;

use crate::session::{CREDENTIALS, TLS, parse_url};

pub const TARGET: Connector = Connector {
    name: "mysql",
    title: "MySQL",
    help: "Inserts or updates rows in MySQL or MariaDB, or applies change events.",
    page: "connectors/mysql.md",
    guarantee: Guarantee::Positions,
    batch: Some(Batch { count: 2000, bytes: 1 << 20, window_ms: 20 }),
    timeout_ms: Some(60_000),
    parameters: &[
        Parameter::setting(
            "url",
            ValueKind::Text,
            "The database, as `mysql://HOST:PORT/DATABASE`.",
        )
        .required()
        .with_example("mysql://db.example.com/shop")
        .checked(check_url),
        TLS,
        Parameter::new("table", "The name of a table in the database of the URL.")
            .required()
            .with_example("orders")
            .checked(table::check_name),
        MODE,
        KEY,
        UNKNOWN_FIELDS,
        EVOLVE_SCHEMA,
        FOLLOW_COLUMNS,
        UNIQUE_CONFLICTS,
        Parameter::new("body", "The row or the change as JSON, instead of the event's data.")
            .of_kind(ValueKind::LongText),
    ],
    credentials: CREDENTIALS,
    check: TargetOptions::check,
    open: |target, context| Ok(Box::new(sink::Database::new(target, context)?)),
    ..Connector::DEFAULT
};

fn check_url(url: &str) -> Result<(), String> {
    if parse_url(url)?.path.is_empty() {
        return Err("the URL must name a database, as in mysql://db.example.com/shop".to_owned());
    }
    Ok(())
}
