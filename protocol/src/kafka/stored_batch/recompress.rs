//! Gives a stored batch another codec.

use bytes::Bytes;

use super::head::{self, Head, at};
use super::prepare::PLAIN_BYTES_MAX;
use crate::kafka::batch::{CODEC_BITS, Error, Result};
use crate::kafka::codec::Codec;

/// Returns the body of a batch with the same header and records, and its head.
pub fn recompress(body: &[u8], codec: Codec) -> Result<(Bytes, Head)> {
    let old = Head::of(body).ok_or(Error::Malformed)?;
    let plain =
        old.codec.with_plain(old.records(body), PLAIN_BYTES_MAX, |plain| Ok(plain.to_vec()))?;
    let records = codec
        .compress(plain)
        .map_err(|error| Error::new(format!("cannot compress records: {error}")))?;

    let mut changed = [&body[..at::RECORDS], &records[..]].concat();
    let new = Head { codec, length: changed.len(), ..old };
    let attributes = head::attributes(body) & !CODEC_BITS | codec as i16;
    head::put(&mut changed, 0, &(new.length as u32 - 4).to_be_bytes());
    head::put(&mut changed, at::ATTRIBUTES, &attributes.to_be_bytes());
    head::renew_checksum(&mut changed);
    changed.resize(new.padded_length(), 0);
    Ok((changed.into(), new))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::batch::{self, Batch, OFFSET_BYTES, Record};

    #[test]
    fn the_records_survive_each_change_of_the_codec() {
        let record = |offset| Record { offset, value: Some("value".into()), ..Record::default() };
        let records = Vec::from_iter((0..50).map(record));

        for (from, to) in Codec::ALL.into_iter().flat_map(|from| Codec::ALL.map(|to| (from, to))) {
            let whole = batch::encode(&records, from).unwrap();
            let (body, head) = recompress(&whole[OFFSET_BYTES..], to).unwrap();
            assert_eq!((Head::of(&body), head.codec), (Some(head), to));

            let mut whole = Bytes::from([&whole[..OFFSET_BYTES], &body[..head.length]].concat());
            let batch = Batch::split(&mut whole).unwrap().unwrap();
            let decoded: Result<Vec<_>> = batch.records().unwrap().collect();
            assert_eq!(decoded.as_ref(), Ok(&records), "{from:?} to {to:?}");
        }
    }
}
