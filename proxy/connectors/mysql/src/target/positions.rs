//! Stores how far each stream of deliveries is written, in the transaction that writes its rows.

use cdc::{Origin, StoredPosition};
use connector::Place;

use crate::column::TableName;
use crate::session::{Failure, Session};

pub(super) const TABLE: &str = "ferromq_positions";

#[derive(Debug)]
pub(super) struct Positions {
    pub name: TableName,
}

impl Positions {
    pub(super) fn new(database: &str) -> Self {
        Self { name: TableName { database: database.to_owned(), table: TABLE.to_owned() } }
    }

    pub(super) fn definition(&self) -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS {} (stream VARCHAR(190) CHARACTER SET ascii COLLATE ascii_bin PRIMARY KEY, \
             position BIGINT NOT NULL) ENGINE = InnoDB",
            self.name.quoted()
        )
    }

    /// Locks the row of a stream until the transaction ends, and returns the last written offset. It must be the first
    /// statement of the transaction, because creating the table would commit earlier ones.
    pub(super) async fn lock(&self, session: &mut Session, stream: &str) -> Result<i64, Failure> {
        let table = self.name.quoted();
        let insert = format!(
            "INSERT INTO {table} (stream, position) VALUES (?, -1) ON DUPLICATE KEY UPDATE stream = stream"
        );
        match session.execute(&insert, vec![stream.into()]).await {
            Err(failure) if failure.is_missing_table() => {
                session.run(&self.definition()).await?;
                session.run("START TRANSACTION").await?;
                session.execute(&insert, vec![stream.into()]).await?;
            }
            result => result?,
        }
        let select = format!("SELECT position FROM {table} WHERE stream = ? FOR UPDATE");
        let [position] = session.one(&select, &[stream]).await?;
        position.parse().map_err(|_| Failure::malformed())
    }

    /// The rows of the tables of a stream whose own row is locked.
    pub(super) async fn of_tables(
        &self,
        session: &mut Session,
        stream: &str,
    ) -> Result<Vec<StoredPosition>, Failure> {
        let sql =
            format!("SELECT stream, position FROM {} WHERE stream LIKE ?", self.name.quoted());
        let pattern = StoredPosition::table_prefix(stream) + "%";
        let rows = session.select::<2>(&sql, &[&pattern]).await?;

        let parse = |[name, position]: [String; 2]| {
            Ok(StoredPosition {
                name,
                position: position.parse().map_err(|_| Failure::malformed())?,
            })
        };
        rows.into_iter().map(parse).collect()
    }

    pub(super) async fn store(
        &self,
        session: &mut Session,
        rows: Vec<StoredPosition>,
    ) -> Result<(), Failure> {
        let sql = format!(
            "INSERT INTO {} (stream, position) VALUES (?, ?) ON DUPLICATE KEY UPDATE position = ?",
            self.name.quoted()
        );
        for StoredPosition { name, position } in rows {
            session.execute(&sql, vec![name.into(), position.into(), position.into()]).await?;
        }
        Ok(())
    }

    /// Records the origins of a batch.
    pub(super) async fn mark(
        &self,
        session: &mut Session,
        origins: &[Origin],
        place: Place<'_>,
    ) -> Result<(), Failure> {
        if origins.is_empty() {
            return Ok(());
        }
        let rows = vec!["(?, 0)"; origins.len()].join(",");
        let sql = format!(
            "INSERT INTO {} (stream, position) VALUES {rows} ON DUPLICATE KEY UPDATE stream = stream",
            self.name.quoted()
        );
        session.execute(&sql, origins.iter().map(|it| it.mark(place).into()).collect()).await
    }

    /// Whether all rows of a table come from this origin. If the table is empty, its other origins are forgotten.
    pub(super) async fn claim(
        &self,
        session: &mut Session,
        table: &TableName,
        origin: Origin,
        place: Place<'_>,
    ) -> Result<bool, Failure> {
        let positions = self.name.quoted();
        let others = format!("SELECT stream FROM {positions} WHERE stream LIKE ? AND stream <> ?");
        let others =
            session.select::<1>(&others, &[&origin.pattern(), &origin.mark(place)]).await?;
        let any_row = format!("SELECT 1 FROM {} LIMIT 1", table.quoted());
        if !others.is_empty() && !session.select::<1>(&any_row, &[]).await?.is_empty() {
            return Ok(false);
        }
        for [mark] in others {
            session
                .execute(&format!("DELETE FROM {positions} WHERE stream = ?"), vec![mark.into()])
                .await?;
        }
        Ok(true)
    }

    /// Whether a table has origins in other flows than those with the ids `own`.
    pub(super) async fn is_shared(
        &self,
        session: &mut Session,
        table: &TableName,
        own: &[&str],
    ) -> Result<bool, Failure> {
        let sql = format!("SELECT stream FROM {} WHERE stream LIKE ?", self.name.quoted());
        match session.select::<1>(&sql, &[&Origin::pattern_of(&table.to_string())]).await {
            Err(failure) if failure.is_missing_table() => Ok(false),
            marks => Ok(marks?.iter().any(|[mark]| !own.iter().any(|id| mark.starts_with(id)))),
        }
    }

    pub(super) async fn forget(&self, session: &mut Session, prefix: &str) -> Result<(), Failure> {
        let sql = format!("DELETE FROM {} WHERE stream LIKE ? ESCAPE '!'", self.name.quoted());
        let pattern = prefix.replace('!', "!!").replace('_', "!_").replace('%', "!%") + "%";
        match session.execute(&sql, vec![pattern.into()]).await {
            Err(failure) if failure.is_missing_table() => Ok(()),
            result => result,
        }
    }
}
