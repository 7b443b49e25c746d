//! Collects the rows of a query into lines, on the query's thread.

use std::time::{Duration, Instant};

use remoting::clock;
use serde_json::value::RawValue;
use sql::{Error, ErrorKind, Output, ResultColumn};
use tokio::sync::mpsc::Sender;

use crate::types::{SqlLine, SqlResultColumn, SqlType};

/// A line is sent when it has this size, or when a row arrives this long after the previous line.
const LINE_BYTES: usize = 64 << 10;
const LINE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct LineOutput {
    lines: Sender<Result<SqlLine, Error>>,
    limit: u64,
    pub(crate) rows: u64,
    pub(crate) is_truncated: bool,
    /// The rows that have not been sent, as a JSON array without its end.
    buffer: String,
    sent: Option<Instant>,
}

impl LineOutput {
    pub(crate) fn new(lines: Sender<Result<SqlLine, Error>>, limit: u64) -> Self {
        Self { lines, limit, rows: 0, is_truncated: false, buffer: String::new(), sent: None }
    }

    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let rows = RawValue::from_string(std::mem::take(&mut self.buffer) + "]");
        let rows =
            rows.map_err(|it| Error::new(ErrorKind::Failed, format!("cannot write a row: {it}")))?;
        self.sent = Some(clock::instant());
        self.send(Ok(SqlLine { rows: Some(rows), ..SqlLine::default() }))
    }

    /// Blocks while the client is behind. Fails when the query's supervisor has ended.
    pub(crate) fn send(&self, line: Result<SqlLine, Error>) -> Result<(), Error> {
        self.lines.blocking_send(line).map_err(|_| Error::cancelled())
    }
}

impl Output for LineOutput {
    fn columns(&mut self, columns: Vec<ResultColumn>) -> Result<(), Error> {
        let column = |ResultColumn { name, kind }| SqlResultColumn {
            name,
            kind: kind.map_or(SqlType::Any, SqlType::from),
        };
        let columns = Some(columns.into_iter().map(column).collect());
        self.send(Ok(SqlLine { columns, ..SqlLine::default() }))
    }

    fn row(&mut self, json: &str) -> Result<bool, Error> {
        if self.rows == self.limit {
            self.is_truncated = true;
            return Ok(false);
        }
        self.rows += 1;
        self.buffer.push(if self.buffer.is_empty() { '[' } else { ',' });
        self.buffer.push_str(json);
        if self.buffer.len() >= LINE_BYTES
            || self.sent.is_none_or(|it| it.elapsed() >= LINE_INTERVAL)
        {
            self.flush()?;
        }
        Ok(true)
    }
}
