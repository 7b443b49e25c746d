//! Applies changes one statement at a time, so that foreign keys and stale rows of a copy do not refuse them.
//!
//! The role `replica` turns off foreign keys, but also their cascades, which a MySQL source does not log, and the user's
//! triggers. It is therefore set only for a statement that cannot run otherwise.

use bytes::BytesMut;
use cdc::{Action, Origin, Statement, TargetOptions};
use connector::{Place, SinkError};
use postgres_protocol::message::frontend;

use super::errors::{FOREIGN_KEY_VIOLATION, UNIQUE_VIOLATION, classify};
use super::table::Table;
use super::{positions, statements};
use crate::client::{Client, Record, Result};

/// The number of rows that one transaction of a truncation deletes.
const DELETED_ROWS: usize = 10_000;

/// A transaction that writes to one table.
pub(super) struct Copying<'a> {
    pub(super) client: &'a mut Client,
    pub(super) table: &'a Table,
    pub(super) options: &'a TargetOptions,
}

/// The server's answer. After an error, the transaction is as it was before the statement.
type Outcome = Result<Vec<Record>>;

impl Copying<'_> {
    pub(super) async fn apply(&mut self, statement: &Statement<'_>) -> Result<(), SinkError> {
        let Err(error) = self.attempt(&self.encode(statement)?).await? else { return Ok(()) };
        let is_unlinked = error.code == FOREIGN_KEY_VIOLATION;
        let is_replacing = self.options.replaces && statement.action == Action::Upsert;
        let mut outcome = Err(error);
        // The other rows of the statement must still start their cascades.
        if statement.rows.len() > 1
            && (is_unlinked && self.table.destination.has_cascades
                || is_replacing && has_collided(&outcome))
        {
            for row in statement.split() {
                Box::pin(self.apply(&row)).await?;
            }
            return Ok(());
        }
        if is_unlinked {
            outcome = self.as_replica(&self.encode(statement)?).await?;
        }
        if is_replacing && has_collided(&outcome) {
            for row in statement.split() {
                for eviction in row.evictions() {
                    self.remove(&self.encode(&eviction)?).await?;
                }
                self.despite_foreign_keys(&self.encode(&row)?).await?;
            }
            return Ok(());
        }
        outcome.map(drop).map_err(|error| self.explain(error))
    }

    /// Deletes some rows, and returns whether the table is empty. Each call is a transaction, so that the work of an
    /// attempt that exceeds its time limit is kept.
    pub(super) async fn truncate(
        &mut self,
        data: &[u8],
        place: Option<Place<'_>>,
    ) -> Result<bool, SinkError> {
        let name = &self.table.destination.name;
        if let Some((origin, place)) = Origin::of_truncation(name, data).zip(place)
            && !positions::claim(self.client, name, origin, place).await?
        {
            return Err(Origin::refusal(name));
        }
        if !self.table.is_stored {
            return self.remove(&encoded(&format!("DELETE FROM {name}"))?).await.map(|_| true);
        }
        let delete = format!(
            "WITH deleted AS (DELETE FROM {name} WHERE ctid = ANY (ARRAY(SELECT ctid FROM {name} LIMIT {DELETED_ROWS}))
             RETURNING 1) SELECT count(*) >= {DELETED_ROWS} FROM deleted"
        );
        if !self.remove(&encoded(&delete)?).await?.first().is_some_and(|it| it.flag(0)) {
            return Ok(true);
        }
        if !self.table.allows_truncate {
            return Ok(false);
        }
        // While `TRUNCATE` waits for a reader, it blocks all later readers.
        let mut truncate = encoded("SET LOCAL lock_timeout = 100")?;
        statements::execute(&format!("TRUNCATE {name}"), &mut truncate)?;
        Ok(self.attempt(&truncate).await?.is_ok())
    }

    /// Runs a delete that has not happened at the source, and must therefore start no cascade.
    async fn remove(&mut self, messages: &[u8]) -> Result<Vec<Record>, SinkError> {
        if self.table.destination.has_cascades {
            return self.as_replica(messages).await?.map_err(|error| self.explain(error));
        }
        self.despite_foreign_keys(messages).await
    }

    async fn despite_foreign_keys(&mut self, messages: &[u8]) -> Result<Vec<Record>, SinkError> {
        let outcome = match self.attempt(messages).await? {
            Err(error) if error.code == FOREIGN_KEY_VIOLATION => self.as_replica(messages).await?,
            outcome => outcome,
        };
        outcome.map_err(|error| self.explain(error))
    }

    async fn as_replica(&mut self, messages: &[u8]) -> Result<Outcome, SinkError> {
        let Table { destination, user, .. } = self.table;
        self.client.query("SET LOCAL session_replication_role = replica").await.map_err(|error| {
            let action = format!("turn off the foreign keys of {} for a change that they would refuse or pass on", destination.name);
            SinkError::retryable(format!("{}; run: {}", error.during(&action).message, grant(user)))
        })?;
        let outcome = self.attempt(messages).await?;
        self.client.query("SET LOCAL session_replication_role TO DEFAULT").await?;
        Ok(outcome)
    }

    async fn attempt(&mut self, messages: &[u8]) -> Result<Outcome, SinkError> {
        let out = &mut self.client.output;
        statements::execute("SAVEPOINT attempt", out)?;
        out.extend_from_slice(messages);
        statements::execute("RELEASE attempt", out)?;
        frontend::sync(out);
        let outcome = self.client.finish().await;
        if let Err(error) = &outcome
            && self.client.query("ROLLBACK TO attempt; RELEASE attempt").await.is_err()
        {
            return Err(error.clone().into());
        }
        Ok(outcome)
    }

    fn encode(&self, statement: &Statement<'_>) -> Result<BytesMut, SinkError> {
        let mut out = BytesMut::new();
        statements::write(statement, self.table, self.options.unknown, &mut out).map(|()| out)
    }

    fn explain(&self, error: crate::client::Error) -> SinkError {
        match error.code.as_str() {
            UNIQUE_VIOLATION => cdc::Destination::collision(&error.message),
            statements::ALTERED_ROW => self.table.trigger_refusal(&self.table.destination.name),
            statements::MISSING_ROW => cdc::Destination::missing_row(&self.table.destination.name),
            _ => classify(error.during(&format!("write to {}", self.table.destination.name))),
        }
    }
}

/// The statement that allows a user to set the role `replica`.
pub(super) fn grant(user: &str) -> String {
    format!(
        "GRANT SET ON PARAMETER session_replication_role TO {user}; \
         -- before PostgreSQL 15: ALTER ROLE {user} SET session_replication_role = replica;"
    )
}

fn has_collided(outcome: &Outcome) -> bool {
    outcome.as_ref().is_err_and(|error| error.code == UNIQUE_VIOLATION)
}

fn encoded(sql: &str) -> Result<BytesMut, SinkError> {
    let mut out = BytesMut::new();
    statements::execute(sql, &mut out).map(|()| out)
}
