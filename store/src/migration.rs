//! Makes release 0.5.0 refuse a store whose level was raised, and recognizes the records of earlier releases.
//!
//! Release 0.5.0 does not read the file `level`. Before it recovers a store, it reads the request for a truncation, and
//! stops unless that file holds only a number. A store above the first level therefore has a sentence there.

use std::io;
use std::path::Path;

use machine::atomic_file::write_atomically;
use protocol::level::Level;

const FILE: &str = "ferromq/cut";
const BAR: &str = "The cluster level of this store was raised, so it needs FerroMQ 0.6.0 or later. Do not delete this file.\n";

/// The text that the truncation file has after its position, or alone.
pub(crate) fn bar(level: Level) -> &'static str {
    if level.is_first() { "" } else { BAR }
}

/// The position in the text of a truncation file, or nothing.
pub(crate) fn without_bar(text: &str) -> &str {
    text.strip_suffix(BAR).unwrap_or(text)
}

/// No truncation may be pending.
pub(crate) fn bar_first_level(root: &Path, level: Level) -> io::Result<()> {
    let path = root.join(FILE);
    if level.is_first() || path.exists() { Ok(()) } else { write_atomically(&path, BAR.as_bytes()) }
}

/// Whether a record of the preserved topic has a copy of a message of this log. Releases before 0.5.0 had no kept files,
/// and preserved the messages of topics with unlimited retention in this form.
pub(crate) fn is_preserved_message(flag: i32) -> bool {
    flag == 1
}
