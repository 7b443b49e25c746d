//! Divides a condition as a reader does: at parentheses, `AND` and `OR`, whatever the precedence of other operators.

use crate::sql::tokens::{Kind, Token};

const COMPARISONS: &str =
    "= == != <> < <= > >= is in like glob regexp between contains startswith endswith";
pub(super) const LOGIC: &str = "and or xor";

/// A token, or the whole of a parenthesis or a `CASE`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Item<'t> {
    pub(super) token: Token<'t>,
    /// The index of the level inside it.
    pub(super) inner: Option<usize>,
}

/// The items between two separators, such as `$.data.total > 100`.
#[derive(Debug, Default)]
pub(super) struct Term<'t> {
    pub(super) items: Vec<Item<'t>>,
    pub(super) before: Option<Token<'t>>,
    pub(super) after: Option<Token<'t>>,
}

/// The terms of a whole text, of a parenthesis or of a `CASE`.
pub(super) type Level<'t> = Vec<Term<'t>>;

impl Item<'_> {
    pub(super) fn is_comparison(&self) -> bool {
        self.token.is(COMPARISONS)
    }

    pub(super) fn is_literal(&self) -> bool {
        matches!(self.token.kind, Kind::Text | Kind::Number)
    }
}

impl Term<'_> {
    pub(super) fn follows(&self, separators: &str) -> bool {
        self.before.is_some_and(|token| token.is(separators))
    }

    pub(super) fn precedes(&self, separators: &str) -> bool {
        self.after.is_some_and(|token| token.is(separators))
    }

    /// Whether the last `BETWEEN` still needs its `AND`.
    fn is_in_range(&self) -> bool {
        let last = self.items.iter().rfind(|item| item.token.is("between and"));
        last.is_some_and(|item| item.token.is("between"))
    }
}

/// The levels of a valid condition. The first is the whole text.
pub(super) fn levels<'t>(text: &'t str, tokens: &[Token<'t>]) -> Vec<Level<'t>> {
    let mut levels = vec![vec![Term::default()]];
    // The enclosing levels, each with the position at which its inner level begins.
    let mut outer = Vec::new();
    let mut current = 0;

    for token in tokens {
        if token.is("( case") {
            outer.push((current, token.at));
            current = levels.len();
            levels.push(vec![Term::default()]);
            continue;
        }

        let mut item = Item { token: *token, inner: None };
        if token.is(") end")
            && let Some((level, at)) = outer.pop()
        {
            let whole = Token { kind: Kind::Sign, text: &text[at..token.end()], at };
            item = Item { token: whole, inner: Some(current) };
            current = level;
        }

        let level = &mut levels[current];
        let last = level.len() - 1;
        let is_separator =
            token.is("or xor , when then else as") || token.is("and") && !level[last].is_in_range();
        if is_separator {
            level[last].after = Some(*token);
            level.push(Term { before: Some(*token), ..Term::default() });
        } else {
            level[last].items.push(item);
        }
    }
    levels
}
