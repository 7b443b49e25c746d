//! Finds out which transactions a query sees, and which ones are writing to a table.

use std::time::Duration;

use super::config::Session;
use crate::client::{Error, Result};
use crate::sql::list;

const PAUSE: Duration = Duration::from_millis(5);

/// The transactions that a query sees. Like the stream, it has only the low halves of their ids.
#[derive(Debug)]
pub(super) struct Visibility {
    /// The first id that was not assigned or had not ended.
    end: u32,
    running: Vec<u32>,
}

impl Visibility {
    /// Reads the text of `txid_current_snapshot()`.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let ids = text.split([':', ',']).skip(1).filter(|it| !it.is_empty());
        let ids: Option<Vec<u32>> = ids.map(|it| Some(it.parse::<u64>().ok()? as u32)).collect();
        let (end, running) =
            ids.as_deref().and_then(<[_]>::split_first).ok_or_else(Error::malformed)?;
        Ok(Self { end: *end, running: running.to_vec() })
    }

    pub(super) fn sees(&self, xid: u32) -> bool {
        (xid.wrapping_sub(self.end) as i32) < 0 && !self.running.contains(&xid)
    }
}

/// Removes the committed transactions that queries see from `xids`.
pub(super) async fn remove_visible(session: &mut Session, xids: &mut Vec<u32>) -> Result<()> {
    if !xids.is_empty() {
        let snapshot = session.client.query_one("SELECT txid_current_snapshot()").await?;
        let visibility = Visibility::parse(&snapshot.text(0))?;
        xids.retain(|xid| !visibility.sees(*xid));
    }
    Ok(())
}

/// Waits until queries see these committed transactions.
pub(super) async fn wait(session: &mut Session, xids: &mut Vec<u32>, attempts: u32) -> Result<()> {
    for _ in 0..attempts {
        remove_visible(session, xids).await?;
        if xids.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(Error::passing(
        "a committed transaction is not visible yet; it probably waits for a synchronous standby",
    ))
}

/// Fails while a transaction that was writing to one of these tables at the first call has not ended. `known` has those
/// transactions between the calls.
pub(super) async fn check_writers(
    session: &mut Session,
    oids: impl Iterator<Item = u32>,
    known: &mut Option<Vec<String>>,
) -> Result<()> {
    if known.as_ref().is_some_and(Vec::is_empty) {
        return Ok(());
    }
    let query = format!(
        "SELECT virtualtransaction, 'the transaction of process ' || pid FROM pg_locks
         WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database())
           AND relation = ANY ('{{{}}}') AND mode = 'RowExclusiveLock' AND granted",
        list(oids.map(|it| it.to_string()))
    );
    let mut writers = session.client.query(&query).await?;
    // A transaction that is prepared loses its process, and can get another virtual id.
    writers.retain(|it| {
        it.text(1).is_empty() || known.as_ref().is_none_or(|known| known.contains(&it.text(0)))
    });
    *known = Some(writers.iter().map(|it| it.text(0)).collect());
    let Some(writer) = writers.first().map(|it| it.text(1)) else { return Ok(()) };
    let writer = if writer.is_empty() { "a prepared transaction" } else { &writer };
    Err(Error::passing(format!("{writer} has written to the table and is still open")))
}

#[test]
fn a_query_sees_the_transactions_that_had_ended_also_when_ids_wrap_around() {
    let visibility = Visibility::parse("4294967290:4294967300:4294967290,4294967299").unwrap();
    let seen = [4_294_967_289, 4_294_967_290, 4_294_967_295, 3, 4, 5].map(|it| visibility.sees(it));
    assert_eq!(seen, [true, false, true, false, false, false]);
    assert!(Visibility::parse("7:7:").unwrap().sees(6));
}
