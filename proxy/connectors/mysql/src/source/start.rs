//! Finds the place at which a flow without a position begins.

use super::capture::{Capture, Start};
use super::facts::{FIRST_OFFSET, Facts};
use super::log::{Item, Log};
use super::position::{Boundary, FileOffset, Position};
use crate::binlog::gtid::GtidSet;
use crate::session::{Failure, Session};

pub(super) async fn position(
    capture: &Capture,
    facts: &Facts,
    session: &mut Session,
) -> Result<Position, Failure> {
    let at = match &capture.start {
        None | Some(Start::Latest) => facts.end(session).await?,
        Some(Start::Gtids(set)) if facts.has_gtids() => Boundary::Gtids(set.clone()),
        Some(Start::Domains(gtids)) if facts.dialect.is_mariadb => {
            Boundary::File(FileOffset { gtids: Some(gtids.clone()), ..FileOffset::default() })
        }
        Some(Start::Gtids(_) | Start::Domains(_)) => {
            return Err(Failure::new(
                "`start` has GTIDs of a kind that this server does not use; name a file and an offset, or a time",
            ));
        }
        Some(start) => Box::pin(search(capture, facts, session, start)).await?,
    };
    let mut position = Position::new(at);
    if matches!((&capture.start, &position.at), (None | Some(Start::Latest), Boundary::Gtids(_))) {
        position.file = Some(facts.written(session).await?);
    }
    position.has_all_shapes = true;
    position.copied = capture.start.as_ref().map(|_| capture.selection.clone());
    Ok(position)
}

/// The time at which a file of the binlog was created, in seconds.
pub(super) async fn created(capture: &Capture, facts: &Facts, name: &str) -> Result<i64, Failure> {
    let log = Log::open(capture, facts, &Boundary::File(facts.file(name, FIRST_OFFSET))).await?;
    Ok(log.file.created.into())
}

/// The place before the first transaction that ends behind an offset, or not before a time.
async fn search(
    capture: &Capture,
    facts: &Facts,
    session: &mut Session,
    start: &Start,
) -> Result<Boundary, Failure> {
    let files = facts.files(session).await?;
    let oldest = files.first().ok_or_else(Failure::malformed)?;
    let missing = |what: &str| {
        Failure::new(format!(
            "the binlog lacks the {what} in `start`; it begins with {}, so choose a later place or `earliest`, or remove `start` to take a snapshot",
            oldest.0
        ))
    };
    let (name, _) = match start {
        Start::File(name, offset) => files
            .iter()
            .find(|it| it.0 == *name && it.1 >= *offset)
            .ok_or_else(|| missing("position"))?,
        Start::Time(seconds) => {
            let mut low = 0;
            let mut high = files.len();
            while low < high {
                let middle = low.midpoint(high);
                let is_older = created(capture, facts, &files[middle].0).await? < *seconds;
                (low, high) = if is_older { (middle + 1, high) } else { (low, middle) };
            }
            if low == 0 && created(capture, facts, &oldest.0).await? > *seconds {
                return Err(missing("time"));
            }
            &files[low.saturating_sub(1)]
        }
        _ => oldest,
    };
    let mut at = beginning(facts, session, name).await?;
    let end = facts.mark(session, &at).await?;
    let mut log = Log::open(capture, facts, &at).await?;
    while !at.covers(&end) {
        let has_ended = match log.next().await? {
            Item::End(_) => true,
            Item::Advanced => false,
            _ => continue,
        };
        let is_behind = match start {
            Start::File(name, offset) => log.file.name != *name || log.file.offset > *offset,
            Start::Time(seconds) => log.last_ms >= seconds * 1000,
            _ => true,
        };
        if has_ended && is_behind {
            break;
        }
        at = log.boundary.clone();
    }
    Ok(at)
}

/// The start of a file, as GTIDs if the server has them, so that the flow can follow a failover.
async fn beginning(facts: &Facts, session: &mut Session, name: &str) -> Result<Boundary, Failure> {
    if !facts.has_gtids() {
        return Ok(Boundary::File(facts.file(name, FIRST_OFFSET)));
    }
    let sql =
        format!("SHOW BINLOG EVENTS IN {} LIMIT 2", mysql_async::Value::from(name).as_sql(false));
    let events = session.select::<6>(&sql, &[]).await?;
    let [.., previous] =
        events.iter().find(|it| it[2] == "Previous_gtids").ok_or_else(Failure::malformed)?;
    GtidSet::parse(previous).map(Boundary::Gtids).map_err(Failure::new)
}
