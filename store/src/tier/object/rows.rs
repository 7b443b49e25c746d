//! A compact list of the records of a log file, at about three bytes each, because a file may have millions.

use protocol::varint;

/// A record of a log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// The offset of the record in the log file.
    pub(super) at: u32,
    /// The size of the record, which is never 0.
    pub(super) size: u32,
    pub(super) run: u32,
}

/// The size and run (queue range) number of each record as variable-length integers. A gap before a record is encoded as
/// a zero followed by the record's offset.
#[derive(Debug)]
pub(super) struct Rows {
    bytes: Vec<u8>,
    len: usize,
    end: u32,
}

impl Rows {
    /// Reserves capacity for a whole log file, to avoid copying. Untouched capacity uses no physical memory.
    pub(super) fn new(file_bytes: usize) -> Rows {
        Rows { bytes: Vec::with_capacity(file_bytes / 16), len: 0, end: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn push(&mut self, Row { at, size, run }: Row) {
        if at != self.end {
            self.put(0);
            self.put(at);
        }
        self.put(size);
        self.put(run);
        self.len += 1;
        self.end = at + size;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Row> {
        let mut rest = &self.bytes[..];
        let mut end = 0;
        std::iter::from_fn(move || {
            let (at, size) = match take(&mut rest)? {
                0 => (take(&mut rest)?, take(&mut rest)?),
                size => (end, size),
            };
            end = at + size;
            Some(Row { at, size, run: take(&mut rest)? })
        })
    }

    fn put(&mut self, number: u32) {
        varint::put(&mut self.bytes, number.into());
    }
}

fn take(rest: &mut &[u8]) -> Option<u32> {
    varint::get(rest).map(|number| number as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_come_back_as_they_were_also_behind_a_gap() {
        let all = [(7, 127, 0), (134, 128, 128), (262, 1 << 21, u32::MAX), (u32::MAX - 91, 91, 1)];
        let all = all.map(|(at, size, run)| Row { at, size, run });
        let mut rows = Rows::new(0);
        all.into_iter().for_each(|row| rows.push(row));
        assert_eq!((rows.len(), Vec::from_iter(rows.iter())), (all.len(), all.to_vec()));
    }
}
