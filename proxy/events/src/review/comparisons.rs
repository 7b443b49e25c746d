//! The mistakes in the comparisons of an expression, of SQL92 and of CESQL.

use json::path::Path;

use super::terms::{self, Item, LOGIC, Level, Term};
use crate::sql::tokens::{Kind, Token};

const EQUAL: &str = "= ==";
const UNEQUAL: &str = "!= <>";
const ORDER: &str = "< <= > >=";
/// The longest part of a condition that a warning repeats.
const QUOTED_CHARS_MAX: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Grammar {
    Expression,
    Sql92,
    Cesql,
}

/// The text must be valid. A value, unlike a condition, may be a constant or a joined text.
pub(super) fn mistakes(
    text: &str,
    tokens: &[Token<'_>],
    grammar: Grammar,
    is_condition: bool,
) -> Vec<String> {
    let condition = Condition { text, grammar, levels: terms::levels(text, tokens) };

    let mut mistakes = Vec::new();
    for (index, level) in condition.levels.iter().enumerate() {
        for (position, term) in level.iter().enumerate() {
            let is_test = is_condition && index == 0
                || term.follows(LOGIC)
                || term.precedes(LOGIC)
                || term.follows("when") && level[0].items.is_empty();
            let mistake = condition
                .bars(term, is_test)
                .or_else(|| condition.chain(term))
                .or_else(|| condition.negation(term))
                .or_else(|| condition.lone_value(&level[..position], term))
                .or_else(|| condition.pair(level[..position].last()?, term))
                .or_else(|| condition.comparison(term));
            mistakes.extend(mistake);
        }
        mistakes.extend(condition.precedence(level));
    }

    let reads_event = tokens.iter().any(|token| matches!(token.kind, Kind::Path | Kind::Name));
    let is_deliberate = matches!(tokens, [only] if only.is("true false"));
    if is_condition && !reads_event && !is_deliberate && mistakes.is_empty() {
        mistakes.push(
            "the condition reads nothing from the event, so its result is always the same; write a field without \
             quotes, as in `$.data.total > 100` under `expr`"
                .to_owned(),
        );
    }
    mistakes
}

struct Condition<'t> {
    text: &'t str,
    grammar: Grammar,
    levels: Vec<Level<'t>>,
}

/// A term that is divided at its first comparison.
#[derive(Clone, Copy)]
struct Comparison<'a, 't> {
    left: &'a [Item<'t>],
    /// Whether `NOT` precedes the operator, as in `NOT IN`.
    is_negated: bool,
    operator: Token<'t>,
    right: &'a [Item<'t>],
}

impl<'a, 't> Comparison<'a, 't> {
    fn of(items: &'a [Item<'t>]) -> Option<Self> {
        let index = items.iter().position(Item::is_comparison)?;
        let is_negated = items[..index].last()?.token.is("not");
        let left = &items[..index - usize::from(is_negated)];
        Some(Self { left, is_negated, operator: items[index].token, right: &items[index + 1..] })
    }
}

impl Condition<'_> {
    /// The text of some items, as a warning repeats it.
    fn quote(&self, items: &[Item<'_>]) -> String {
        let Some((first, last)) = items.first().zip(items.last()) else { return String::new() };
        let text = &self.text[first.token.at..last.token.end()];

        let shown = text.chars().take(QUOTED_CHARS_MAX);
        let shown: String = shown.map(|char| if char.is_control() { ' ' } else { char }).collect();
        if shown.len() < text.len() { shown + "…" } else { shown }
    }

    /// Whether the items are a comparison, with or without parentheses.
    fn compares(&self, items: &[Item<'_>]) -> bool {
        let has_comparison = |items: &[Item<'_>]| items.iter().any(Item::is_comparison);
        match items {
            [Item { inner: Some(inner), token }] if token.text.starts_with('(') => {
                self.levels[*inner].iter().any(|term| has_comparison(&term.items))
            }
            _ => has_comparison(items),
        }
    }

    /// `a = 1 || b = 2`. `is_test` says whether the value of the term must be true or false.
    fn bars(&self, term: &Term<'_>, is_test: bool) -> Option<String> {
        let pieces: Vec<_> = term.items.split(|item| item.token.is("||")).collect();
        let [first, others @ ..] = &pieces[..] else { return None };
        let last = others.last()?;

        let quoted: Vec<_> = pieces.iter().map(|piece| self.quote(piece)).collect();
        let lists_values = others.iter().all(|piece| matches!(piece, [one] if one.is_literal()));
        let meant = match Comparison::of(first) {
            Some(Comparison { left, operator, right: [value], .. })
                if lists_values && value.is_literal() && operator.is("= == != <>") =>
            {
                let not = if operator.is(UNEQUAL) { "NOT " } else { "" };
                let values = quoted[1..].join(", ");
                format!("{} {not}IN ({}, {values})", self.quote(left), value.token.text)
            }
            _ => {
                let comparisons = pieces.iter().filter(|piece| self.compares(piece)).count();
                let is_text = !term.items.iter().any(Item::is_comparison);
                let joins_no_text = compares_no_text(first)
                    || compares_no_text(last) && last.iter().any(|item| item.token.is(ORDER));
                let is_mistaken = match is_text {
                    true => is_test || comparisons == pieces.len(),
                    false => comparisons > 1 || joins_no_text,
                };
                if !is_mistaken {
                    return None;
                }
                quoted.join(" OR ")
            }
        };
        Some(format!("`||` joins texts, and does not mean OR; write `{meant:.400}`"))
    }

    /// `1 < x < 10`
    fn chain(&self, term: &Term<'_>) -> Option<String> {
        let first = Comparison::of(&term.items)?;
        let second = Comparison::of(first.right)?;

        let are_both = |operators| first.operator.is(operators) && second.operator.is(operators);
        let tests_truth = matches!(second.right, [value] if value.token.is("true false"));
        (are_both(ORDER) || are_both(EQUAL) && !tests_truth).then(|| {
            format!(
                "`{}` compares the result of its first comparison; write `{} {} {} AND {}`",
                self.quote(&term.items),
                self.quote(first.left),
                first.operator.text,
                self.quote(second.left),
                self.quote(first.right),
            )
        })
    }

    /// `NOT region = 'north'`, in the languages where `NOT` binds tightest.
    fn negation(&self, term: &Term<'_>) -> Option<String> {
        let Comparison { left: [not, name], .. } = Comparison::of(&term.items)? else {
            return None;
        };
        let is_tight = self.grammar != Grammar::Expression && name.token.kind == Kind::Name;
        (is_tight && not.token.is("not")).then(|| {
            let operand = self.quote(&term.items[1..]);
            format!("`NOT` applies only to `{}`; write `NOT ({operand})`", name.token.text)
        })
    }

    /// `a AND b OR c`, which CESQL reads from the right.
    fn precedence(&self, level: &Level<'_>) -> Option<String> {
        let is_mixed = level.iter().any(|term| term.follows("and") && term.precedes("or"));
        (is_mixed && self.grammar == Grammar::Cesql)
            .then(|| "CESQL reads `a AND b OR c` as `a AND (b OR c)`; add parentheses".to_owned())
    }

    /// `x = 'a' OR 'b'`, and `CASE x WHEN NULL`.
    fn lone_value(&self, earlier: &[Term<'_>], term: &Term<'_>) -> Option<String> {
        let [value] = term.items[..] else { return None };
        if value.token.is("null") && term.follows("when") && term.precedes("then") {
            return Some(
                "`WHEN NULL` never applies; write `CASE WHEN … IS NULL THEN …`".to_owned(),
            );
        }
        if !value.is_literal() || !term.follows(LOGIC) {
            return None;
        }

        let value = self.quote(&term.items);
        let Comparison { left, operator, .. } = Comparison::of(&earlier.last()?.items)?;
        let operator = if operator.is("is in between") { "=" } else { operator.text };
        Some(format!(
            "`{value}` is a condition of its own, and is not compared with anything; write `{} {operator} {value}`",
            self.quote(left)
        ))
    }

    /// `x = 'a' AND x = 'b'`, `x <> 'a' OR x <> 'b'` and `x > 10 AND x < 5`.
    fn pair(&self, earlier: &Term<'_>, term: &Term<'_>) -> Option<String> {
        let [subject, first, a] = earlier.items[..] else { return None };
        let [same, second, b] = term.items[..] else { return None };
        let are_values = a.is_literal() && b.is_literal() && a.token.text != b.token.text;
        if subject.token.text != same.token.text || !are_values {
            return None;
        }

        let are = |one, other| first.token.is(one) && second.token.is(other);
        let is_empty_range =
            are("> >=", "< <=") && is_greater(&a, &b) || are("< <=", "> >=") && is_greater(&b, &a);
        let is_alternative = term.follows("or") && !earlier.follows("and") && !term.precedes("and");
        let (result, meant) = if term.follows("and") && (are(EQUAL, EQUAL) || is_empty_range) {
            ("are never both true", "OR")
        } else if is_alternative && are(UNEQUAL, UNEQUAL) {
            ("together accept every value", "AND")
        } else {
            return None;
        };

        let one = self.quote(&earlier.items);
        let other = self.quote(&term.items);
        Some(format!("`{one}` and `{other}` {result}; write `{one} {meant} {other}`"))
    }

    /// The mistakes in the operands of one comparison.
    fn comparison(&self, term: &Term<'_>) -> Option<String> {
        let comparison = Comparison::of(&term.items)?;
        let reason = self
            .with_null(comparison)
            .or_else(|| self.with_list(comparison))
            .or_else(|| with_constants(comparison))?;
        Some(format!("`{}` {reason}", self.quote(&term.items)))
    }

    fn with_null(&self, comparison: Comparison<'_, '_>) -> Option<String> {
        let Comparison { left, operator, right, .. } = comparison;
        let is_null = |items: &[Item<'_>]| matches!(items, [only] if only.token.is("null"));
        if !operator.is("= == != <> < <= > >= like") || !is_null(left) && !is_null(right) {
            return None;
        }

        let subject = self.quote(if is_null(right) { left } else { right });
        let meant = match (self.grammar, operator.is(EQUAL)) {
            (Grammar::Cesql, true) => format!("NOT EXISTS {subject}"),
            (Grammar::Cesql, false) => format!("EXISTS {subject}"),
            (_, true) => format!("{subject} IS NULL"),
            (_, false) => format!("{subject} IS NOT NULL"),
        };
        Some(format!("is never true; write `{meant}`"))
    }

    /// The mistakes in the list after `IN`.
    fn with_list(&self, comparison: Comparison<'_, '_>) -> Option<String> {
        let Comparison { left, is_negated, operator, right: [list] } = comparison else {
            return None;
        };
        let list = &self.levels[list.inner.filter(|_| operator.is("in"))?];

        if let ([value], [Term { items, .. }]) = (left, &list[..])
            && value.is_literal()
            && matches!(items[..], [only] if only.token.kind == Kind::Path)
        {
            return Some(
                "does not look into an array; test its elements with a `pattern`".to_owned(),
            );
        }

        let is_null = |term: &&Term<'_>| matches!(term.items[..], [only] if only.token.is("null"));
        let (nulls, values): (Vec<_>, Vec<_>) = list.iter().partition(is_null);
        if nulls.is_empty() {
            return None;
        }

        let subject = self.quote(left);
        let values = values.iter().map(|term| self.quote(&term.items));
        let values = values.collect::<Vec<_>>().join(", ");
        Some(match (is_negated, values.is_empty()) {
            (true, true) => format!("is never true; write `{subject} IS NOT NULL`"),
            (true, false) => format!("is never true; write `{subject} NOT IN ({values:.200})`"),
            (false, true) => format!("is never true; write `{subject} IS NULL`"),
            (false, false) => format!(
                "is not true for NULL; write `({subject} IN ({values:.200}) OR {subject} IS NULL)`"
            ),
        })
    }
}

/// The mistakes in the comparison of one operand with constants.
fn with_constants(comparison: Comparison<'_, '_>) -> Option<String> {
    let Comparison { left: [subject], operator, right, .. } = comparison else { return None };
    let is_list = subject.token.kind == Kind::Path
        && Path::parse(subject.token.text).is_ok_and(|path| !path.is_singular());

    match right {
        [low, _, high] if operator.is("between") && is_greater(low, high) => Some(format!(
            "has an empty range; write `BETWEEN {} AND {}`",
            high.token.text, low.token.text
        )),
        [value] if subject.token.kind == Kind::Text && value.is_literal() => {
            Some("compares two constants; write a field without quotes".to_owned())
        }
        [value] if value.token.kind == Kind::Text && operator.is("like glob") => {
            let pattern = value.token.text;
            let (wrong, right) = if operator.is("like") { ("*", "%") } else { ("%", "*") };
            let is_mistaken = pattern.contains(wrong) && !pattern.contains(right);
            is_mistaken.then(|| {
                format!("takes `{wrong}` literally; write `{:.200}`", pattern.replace(wrong, right))
            })
        }
        [value] if is_list && !operator.is("is regexp") && !value.token.text.starts_with("'[") => {
            Some(
                "compares a whole list; select one element, as in `[0]`, or test the elements with a `pattern`"
                    .to_owned(),
            )
        }
        _ => None,
    }
}

/// Whether the items end with a comparison whose last operand cannot be the start of a text.
fn compares_no_text(items: &[Item<'_>]) -> bool {
    let Some(Comparison { operator, right: [.., last], .. }) = Comparison::of(items) else {
        return false;
    };
    operator.is("in is") || last.token.kind == Kind::Number || last.token.is("true false null")
}

fn is_greater(a: &Item<'_>, b: &Item<'_>) -> bool {
    let number = |item: &Item<'_>| {
        item.token.text.parse::<f64>().ok().filter(|_| item.token.kind == Kind::Number)
    };
    number(a).zip(number(b)).is_some_and(|(a, b)| a > b)
}
