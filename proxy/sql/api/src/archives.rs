//! The table `archive`: the rows of an archive's topic that belong to the archive.

use api::Caller;
use remoting::http::StatusCode;
use rules::{ArchiveContents, Bridge};
use sql::{Error, ErrorKind, Row, Rows, Scan};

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

pub(crate) struct ArchiveRows {
    pub(crate) rows: Box<dyn Rows>,
    pub(crate) contents: ArchiveContents,
}

impl Rows for ArchiveRows {
    fn next(&mut self) -> Result<Option<Row>, Error> {
        while let Some(row) = self.rows.next()? {
            if row.stored_ms >= self.contents.oldest_ms
                && self.contents.compiled.includes(|| row.event())
            {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }
}
