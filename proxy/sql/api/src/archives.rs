//! The table `archive`: the rows of an archive's topic that belong to the archive.

use std::collections::BTreeSet;
use std::sync::Arc;

use admin::scan::QueueRange;
use api::Caller;
use protocol::archives::Part;
use remoting::http::StatusCode;
use rules::{ArchiveContents, Bridge};
use sql::{Error, ErrorKind, Row, Rows, Scan};

use crate::requests::{Requests, unavailable};
use crate::snapshot::Snapshot;

pub(crate) fn open(
    bridge: Option<&Bridge>,
    caller: &Caller,
    name: &str,
) -> Result<ArchiveContents, Error> {
    let off = || Error::new(ErrorKind::NotFound, "the event bridge of this proxy is off");
    bridge.ok_or_else(off)?.open_archive(caller, name).map_err(|error| match error.status {
        StatusCode::NOT_FOUND => {
            Error::new(ErrorKind::NotFound, format!("the archive `{name:.300}` does not exist"))
        }
        _ => Error::new(ErrorKind::Forbidden, error.message),
    })
}

/// The scan without the times that the archive does not keep.
pub(crate) fn narrowed(scan: &Scan, contents: &ArchiveContents) -> Scan {
    let stored_ms = contents.oldest_ms.max(*scan.stored_ms.start())..=*scan.stored_ms.end();
    Scan { stored_ms, ..scan.clone() }
}

/// The queues and offsets that a scan selects in an archive's own topic, without the events that have moved.
pub(crate) fn select_unmoved(
    requests: &Requests,
    snapshot: &Snapshot,
    scan: &Scan,
    parts: &[Part],
) -> Result<Vec<QueueRange>, Error> {
    let broker = |label: &String| {
        let is_origin = |it: &&Part| Part::label_of_unmoved(parts, &it.origin) == *label;
        match parts.iter().find(is_origin) {
            Some(part) => Some(part.origin.clone()),
            None => Part::last(parts, label).is_none().then(|| label.clone()),
        }
    };
    let brokers = scan.brokers.as_ref().map(|labels| labels.iter().filter_map(broker).collect());
    let parts = Arc::<[Part]>::from(parts);
    let narrow = |queue: QueueRange| {
        let parts = parts.clone();
        let broker = queue.broker.clone();
        requests.start(move |cluster| async move {
            queue.without_moved(&cluster, &parts).await.map_err(|it| unavailable(&broker, it))
        })
    };
    requests.wait_all(snapshot.select(&Scan { brokers, ..scan.clone() })?.into_iter().map(narrow))
}

/// The queues and offsets that a scan selects in a moved part.
pub(crate) fn select_part(
    requests: &Requests,
    snapshot: &Snapshot,
    scan: &Scan,
    part: &Part,
) -> Result<Vec<QueueRange>, Error> {
    let brokers = Some(BTreeSet::from([part.holder.clone()]));
    let queues = snapshot.select(&Scan { brokers, offsets: 0..=i64::MAX, ..scan.clone() })?;
    if snapshot.queues.is_empty() {
        return Err(unavailable(&part.holder, format!("it lacks the topic `{}`", part.topic)));
    }
    let positions = *scan.offsets.start()..scan.offsets.end().saturating_add(1);
    let narrow = |queue: QueueRange| {
        let part = part.clone();
        let positions = positions.clone();
        requests.start(move |cluster| async move {
            let narrowed = queue.of_part(&cluster, &part, positions).await;
            narrowed.map_err(|error| unavailable(&part.holder, error))
        })
    };
    requests.wait_all(queues.into_iter().map(narrow))
}

pub(crate) struct ArchiveRows {
    pub(crate) rows: Box<dyn Rows>,
    pub(crate) contents: ArchiveContents,
}

impl Rows for ArchiveRows {
    fn next(&mut self) -> Result<Option<Row>, Error> {
        while let Some(row) = self.rows.next()? {
            if row.stored_ms >= self.contents.oldest_ms
                && self.contents.includes(|| row.event().map(std::borrow::Cow::Borrowed))
            {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }
}
