//! The short stored form of a producer's state. It has only the usual states; all others are JSON.
//! `docs/internals/storage-format.md` describes the bytes.

use super::{FirstPiece, Staged, Staging, State, after};
use crate::append::take;
use crate::varint;

/// The first byte. JSON never begins with it.
const MARK: u8 = 1;
/// The first byte of a state with a [`FirstPiece`].
const MARK_WITH_PIECE: u8 = 2;

// The phases of the last transaction.
const OPEN: u8 = 0;
const COMMITTED: u8 = 1;
const ABORTED: u8 = 2;

/// Returns `None` if the form cannot express the state. `group` is the broker group that stores it.
pub(super) fn pack(state: &State, group: &str) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(64);
    out.push(MARK);
    out.extend_from_slice(&state.topic.to_be_bytes());
    varint::put_signed(&mut out, state.epoch.into());
    varint::put(&mut out, state.serial);

    varint::put(&mut out, state.batches.len() as u64);
    varint::put(&mut out, state.batches.first()?.0 as u64);
    let mut end = 0;
    for &(_, count, offset) in &state.batches {
        varint::put(&mut out, count as u64);
        varint::put_signed(&mut out, offset.wrapping_sub(end));
        end = offset.wrapping_add(count.into());
    }

    if let Some(staging) = &state.transaction {
        out.push(staging.commits.map_or(OPEN, |commits| if commits { COMMITTED } else { ABORTED }));
        varint::put(&mut out, staging.number);
        varint::put(&mut out, staging.count.into());
    }

    (unpack(&out, group).as_ref() == Some(state)).then_some(out)
}

/// Returns `None` for JSON, and for damaged bytes.
pub(super) fn unpack(bytes: &[u8], group: &str) -> Option<State> {
    let mut rest = bytes.strip_prefix(&[MARK])?;
    let mut state = State {
        topic: u64::from_be_bytes(take(&mut rest)?),
        epoch: varint::get_signed(&mut rest)?.try_into().ok()?,
        serial: varint::get(&mut rest)?,
        ..State::default()
    };

    let batches = varint::get(&mut rest)?;
    let mut first = i32::try_from(varint::get(&mut rest)?).ok()?;
    let mut end = 0;
    for _ in 0..batches {
        let count = i32::try_from(varint::get(&mut rest)?).ok()?;
        let offset = varint::get_signed(&mut rest)?.wrapping_add(end);
        state.batches.push((first, count, offset));
        first = after(first, count);
        end = offset.wrapping_add(count.into());
    }

    let Some(&phase) = rest.split_off_first() else { return Some(state) };
    let commits = match phase {
        OPEN => None,
        COMMITTED | ABORTED => Some(phase == COMMITTED),
        _ => return None,
    };
    let is_closed = commits.is_some();
    let number = varint::get(&mut rest)?;
    let count = u32::try_from(varint::get(&mut rest)?).ok()?;

    state.staged = (!is_closed).then_some(Staged { number, end: count, ..Staged::default() });
    state.transaction = Some(Staging {
        number,
        sources: vec![(group.to_owned(), 0)],
        count,
        copied: if is_closed { count } else { 0 },
        is_prepared: true,
        next_offset: end,
        is_closed,
        commits,
        ..Staging::default()
    });
    rest.is_empty().then_some(state)
}

pub(super) fn join(state: &[u8], piece: FirstPiece<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(state.len() + piece.body.len() + 8);
    out.push(MARK_WITH_PIECE);
    varint::put(&mut out, piece.flag as u64);
    varint::put(&mut out, state.len() as u64);
    out.extend_from_slice(state);
    out.extend_from_slice(piece.body);
    out
}

/// The reverse of [`join`]. Returns `None` for any other value.
#[inline]
pub(super) fn split(value: &[u8]) -> Option<(&[u8], FirstPiece<'_>)> {
    let mut rest = value.strip_prefix(&[MARK_WITH_PIECE])?;
    let flag = i32::try_from(varint::get(&mut rest)?).ok()?;
    let length = usize::try_from(varint::get(&mut rest)?).ok()?;
    let (state, body) = rest.split_at_checked(length)?;
    Some((state, FirstPiece { flag, body }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::producer_state::Sequence;
    use crate::level::Level;

    /// Two batches of an open transaction on the group `a`.
    fn open() -> State {
        let staging = Staging {
            number: 5,
            sources: vec![("a".to_owned(), 0)],
            is_prepared: true,
            next_offset: 70,
            ..Staging::default()
        };
        let mut state = State { transaction: Some(staging), ..State::default() };
        for (first, count) in [(i32::MAX, 2), (1, 3)] {
            state.stage(9, Sequence { producer: 0, epoch: 3, first, count }, 1);
        }
        State { staged: Some(Staged { number: 5, end: 2, ..Staged::default() }), ..state }
    }

    fn staging(state: &mut State) -> &mut Staging {
        state.transaction.as_mut().unwrap()
    }

    fn close(state: &mut State, commits: bool) {
        state.staged = None;
        let staging = staging(state);
        staging.copied = staging.count;
        staging.is_closed = true;
        staging.commits = Some(commits);
    }

    #[test]
    fn a_state_with_its_first_piece_has_its_documented_bytes() {
        let piece = FirstPiece { flag: 300, body: b"batch" };
        let alone = open().stored_value(Level::NEWEST, "a");
        let bytes = [b"\x02\xac\x02\x19", &alone[..], b"batch"].concat();

        assert_eq!(open().stored_with(piece, "a").unwrap(), bytes);
        assert_eq!((FirstPiece::of(&bytes), FirstPiece::of(&alone)), (Some(piece), None));
        let staged = open().staged.map(|staged| Staged { has_first: true, ..staged });
        assert_eq!(State::decode(&bytes, "a").unwrap(), State { staged, ..open() });
        assert!(State::decode(&bytes[..10], "a").is_err());
        assert_eq!(open().stored_with(piece, "b"), None);
    }

    #[test]
    fn an_open_transaction_has_its_documented_bytes() {
        let bytes =
            b"\x01\0\0\0\0\0\0\0\x09\x06\x02\x02\xff\xff\xff\xff\x07\x02\x8c\x01\x03\0\0\x05\x02";

        assert_eq!(open().stored_value(Level::NEWEST, "a"), bytes);
        assert_eq!(State::decode(bytes, "a").unwrap(), open());
        assert!(State::decode(&bytes[..bytes.len() - 1], "a").is_err());
        assert!(State::decode(&[&bytes[..], b"x"].concat(), "a").is_err());
    }

    #[test]
    fn usual_states_are_packed_at_level_2_and_every_state_is_read_as_it_was() {
        type Change = fn(&mut State);
        let cases: [(Change, bool); 12] = [
            (|_| {}, true),
            (|state| close(state, true), true),
            (|state| close(state, false), true),
            (|state| *state = State { batches: vec![(0, 1, -1)], ..State::default() }, true),
            (|state| *state = State::default(), false),
            (|state| state.batches[1].0 = 7, false),
            (|state| state.moved = Some("b".to_owned()), false),
            (|state| state.pieces = 1, false),
            (|state| staging(state).copied = 1, false),
            (|state| staging(state).is_lost = true, false),
            (|state| staging(state).is_closed = true, false),
            (|state| staging(state).sources[0].0 = "b".to_owned(), false),
        ];
        for (change, is_packed) in cases {
            let mut state = open();
            change(&mut state);

            let value = state.stored_value(Level::NEWEST, "a");
            assert_eq!(value[0] == MARK, is_packed, "{state:?}");
            assert_eq!(State::decode(&value, "a").unwrap(), state);
            assert_eq!(state.stored_value(Level::FIRST, "a"), state.encode());
        }
    }
}
