//! The stored value of a transactional id. The usual states have a short form, and all others are
//! JSON. `docs/internals/storage-format.md` describes the bytes.

use protocol::kafka::field::{put_field, take_field};
use protocol::kafka::stored_topic;
use protocol::level::{Feature, Level};
use protocol::varint;

use super::messages::{Offset, Partitions, State, Transaction};
use crate::messages::{Note, encode};

/// The first byte. JSON never begins with it.
const MARK: u8 = 1;
/// A state is stored as its index.
const STATES: [State; 6] = [
    State::Empty,
    State::Ongoing,
    State::PrepareCommit,
    State::PrepareAbort,
    State::CompleteCommit,
    State::CompleteAbort,
];

impl Transaction {
    /// The value that a broker with this level stores.
    pub fn stored_value(&self, level: Level) -> Vec<u8> {
        let packed = level.allows(Feature::PackedStates).then(|| pack(self));
        let is_exact = |packed: &Vec<u8>| unpack(&self.id, packed).as_ref() == Some(self);
        packed.filter(is_exact).unwrap_or_else(|| encode(self))
    }

    /// Reads the value of the key that names `id`. Returns `None` if it is deleted or damaged.
    pub fn decode(id: &str, value: &[u8]) -> Option<Self> {
        unpack(id, value).or_else(|| serde_json::from_slice(value).ok())
    }
}

/// Leaves out all fields that a usual transaction does not need.
fn pack(transaction: &Transaction) -> Vec<u8> {
    let Transaction { producer: (producer, epoch), number, started_ms, updated_ms, .. } =
        *transaction;
    let state = STATES.iter().position(|state| *state == transaction.state);

    let mut out = vec![MARK, state.unwrap_or_default() as u8];
    out.extend_from_slice(&producer.to_be_bytes());
    varint::put(&mut out, epoch as u64);
    varint::put(&mut out, transaction.timeout_ms as u64);
    varint::put(&mut out, started_ms as u64);
    varint::put(&mut out, number.wrapping_sub(first_number(started_ms)));
    varint::put_signed(&mut out, updated_ms.wrapping_sub(started_ms));
    varint::put(&mut out, transaction.offset_requests);
    put_field(&mut out, transaction.owner.as_deref().map(str::as_bytes));

    varint::put(&mut out, transaction.topics.len() as u64);
    for (name, added) in &transaction.topics {
        put_field(&mut out, Some(name.as_bytes()));
        pack_partitions(&mut out, added);
    }

    for (group, offsets) in &transaction.offsets {
        put_field(&mut out, Some(group.as_bytes()));
        varint::put(&mut out, offsets.len() as u64);
        for Offset { name, topic_id, note } in offsets.values() {
            put_field(&mut out, Some(name.as_bytes()));
            varint::put(&mut out, *topic_id);
            varint::put(&mut out, note.partition as u64);
            varint::put(&mut out, note.offset as u64);
            put_field(&mut out, Some(note.text.as_bytes()));
        }
    }
    out
}

fn pack_partitions(out: &mut Vec<u8>, added: &Partitions) {
    let written = added.partitions.values().flatten();
    let acknowledged = added.acknowledged.values().flat_map(|counts| counts.keys());
    let topic_id = written.chain(acknowledged).next().copied().unwrap_or(0);
    varint::put(out, topic_id);

    varint::put(out, added.partitions.len() as u64);
    for (partition, written) in &added.partitions {
        let pieces = added.acknowledged.get(partition).and_then(|counts| counts.get(&topic_id));
        varint::put(out, *partition as u64);
        varint::put(out, 2 * u64::from(*pieces.unwrap_or(&0)) + u64::from(written.is_some()));
    }
}

fn unpack(id: &str, bytes: &[u8]) -> Option<Transaction> {
    let (state, bytes) = bytes.strip_prefix(&[MARK])?.split_first()?;
    let (producer, mut bytes) = bytes.split_first_chunk::<8>()?;
    let rest = &mut bytes;

    let epoch = integer(rest)?;
    let timeout_ms = integer(rest)?;
    let started_ms = integer(rest)?;
    let mut transaction = Transaction {
        id: id.to_owned(),
        state: *STATES.get(usize::from(*state))?,
        producer: (i64::from_be_bytes(*producer), epoch),
        timeout_ms,
        started_ms,
        number: varint::get(rest)?.wrapping_add(first_number(started_ms)),
        updated_ms: varint::get_signed(rest)?.wrapping_add(started_ms),
        offset_requests: varint::get(rest)?,
        owner: take_field(rest)?.map(|name| String::from_utf8_lossy(name).into_owned()),
        ..Transaction::default()
    };

    for _ in 0..varint::get(rest)? {
        let name = text(rest)?;
        let added = unpack_partitions(rest, &name)?;
        transaction.topics.insert(name, added);
    }

    while !rest.is_empty() {
        let offsets = transaction.offsets.entry(text(rest)?).or_default();
        for _ in 0..varint::get(rest)? {
            let name = text(rest)?;
            let topic_id = varint::get(rest)?;
            let note = Note {
                topic: stored_topic(&name),
                partition: integer(rest)?,
                offset: integer(rest)?,
                text: text(rest)?,
            };
            let offset = Offset { name, topic_id, note };
            offsets.insert(offset.key(), offset);
        }
    }
    Some(transaction)
}

fn unpack_partitions(rest: &mut &[u8], name: &str) -> Option<Partitions> {
    let mut added = Partitions { stored: stored_topic(name), ..Partitions::default() };
    let topic_id = varint::get(rest)?;
    for _ in 0..varint::get(rest)? {
        let partition: i32 = integer(rest)?;
        let progress: u32 = integer(rest)?;
        added.partitions.insert(partition, (progress % 2 == 1).then_some(topic_id));
        if progress > 1 {
            added.acknowledged.insert(partition, [(topic_id, progress / 2)].into());
        }
    }
    Some(added)
}

/// The lowest number of a transaction that begins at this time.
fn first_number(started_ms: i64) -> u64 {
    started_ms.unsigned_abs().wrapping_mul(1000)
}

fn integer<T: TryFrom<u64>>(rest: &mut &[u8]) -> Option<T> {
    T::try_from(varint::get(rest)?).ok()
}

fn text(rest: &mut &[u8]) -> Option<String> {
    String::from_utf8(take_field(rest)??.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A decided transaction with three partitions and an offset.
    fn decided() -> Transaction {
        let added = Partitions {
            stored: "a%b".into(),
            partitions: [(0, Some(9)), (1, None), (4, Some(9))].into(),
            was_recreated: false,
            acknowledged: [(0, [(9, 3)].into())].into(),
        };
        let note = Note { topic: "t".into(), partition: 2, offset: 70, text: "x".into() };
        let offset = Offset { name: "t".into(), topic_id: 8, note };
        Transaction {
            id: "p".into(),
            owner: Some("u".into()),
            producer: (7, 2),
            timeout_ms: 100,
            state: State::PrepareCommit,
            number: 5001,
            started_ms: 5,
            updated_ms: 8,
            topics: [("a.b".into(), added)].into(),
            offsets: [("g".into(), [(offset.key(), offset)].into())].into(),
            offset_requests: 1,
            ..Transaction::default()
        }
    }

    fn added(transaction: &mut Transaction) -> &mut Partitions {
        transaction.topics.get_mut("a.b").unwrap()
    }

    #[test]
    fn a_transaction_has_its_documented_bytes() {
        let bytes = [
            &b"\x01\x02\0\0\0\0\0\0\0\x07\x02\x64\x05\x01\x06\x01\x02u"[..],
            b"\x01\x06a.b\x09\x03\0\x07\x01\0\x04\x01",
            b"\x02g\x01\x02t\x08\x02\x46\x02x",
        ]
        .concat();

        assert_eq!(decided().stored_value(Level::NEWEST), bytes);
        assert_eq!(Transaction::decode("p", &bytes), Some(decided()));
        assert_eq!(Transaction::decode("p", &bytes[..bytes.len() - 1]), None);
        assert_eq!(Transaction::decode("p", &[]), None);
    }

    #[test]
    fn usual_transactions_are_packed_at_level_2_and_each_one_is_read_as_it_was() {
        type Change = fn(&mut Transaction);
        let cases: [(Change, bool); 10] = [
            (|stored| stored.state = State::CompleteAbort, true),
            (|stored| stored.owner = None, true),
            (|stored| stored.updated_ms = 1, true),
            (|stored| stored.offsets.get_mut("g").unwrap().clear(), true),
            (|stored| added(stored).partitions.extend([(0, None), (4, None)]), true),
            (|stored| stored.previous = Some((7, 1)), false),
            (|stored| stored.problem = Some("late".into()), false),
            (|stored| added(stored).stored = "a|b".into(), false),
            (|stored| added(stored).was_recreated = true, false),
            (|stored| added(stored).partitions.extend([(1, Some(10))]), false),
        ];
        for (change, is_packed) in cases {
            let mut stored = decided();
            change(&mut stored);

            let value = stored.stored_value(Level::NEWEST);
            assert_eq!(value[0] == MARK, is_packed, "{stored:?}");
            assert_eq!(stored.stored_value(Level::FIRST), encode(&stored));
            assert_eq!(Transaction::decode("p", &value), Some(stored));
        }
    }
}
