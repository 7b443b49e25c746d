//! Makes a query treat a text that holds a number as that number, without changing the text.
//!
//! SQLite ranks every text above every number, and compares two texts by their bytes. So comparisons, `ORDER BY`, `min`
//! and `max` are rewritten to the functions of [`crate::ranks`]: `price > 100` becomes `ferromq_compare(price, 100) > 0`.
//!
//! A function would hide an index, a collation or a type from SQLite. An operand with `COLLATE` or `CAST` therefore stays
//! as it is, and so do the columns that the caller names, also under an alias.

use std::collections::HashMap;
use std::ops::Range;

use json::big_decimal::BigDecimal;
use json::decimal::Decimal;

use crate::comparisons::{self, Comparison, is, list, operand_end};
use crate::exact;
use crate::operators::LITERAL;
use crate::ranks::{COLLATION, COMPARE, DIFFER, NULL_IF, NUMERIC, SORT_KEY, UNWRAP, WRAP};
use crate::selects::{self, ResultColumn, Select};
use crate::tokens::{Kind, Token, quoted, tokens};

/// An `ORDER BY` repeats the expression of a result column that has at most this many tokens.
const COPIED_TOKENS_MAX: usize = 200;
const AFTER_ORDER: [&str; 4] = ["limit", "rows", "range", "groups"];
const JSON_READERS: [&str; 3] = ["->>", "->", "json_extract"];

/// The comparisons of an operand that are rewritten.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ranking {
    /// It has a type or a collation of its own.
    Never,
    /// An index serves its equalities.
    ExceptEquality,
    Always,
}

type Edit = (usize, usize, String);

/// Rewrites a valid query, whose result columns have these `names`. `columns` describes the column of a table that has a
/// name in lower case. The rewrites do not understand every query, so each is kept only if its result `is_valid`.
pub fn rewrite(
    sql: &str,
    names: &[String],
    columns: &dyn Fn(&str) -> Option<Ranking>,
    is_valid: &dyn Fn(&str) -> bool,
) -> String {
    let attempt = |sql: &str, find: &dyn Fn(&Query<'_>) -> Vec<Edit>| {
        let rewritten = comparisons::apply(sql, find(&Query::new(sql, names, columns)));
        (rewritten == sql || is_valid(&rewritten)).then_some(rewritten)
    };

    // The orders come first, because they copy expressions.
    let sql = attempt(sql, &|query| query.orders(true))
        .or_else(|| attempt(sql, &|query| query.orders(false)))
        .unwrap_or_else(|| sql.to_owned());
    let sql = attempt(&sql, &|query| query.comparisons()).unwrap_or(sql);
    let sql = attempt(&sql, &|query| query.choices()).unwrap_or(sql);
    attempt(&sql, &|query| query.extremes()).unwrap_or(sql)
}

struct Query<'a> {
    sql: &'a str,
    tokens: Vec<Token<'a>>,
    selects: Vec<Select>,
    names: &'a [String],
    columns: &'a dyn Fn(&str) -> Option<Ranking>,
    aliases: HashMap<String, Vec<Alias>>,
}

struct Alias {
    /// The end of the `SELECT` that defines it.
    end: usize,
    ranking: Ranking,
    reads_json: bool,
}

impl<'a> Query<'a> {
    fn new(
        sql: &'a str,
        names: &'a [String],
        columns: &'a dyn Fn(&str) -> Option<Ranking>,
    ) -> Self {
        let tokens = tokens(sql);
        let selects = selects::find(&tokens);
        let aliases = HashMap::new();
        let mut query = Self { sql, tokens, selects, names, columns, aliases };

        for index in 0..query.selects.len() {
            let select = &query.selects[index];
            let mut aliases = Vec::new();
            for ResultColumn { expression, alias, listed_name, .. } in &select.columns {
                let ranking = query.ranking(expression);
                let reads_json = has(&query.tokens[expression.clone()], &JSON_READERS);
                for name in alias.iter().chain(listed_name) {
                    aliases
                        .push((name.clone(), Alias { end: select.span.end, ranking, reads_json }));
                }
            }
            for (name, alias) in aliases {
                query.aliases.entry(name).or_default().push(alias);
            }
        }
        query
    }

    fn ranking(&self, operand: &Range<usize>) -> Ranking {
        let tokens = &self.tokens[operand.clone()];
        if is(tokens, 0, &["cast"]) || has(tokens, &["collate"]) {
            return Ranking::Never;
        }
        selects::name(tokens).map_or(Ranking::Always, |name| self.ranking_of(&name, operand.start))
    }

    /// The ranking of a name that stands at the token `at`.
    fn ranking_of(&self, name: &str, at: usize) -> Ranking {
        // A name can mean an alias of its own `SELECT`, or of one that has ended before.
        let own = self.selects.iter().find(|select| select.span.contains(&at));
        let end = own.map_or(usize::MAX, |select| select.span.end);
        let mut aliases = self.aliases.get(name).into_iter().flatten().filter(|it| it.end <= end);
        match (self.columns)(name) {
            // A table's column takes precedence over an alias of the same `SELECT`.
            Some(_) if aliases.any(|it| it.end < end && it.reads_json) => Ranking::Always,
            Some(ranking) => ranking,
            None => aliases.map(|it| it.ranking).max().unwrap_or(Ranking::Always),
        }
    }

    /// Rewrites the terms of each `ORDER BY`. Without `uses_keys`, it only adds the collation, which is valid everywhere
    /// but does not order texts among numbers.
    fn orders(&self, uses_keys: bool) -> Vec<Edit> {
        let tokens = &self.tokens;
        // A frame such as `RANGE 5 PRECEDING` computes with the term.
        let has_distances = (0..tokens.len()).any(|at| {
            let bound = at + 1 + usize::from(is(tokens, at + 1, &["between"]));
            is(tokens, at, &["range"])
                && (bound..tokens.len()).take_while(|at| !is(tokens, *at, &[")"])).any(|at| {
                    is(tokens, at, &["preceding", "following"])
                        && !is(tokens, at - 1, &["unbounded"])
                })
        });

        let mut edits = Vec::new();
        for at in (0..tokens.len()).filter(|at| is(tokens, *at, &["order"])) {
            let select = self.selects.iter().find(|select| select.order == Some(at));
            let uses_keys = uses_keys && select.is_none_or(|it| !it.is_compound);
            for mut term in list(tokens, at + 2, &AFTER_ORDER) {
                if term.len() > 2 && is(tokens, term.end - 2, &["nulls"]) {
                    term.end -= 2;
                }
                if term.len() > 1 && is(tokens, term.end - 1, &["asc", "desc"]) {
                    term.end -= 1;
                }
                if select.is_some() || !has_distances {
                    edits.extend(self.order(&term, select, uses_keys));
                } else if self.ranking(&term) != Ranking::Never {
                    edits.extend(self.call(NUMERIC, &term));
                }
            }
        }
        edits
    }

    fn order(&self, term: &Range<usize>, select: Option<&Select>, uses_keys: bool) -> Vec<Edit> {
        let tokens = &self.tokens[term.clone()];
        let columns = select.map_or(&[][..], |select| &select.columns[..]);
        let is_star = |it: &ResultColumn| is(&self.tokens, it.expression.end - 1, &["*"]);
        let with_alias = |name: String| columns.iter().find(|it| it.alias.as_ref() == Some(&name));
        let position = tokens[0].text.parse::<usize>().ok().filter(|_| tokens.len() == 1);
        let column = match position {
            Some(position) => {
                columns.get(..position).filter(|all| !all.iter().any(is_star)).and_then(<[_]>::last)
            }
            None => selects::name(tokens).filter(|_| tokens.len() == 1).and_then(with_alias),
        };

        // A position behind a star is resolved through the names of the result.
        let is_outermost = select.is_some_and(|it| !is(&self.tokens, it.span.end, &[")"]));
        let name = position.filter(|_| column.is_none() && is_outermost);
        let name = name.and_then(|position| self.result_name(position));
        let column = column.or_else(|| name.clone().and_then(with_alias));
        if let Some(name) = name.filter(|_| column.is_none() && uses_keys) {
            let Range { start, end } = self.bytes(term);
            return match self.ranking_of(&name, term.start) {
                Ranking::Never => Vec::new(),
                _ => vec![(start, end, format!(" {SORT_KEY}({}) ", quoted(&name)))],
            };
        }

        let expression = column.map_or(term, |column| &column.expression);
        if self.ranking(expression) == Ranking::Never {
            return Vec::new();
        }

        let can_repeat = |column: &ResultColumn| {
            column.is_delimited
                && expression.len() <= COPIED_TOKENS_MAX
                && !has(&self.tokens[expression.clone()], &["select", "over", "random"])
        };
        let Range { start, end } = self.bytes(term);
        match column {
            None if uses_keys && position.is_none() => self.call(SORT_KEY, term).into(),
            Some(column) if uses_keys && can_repeat(column) => {
                vec![(start, end, format!(" {SORT_KEY}({}) ", &self.sql[self.bytes(expression)]))]
            }
            _ => vec![(end, end, format!(" COLLATE {COLLATION} "))],
        }
    }

    /// The name of a result column in lower case, unless it is a formula or occurs twice.
    fn result_name(&self, position: usize) -> Option<String> {
        let name = self.names.get(position.checked_sub(1)?)?;
        let is_word = name.chars().all(|letter| letter.is_alphanumeric() || letter == '_');
        let count = self.names.iter().filter(|other| other.eq_ignore_ascii_case(name)).count();
        (is_word && count == 1).then(|| name.to_ascii_lowercase())
    }

    fn comparisons(&self) -> Vec<Edit> {
        comparisons::find(&self.tokens).iter().flat_map(|it| self.comparison(it)).collect()
    }

    fn comparison(&self, comparison: &Comparison) -> Vec<Edit> {
        let Comparison { operands, operator, end } = comparison;
        let of = |operand: &Range<usize>| &self.tokens[operand.clone()];
        let rows = operands.iter().filter(|it| comparisons::is_row(of(it))).count();
        if rows == operands.len() && matches!(operator.as_str(), "<" | "<=" | ">" | ">=") {
            return self.rows(operands);
        }
        let ranking = operands.iter().map(|operand| self.ranking(operand)).min();
        if ranking == Some(Ranking::Never) || rows > 0 {
            return Vec::new();
        }

        let has_word = operands
            .iter()
            .any(|it| self.string(it).is_some_and(|it| Decimal::of_text(&it).is_none()));
        let has_number =
            operands.iter().any(|it| self.literal(it).is_some() || self.string(it).is_some());
        // The equality of a join needs its index.
        let has_column = operands.iter().any(|it| selects::name(of(it)).is_some());
        let (function, test) = match operator.as_str() {
            "<" | "<=" | ">" | ">=" if !has_word => (COMPARE, operator.as_str()),
            "between" if !has_word => (COMPARE, "="),
            "notbetween" if !has_word => (COMPARE, "<>"),
            _ if ranking != Some(Ranking::Always) => return Vec::new(),
            "in" | "notin" => return self.membership(operands),
            _ if has_word => return Vec::new(),
            "=" | "==" | "<>" | "!=" if has_number || !has_column => (DIFFER, operator.as_str()),
            "is" if has_number && !has_truth(&self.tokens, operands) => (DIFFER, "IS"),
            "isnot" if has_number && !has_truth(&self.tokens, operands) => (DIFFER, "IS NOT"),
            _ => return Vec::new(),
        };

        let Range { start, end } = self.bytes(&(operands[0].start..*end));
        let mut edits = vec![(start, start, format!(" {function}("))];
        edits.extend(operands.iter().filter_map(|it| self.long_literal(LITERAL, it)));
        edits.extend(operands.windows(2).map(|pair| {
            let Range { start, end } = self.bytes(&(pair[0].end..pair[1].start));
            (start, end, ",".to_owned())
        }));
        edits.push((end, end, format!(") {test} 0 ")));
        edits
    }

    /// Rewrites `(a, b) > (1, 2)`, which then agrees with `ORDER BY a, b`.
    fn rows(&self, operands: &[Range<usize>]) -> Vec<Edit> {
        let items = |row: &Range<usize>| list(&self.tokens, row.start + 1, &[]);
        let rows = Vec::from_iter(operands.iter().map(items));
        let mut edits = Vec::new();
        for index in 0..rows.iter().map(Vec::len).min().unwrap_or(0) {
            let column = rows.iter().map(|row| &row[index]);
            if column.clone().all(|item| self.ranking(item) != Ranking::Never) {
                edits.extend(column.flat_map(|item| self.call(SORT_KEY, item)));
            }
        }
        edits
    }

    /// Rewrites `CASE x WHEN 1` and `nullif(x, 0)`, which hide an equality.
    fn choices(&self) -> Vec<Edit> {
        let tokens = &self.tokens;
        let mut edits = Vec::new();
        // For each unfinished `CASE`, its operand and the literals with which it is compared.
        let mut cases: Vec<(_, Vec<Range<usize>>)> = Vec::new();
        let operand = |at: usize| Some(at..operand_end(tokens, at)?);
        for (at, token) in tokens.iter().enumerate() {
            if is(tokens, at, &["nullif"]) && is(tokens, at + 1, &["("]) {
                let arguments = list(tokens, at + 2, &[]);
                if arguments.iter().all(|it| self.ranking(it) != Ranking::Never) {
                    edits.push((token.start, token.end(), NULL_IF.to_owned()));
                }
            } else if is(tokens, at, &["case"]) {
                let value = operand(at + 1).filter(|it| is(tokens, it.end, &["when"]));
                cases.push((value.filter(|it| self.ranking(it) != Ranking::Never), Vec::new()));
            } else if is(tokens, at, &["when"])
                && let Some((_, items)) = cases.last_mut()
            {
                items.extend(operand(at + 1).filter(|it| is(tokens, it.end, &["then"])));
            } else if is(tokens, at, &["end"])
                && !is(tokens, at - 1, &["."])
                && let Some((Some(value), items)) = cases.pop()
                && items.iter().any(|item| self.literal(item).is_some())
            {
                edits.extend(self.call(NUMERIC, &value));
                for item in &items {
                    edits.extend(self.long_literal(NUMERIC, item));
                    edits.extend(
                        self.string(item).into_iter().flat_map(|_| self.call(NUMERIC, item)),
                    );
                }
            }
        }
        edits
    }

    /// Rewrites the operands of an `IN`, so that SQLite still looks the value up in the list.
    fn membership(&self, operands: &[Range<usize>]) -> Vec<Edit> {
        let mut edits = Vec::new();
        let mut has_number = false;
        for item in operands[1..].iter().filter(|it| is(&self.tokens, it.end, &[",", ")"])) {
            has_number |= self.literal(item).is_some();
            edits.extend(self.long_literal(NUMERIC, item));
            if let Some(text) = self.string(item).filter(|text| Decimal::of_text(text).is_some()) {
                let end = self.bytes(item).end;
                edits.push((end, end, format!(", {NUMERIC}('{text}')")));
            }
        }

        if has_number || !edits.is_empty() {
            // The plus removes a column's affinity, which would turn the added numbers into text.
            edits.extend(self.call(if has_number { NUMERIC } else { "+" }, &operands[0]));
        }
        edits
    }

    /// Rewrites `min` and `max`. They stay SQLite's own, so the other columns still come from the row that they choose.
    fn extremes(&self) -> Vec<Edit> {
        let tokens = &self.tokens;
        let is_call = |at: &usize| is(tokens, *at, &["min", "max"]) && is(tokens, at + 1, &["("]);
        let mut edits = Vec::new();
        for at in (0..tokens.len()).filter(is_call) {
            let first = at + 2 + usize::from(is(tokens, at + 2, &["distinct", "all"]));
            let arguments = list(tokens, first, &[]);
            let Some(last) = arguments.last() else { continue };
            if arguments.iter().any(|argument| self.ranking(argument) == Ranking::Never) {
                continue;
            }

            let mut end = last.end + 1;
            while is(tokens, end, &["filter", "over"]) {
                let inside = is(tokens, end + 1, &["("]).then(|| list(tokens, end + 2, &[]));
                end = inside.map_or(end + 2, |all| all.last().map_or(end + 2, |it| it.end) + 1);
            }
            edits.extend(self.call(UNWRAP, &(at..end.min(tokens.len()))));
            edits.extend(arguments.iter().flat_map(|argument| self.call(WRAP, argument)));
        }
        edits
    }

    /// Passes the digits of a long literal to a function, because SQLite would round it.
    fn long_literal(&self, function: &str, operand: &Range<usize>) -> Option<Edit> {
        let digits = self.literal(operand)?;
        let Range { start, end } = self.bytes(operand);
        let is_long = exact::is_long(&digits) && BigDecimal::parse(&digits).is_some();
        is_long.then(|| (start, end, format!(" {function}('{digits}')")))
    }

    /// The text of an operand that is a number.
    fn literal(&self, operand: &Range<usize>) -> Option<String> {
        let text: String = self.tokens[operand.clone()].iter().map(|token| token.text).collect();
        Decimal::of_text(&text).map(|_| text)
    }

    fn string(&self, operand: &Range<usize>) -> Option<String> {
        let first = &self.tokens[operand.start];
        (operand.len() == 1 && first.kind == Kind::String).then(|| first.unquoted())
    }

    fn call(&self, function: &str, argument: &Range<usize>) -> [Edit; 2] {
        let Range { start, end } = self.bytes(argument);
        [(start, start, format!(" {function}(")), (end, end, ")".to_owned())]
    }

    fn bytes(&self, tokens: &Range<usize>) -> Range<usize> {
        self.tokens[tokens.start].start..self.tokens[tokens.end - 1].end()
    }
}

fn has(tokens: &[Token<'_>], texts: &[&str]) -> bool {
    (0..tokens.len()).any(|at| is(tokens, at, texts))
}

/// `x IS TRUE` is no equality.
fn has_truth(tokens: &[Token<'_>], operands: &[Range<usize>]) -> bool {
    is(tokens, operands[1].start, &["true", "false"])
}
