//! Runs a compiled pattern by backtracking, and counts every step.

use fancy_regex::{Assertion, LookAround};

use super::program::{Instruction, Program, looks_behind};

/// This bounds the memory of a match.
const FRAMES_MAX: usize = 1 << 20;

enum Frame {
    Retry { address: usize, at: usize },
    Restore { slot: usize, before: Option<usize> },
}

struct Matcher<'a> {
    program: &'a Program,
    text: &'a str,
    steps_left: &'a mut usize,
    slots: Vec<Option<usize>>,
    frames: Vec<Frame>,
}

/// A limit was reached.
struct Stopped;

/// Whether the pattern matches a part of the text. Returns `None` at a limit.
pub(super) fn is_match(program: &Program, text: &str, steps_left: &mut usize) -> Option<bool> {
    let slots = vec![None; program.slots];
    let mut matcher = Matcher { program, text, steps_left, slots, frames: Vec::new() };
    matcher.spend(program.slots).ok()?;

    for start in text.char_indices().map(|(start, _)| start).chain([text.len()]) {
        if matcher.run(0, start, false).ok()?.is_some() {
            return Some(true);
        }
    }
    Some(false)
}

impl Matcher<'_> {
    fn spend(&mut self, steps: usize) -> Result<(), Stopped> {
        *self.steps_left = self.steps_left.checked_sub(steps).ok_or(Stopped)?;
        if self.frames.len() > FRAMES_MAX { Err(Stopped) } else { Ok(()) }
    }

    /// Returns the position at the next `Match`. After a failure, the slots have their earlier values.
    fn run(
        &mut self,
        mut address: usize,
        mut at: usize,
        is_backward: bool,
    ) -> Result<Option<usize>, Stopped> {
        let program = self.program;
        let base = self.frames.len();

        loop {
            self.spend(1)?;
            let instruction = &program.instructions[address];
            address += 1;

            let reached = match *instruction {
                Instruction::Character(ref ranges) => self.character(ranges, at, is_backward),
                Instruction::Assert(assertion) => {
                    (holds(assertion, self.text, at) == Some(true)).then_some(at)
                }
                Instruction::Split(first, second) => {
                    self.frames.push(Frame::Retry { address: second, at });
                    address = first;
                    continue;
                }
                Instruction::Jump(target) => {
                    address = target;
                    continue;
                }
                Instruction::Save(slot) | Instruction::Clear(slot) => {
                    self.frames.push(Frame::Restore { slot, before: self.slots[slot] });
                    self.slots[slot] = matches!(instruction, Instruction::Save(_)).then_some(at);
                    continue;
                }
                Instruction::Advanced(slot) => (self.slots[slot] != Some(at)).then_some(at),
                Instruction::Backreference { slot, ignores_case } => {
                    self.backreference(slot, ignores_case, at, is_backward)?
                }
                Instruction::Inner { look, next } => {
                    let start = std::mem::replace(&mut address, next);
                    let end = self.run(start, at, look.map_or(is_backward, looks_behind))?;
                    match look {
                        None => end,
                        Some(LookAround::LookAhead | LookAround::LookBehind) => end.map(|_| at),
                        Some(_) => end.is_none().then_some(at),
                    }
                }
                Instruction::Match => {
                    let own = self.frames.split_off(base).into_iter();
                    self.frames.extend(own.filter(|frame| matches!(frame, Frame::Restore { .. })));
                    return Ok(Some(at));
                }
            };

            let Some(next) = reached.map(|at| (address, at)).or_else(|| self.backtrack(base))
            else {
                return Ok(None);
            };
            (address, at) = next;
        }
    }

    /// Returns the address and the position of the newest alternative above `base`.
    fn backtrack(&mut self, base: usize) -> Option<(usize, usize)> {
        while self.frames.len() > base {
            match self.frames.pop()? {
                Frame::Retry { address, at } => return Some((address, at)),
                Frame::Restore { slot, before } => self.slots[slot] = before,
            }
        }
        None
    }

    /// The next character in a direction, and the position beyond it.
    fn read(&self, at: usize, is_backward: bool) -> Option<(char, usize)> {
        if is_backward {
            self.text[..at].chars().next_back().map(|found| (found, at - found.len_utf8()))
        } else {
            self.text[at..].chars().next().map(|found| (found, at + found.len_utf8()))
        }
    }

    fn character(&self, ranges: &[(char, char)], at: usize, is_backward: bool) -> Option<usize> {
        let (found, next) = self.read(at, is_backward)?;
        let (first, _) = ranges.get(ranges.partition_point(|(_, last)| *last < found))?;
        (*first <= found).then_some(next)
    }

    fn backreference(
        &mut self,
        slot: usize,
        ignores_case: bool,
        mut at: usize,
        is_backward: bool,
    ) -> Result<Option<usize>, Stopped> {
        let text = self.text;
        let bounds = self.slots[slot].zip(self.slots[slot + 1]);
        let mut group = bounds.and_then(|(start, end)| text.get(start..end)).unwrap_or("").chars();

        while let Some(wanted) = if is_backward { group.next_back() } else { group.next() } {
            self.spend(1)?;
            let is_same = |found: char| {
                found == wanted || ignores_case && found.to_lowercase().eq(wanted.to_lowercase())
            };
            match self.read(at, is_backward) {
                Some((found, next)) if is_same(found) => at = next,
                _ => return Ok(None),
            }
        }
        Ok(Some(at))
    }
}

/// Whether an assertion holds at a position. Returns `None` for one that ECMA-262 lacks.
pub(super) fn holds(assertion: Assertion, text: &str, at: usize) -> Option<bool> {
    let before = text[..at].chars().next_back();
    let after = text[at..].chars().next();
    let is_word =
        |side: Option<char>| side.is_some_and(|it| it.is_ascii_alphanumeric() || it == '_');
    let ends_line =
        |side: Option<char>| matches!(side, None | Some('\n' | '\r' | '\u{2028}' | '\u{2029}'));

    Some(match assertion {
        Assertion::StartText => before.is_none(),
        Assertion::EndText => after.is_none(),
        Assertion::StartLine { .. } => ends_line(before),
        Assertion::EndLine { .. } => ends_line(after),
        Assertion::WordBoundary => is_word(before) != is_word(after),
        Assertion::NotWordBoundary => is_word(before) == is_word(after),
        _ => return None,
    })
}
