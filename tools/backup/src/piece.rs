//! Cuts the bytes of a log file at record boundaries. Damaged bytes are kept as they are.

use protocol::record::{self, BLANK_BYTES, FIXED_HEAD, Record, RecordError, at};

/// Bytes that were read from a log file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Chunk<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) position: u64,
    /// The end of the log file.
    pub(crate) file_end: u64,
    /// The end of the bytes that could be read from the file.
    pub(crate) readable_end: u64,
}

/// The leading bytes of a chunk that form a piece.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) bytes: usize,
    pub(crate) oldest_ms: Option<i64>,
    pub(crate) closes: bool,
    pub(crate) damaged: bool,
}

/// The first record is incomplete, and needs a chunk of this size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Need(pub(crate) usize);

impl<'a> Chunk<'a> {
    /// Finds the end of the last whole record. `see` gets each record with its end position.
    pub(crate) fn cut(&self, mut see: impl FnMut(u64, Record<'a>)) -> Result<Cut, Need> {
        let mut cut = Cut::default();
        loop {
            machine::give_way();
            let rest = &self.bytes[cut.bytes..];
            let position = self.position + cut.bytes as u64;
            cut.closes = self.file_end.saturating_sub(position) < BLANK_BYTES as u64;
            if cut.closes || rest.is_empty() {
                return Ok(cut);
            }
            match Record::decode(rest) {
                Ok((record, size)) if record.physical_offset.cast_unsigned() == position => {
                    let time_ms = record.store_timestamp;
                    cut.oldest_ms = Some(cut.oldest_ms.map_or(time_ms, |it| it.min(time_ms)));
                    cut.damaged |= record.check_body().is_err();
                    cut.bytes += size;
                    see(position + size as u64, record);
                }
                Err(RecordError::Blank { size }) if position + u64::from(size) == self.file_end => {
                    return Ok(Cut { bytes: cut.bytes + BLANK_BYTES, closes: true, ..cut });
                }
                Err(RecordError::Truncated { need, .. })
                    if need > rest.len()
                        && position + need as u64 <= self.readable_end
                        && (rest.len() < FIXED_HEAD || self.is_head(cut.bytes)) =>
                {
                    return if cut.bytes == 0 { Err(Need(need)) } else { Ok(cut) };
                }
                _ => {
                    cut.damaged = true;
                    let next = (cut.bytes + 1..self.bytes.len()).find(|at| self.is_head(*at));
                    cut.bytes = next.unwrap_or(self.bytes.len());
                }
            }
        }
    }

    /// Whether the header of a record with the right position, or the end-of-file marker, is at this index.
    fn is_head(&self, index: usize) -> bool {
        let rest = &self.bytes[index..];
        let position = self.position + index as u64;
        let left = u32::try_from(self.file_end.saturating_sub(position));
        let field = rest.get(at::PHYSICAL_OFFSET..).and_then(<[u8]>::first_chunk);
        field == Some(&position.to_be_bytes())
            || left.is_ok_and(|left| rest.starts_with(&record::blank(left)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1 << 20;
    const SIZE: usize = record::OVERHEAD + 101;

    /// A log file of 1,000 bytes with three records, which were stored at the times 10, 20 and 30.
    fn file() -> Vec<u8> {
        let mut bytes = Vec::new();
        let host = ([127, 0, 0, 1], 1).into();
        for store_timestamp in [10, 20, 30] {
            let record = Record {
                body_crc: record::body_crc(&[7; 100]),
                queue_id: 0,
                flag: 0,
                queue_offset: 0,
                physical_offset: (START + bytes.len() as u64).cast_signed(),
                sys_flag: 0,
                born_timestamp: 0,
                born_host: host,
                store_timestamp,
                store_host: host,
                reconsume_times: 0,
                prepared_transaction_offset: 0,
                body: &[7; 100],
                topic: "t",
                properties: b"",
            };
            record.encode_into(&mut bytes).unwrap();
        }
        bytes.extend(record::blank(1000 - 3 * SIZE as u32));
        bytes.resize(1000, 0);
        bytes
    }

    fn cut(bytes: &[u8], from: usize) -> (Result<Cut, Need>, Vec<i64>) {
        let position = START + from as u64;
        let file_end = START + 1000;
        let mut times = Vec::new();
        let chunk = Chunk { bytes: &bytes[from..], position, file_end, readable_end: file_end };
        (chunk.cut(|_, record| times.push(record.store_timestamp)), times)
    }

    #[test]
    fn a_piece_ends_with_a_whole_record_or_the_end_of_file_marker() {
        let file = file();
        let first = Cut { oldest_ms: Some(10), ..Cut::default() };
        let closed = Cut { bytes: 3 * SIZE + BLANK_BYTES, closes: true, ..first };
        assert_eq!(cut(&file, 0), (Ok(closed), vec![10, 20, 30]));
        for length in 2 * SIZE..3 * SIZE {
            assert_eq!(cut(&file[..length], 0).0, Ok(Cut { bytes: 2 * SIZE, ..first }), "{length}");
        }
        assert_eq!(cut(&file[..SIZE - 1], 0).0, Err(Need(SIZE)));
        let marker = Cut { bytes: BLANK_BYTES, closes: true, ..Cut::default() };
        assert_eq!(cut(&file, 3 * SIZE).0, Ok(marker));
    }

    #[test]
    fn damage_is_copied_and_does_not_hide_later_records() {
        for (field, index) in
            [("size", 1), ("size", 3), ("magic", 5), ("position", 33), ("body", 120)]
        {
            let mut file = file();
            file[SIZE + index] ^= 0x10;
            let (cut, times) = cut(&file, 0);
            let bytes = 3 * SIZE + BLANK_BYTES;
            assert_eq!(
                cut,
                Ok(Cut { bytes, oldest_ms: Some(10), closes: true, damaged: true }),
                "{field}"
            );
            assert_eq!(times.last(), Some(&30), "{field}");
        }
    }
}
