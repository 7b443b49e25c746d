//! Compiles a pattern to the instructions of the counting matcher.

use std::collections::HashMap;
use std::sync::Arc;

use fancy_regex::{Assertion, Expr, LookAround};
use regex_syntax::hir::{Class, HirKind};

/// Limit (JSON Schema): Instructions of a regular expression. A repetition with a count is written
/// out, so this also limits the counts.
const INSTRUCTIONS_MAX: usize = 16_384;
const UNSUPPORTED: &str = "is not a regular expression of ECMA-262";

/// Sorted ranges of characters.
type Ranges = Arc<[(char, char)]>;

#[derive(Debug, Default)]
pub(super) struct Program {
    pub(super) instructions: Vec<Instruction>,
    /// The number of saved positions: two for each group, and one for each repetition that can be empty.
    pub(super) slots: usize,
}

#[derive(Debug)]
pub(super) enum Instruction {
    Character(Ranges),
    Assert(Assertion),
    /// Continues at the first address, and after a failure at the second.
    Split(usize, usize),
    Jump(usize),
    Save(usize),
    Clear(usize),
    /// Fails if the position is the one in this slot.
    Advanced(usize),
    Backreference {
        slot: usize,
        ignores_case: bool,
    },
    /// Runs the following instructions up to their `Match`, and never returns into them. `None` is an atomic group.
    Inner {
        look: Option<LookAround>,
        next: usize,
    },
    Match,
}

#[derive(Clone, Copy)]
struct Place {
    /// The number of groups that begin before the expression.
    groups_before: usize,
    is_backward: bool,
}

#[derive(Default)]
struct Compiler {
    program: Program,
    groups: usize,
    classes: HashMap<(String, bool), Ranges>,
    visits: usize,
}

impl Program {
    /// The error continues a sentence about the pattern. The parser limits the depth of groups.
    pub(super) fn compile(pattern: &str) -> Result<Self, String> {
        let translated = jsonschema_regex::to_rust_regex(pattern).map_err(|()| UNSUPPORTED)?;
        let tree = Expr::parse_tree(&translated).map_err(|_| UNSUPPORTED)?;

        let mut compiler = Compiler { groups: count_groups(&tree.expr), ..Compiler::default() };
        compiler.program.slots = 2 * compiler.groups;
        compiler.expression(&tree.expr, Place { groups_before: 0, is_backward: false })?;
        compiler.add(Instruction::Match);
        Ok(compiler.program)
    }
}

impl Compiler {
    fn next(&self) -> usize {
        self.program.instructions.len()
    }

    /// Returns the address of the instruction.
    fn add(&mut self, instruction: Instruction) -> usize {
        self.program.instructions.push(instruction);
        self.next() - 1
    }

    /// Adds an instruction that is replaced when its target is known.
    fn reserve(&mut self) -> usize {
        self.add(Instruction::Match)
    }

    fn expression(&mut self, expression: &Expr, place: Place) -> Result<(), String> {
        self.visits += 1;
        if self.next().max(self.visits) > INSTRUCTIONS_MAX {
            return Err(format!(
                "needs more than {INSTRUCTIONS_MAX} instructions; use smaller counts, or `maxLength`"
            ));
        }

        match expression {
            Expr::Empty => {}
            Expr::Any { newline, .. } => {
                self.class(if *newline { "(?s:.)" } else { "." }, false)?
            }
            Expr::Delegate { inner, casei } => self.class(inner, *casei)?,
            Expr::Literal { val, casei } => {
                for character in in_order(val.chars().collect(), place) {
                    self.class(&format!("\\x{{{:x}}}", u32::from(character)), *casei)?;
                }
            }
            Expr::Assertion(assertion) => {
                super::matcher::holds(*assertion, "", 0).ok_or(UNSUPPORTED)?;
                self.add(Instruction::Assert(*assertion));
            }
            Expr::Concat(parts) => {
                for (part, place) in in_order(with_places(parts, place), place) {
                    self.expression(part, place)?;
                }
            }
            Expr::Alt(branches) => self.alternatives(branches, place)?,
            Expr::Group(inner) => {
                let slot = 2 * place.groups_before;
                self.add(Instruction::Save(slot + usize::from(place.is_backward)));
                self.expression(inner, Place { groups_before: place.groups_before + 1, ..place })?;
                self.add(Instruction::Save(slot + usize::from(!place.is_backward)));
            }
            Expr::LookAround(inner, look) => self.inner(inner, Some(*look), place)?,
            Expr::AtomicGroup(inner) => self.inner(inner, None, place)?,
            Expr::Repeat { child, lo, hi, greedy } => {
                self.repeat(child, (*lo, *hi), *greedy, place)?;
            }
            Expr::Backref { group, casei } if (1..=self.groups).contains(group) => {
                self.add(Instruction::Backreference {
                    slot: 2 * (group - 1),
                    ignores_case: *casei,
                });
            }
            // The translation guards each backreference, but here a group without a match is empty anyway.
            Expr::Conditional { true_branch, false_branch, .. }
                if matches!(**true_branch, Expr::Backref { .. }) =>
            {
                self.expression(true_branch, place)?;
                self.expression(false_branch, place)?;
            }
            _ => return Err(UNSUPPORTED.to_owned()),
        }
        Ok(())
    }

    fn class(&mut self, text: &str, ignores_case: bool) -> Result<(), String> {
        let key = (text.to_owned(), ignores_case);
        let known = self.classes.get(&key).cloned();
        let ranges = known.or_else(|| ranges(text, ignores_case)).ok_or(UNSUPPORTED)?;

        self.classes.insert(key, ranges.clone());
        self.add(Instruction::Character(ranges));
        Ok(())
    }

    fn alternatives(&mut self, branches: &[Expr], place: Place) -> Result<(), String> {
        let mut exits = Vec::new();
        for (index, (branch, place)) in with_places(branches, place).into_iter().enumerate() {
            let split = (index + 1 < branches.len()).then(|| self.reserve());
            self.expression(branch, place)?;
            if let Some(split) = split {
                exits.push(self.reserve());
                self.program.instructions[split] = Instruction::Split(split + 1, self.next());
            }
        }

        for exit in exits {
            self.program.instructions[exit] = Instruction::Jump(self.next());
        }
        Ok(())
    }

    fn inner(
        &mut self,
        inner: &Expr,
        look: Option<LookAround>,
        place: Place,
    ) -> Result<(), String> {
        let start = self.reserve();
        let is_backward = look.map_or(place.is_backward, looks_behind);
        self.expression(inner, Place { is_backward, ..place })?;

        self.add(Instruction::Match);
        self.program.instructions[start] = Instruction::Inner { look, next: self.next() };
        Ok(())
    }

    fn repeat(
        &mut self,
        child: &Expr,
        (least, most): (usize, usize),
        is_greedy: bool,
        place: Place,
    ) -> Result<(), String> {
        for _ in 0..least {
            self.iteration(child, place)?;
        }

        // An optional iteration must consume a character.
        let is_character = matches!(child, Expr::Delegate { .. } | Expr::Any { .. });
        let start_slot = (!is_character).then_some(self.program.slots);
        self.program.slots += usize::from(!is_character);

        let is_endless = most == usize::MAX;
        let optional = if is_endless { 1 } else { most.saturating_sub(least) };
        let mut splits = Vec::new();
        for _ in 0..optional {
            splits.push(self.reserve());
            self.program.instructions.extend(start_slot.map(Instruction::Save));
            self.iteration(child, place)?;
            self.program.instructions.extend(start_slot.map(Instruction::Advanced));
        }
        if is_endless {
            self.add(Instruction::Jump(splits[0]));
        }

        let end = self.next();
        for split in splits {
            let (first, second) = if is_greedy { (split + 1, end) } else { (end, split + 1) };
            self.program.instructions[split] = Instruction::Split(first, second);
        }
        Ok(())
    }

    /// Each iteration forgets the groups of the previous one.
    fn iteration(&mut self, child: &Expr, place: Place) -> Result<(), String> {
        let groups = place.groups_before..place.groups_before + count_groups(child);
        self.program
            .instructions
            .extend((2 * groups.start..2 * groups.end).map(Instruction::Clear));
        self.expression(child, place)
    }
}

pub(super) fn looks_behind(look: LookAround) -> bool {
    matches!(look, LookAround::LookBehind | LookAround::LookBehindNeg)
}

fn in_order<T>(mut parts: Vec<T>, place: Place) -> Vec<T> {
    if place.is_backward {
        parts.reverse();
    }
    parts
}

fn with_places(parts: &[Expr], mut place: Place) -> Vec<(&Expr, Place)> {
    let mut placed = Vec::new();
    for part in parts {
        placed.push((part, place));
        place.groups_before += count_groups(part);
    }
    placed
}

fn count_groups(expression: &Expr) -> usize {
    match expression {
        Expr::Concat(parts) | Expr::Alt(parts) => parts.iter().map(count_groups).sum(),
        Expr::Group(inner) => 1 + count_groups(inner),
        Expr::LookAround(child, _) | Expr::AtomicGroup(child) | Expr::Repeat { child, .. } => {
            count_groups(child)
        }
        Expr::Conditional { false_branch, .. } => count_groups(false_branch),
        _ => 0,
    }
}

/// The characters of a pattern that matches exactly one.
fn ranges(text: &str, ignores_case: bool) -> Option<Ranges> {
    let mut parser = regex_syntax::ParserBuilder::new().case_insensitive(ignores_case).build();
    match parser.parse(text).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(class)) => {
            Some(class.iter().map(|range| (range.start(), range.end())).collect())
        }
        HirKind::Class(class) if class.is_empty() => Some(Ranges::default()),
        HirKind::Literal(literal) => {
            let character: char = std::str::from_utf8(&literal.0).ok()?.parse().ok()?;
            Some([(character, character)].into())
        }
        _ => None,
    }
}
