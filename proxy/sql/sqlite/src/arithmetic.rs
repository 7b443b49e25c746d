//! Makes a query compute with decimals: `price * 0.908` becomes `ferromq_multiply(price, 0.908)`. It also replaces `->>`
//! and the JSON functions that would round a long number.
//!
//! SQLite's operators compute with floats and cannot be replaced. Arithmetic binds more tightly than almost everything
//! else, so the rewrite needs no grammar of statements. It only tracks whether an operand or a keyword comes next.

use json::big_decimal::BigDecimal;
use sql_functions::{FUNCTIONS, Kind as FunctionKind};

use crate::comparisons::{self, is};
use crate::engine::EXPRESSION_DEPTH_MAX;
use crate::exact;
use crate::operand::number_length;
use crate::operators::{LITERAL, Operator};
use crate::tokens::{Kind, Token, tokens};
use crate::value::{EXTRACT, QUOTE_LONG, SCALAR};

/// The keywords that can stand where an operand could, and that are never names.
#[rustfmt::skip]
const RESERVED: [&str; 27] = [
    "all", "and", "as", "between", "distinct", "else", "escape", "except", "from", "group", "having", "in", "intersect",
    "is", "join", "limit", "not", "on", "or", "order", "select", "then", "union", "using", "values", "when", "where",
];
/// The operators that are replaced, from the loosest to the tightest.
const LEVELS: [&[&str]; 2] = [&["+", "-"], &["*", "/", "%"]];
const TIGHTER_OPERATORS: [&str; 3] = ["||", "->", "->>"];
/// With these, SQLite itself turns a long number into the nearest float.
const ROUNDING_WORDS: [&str; 2] = ["cast", "jsonb_extract"];

/// Returns the text unchanged if its operands cannot be found, as in an invalid query.
pub fn rewrite(sql: &str) -> String {
    let tokens = with_whole_literals(sql, tokens(sql));
    let has_rounded_numbers = (0..tokens.len()).any(|at| is(&tokens, at, &ROUNDING_WORDS));
    let mut rewriter = Rewriter { tokens, at: 0, depth: 0, has_rounded_numbers, edits: Vec::new() };
    if rewriter.sequence(";").is_none() {
        return sql.to_owned();
    }

    // Of the calls that begin at one place, the outer one was found last.
    rewriter.edits.reverse();
    comparisons::apply(sql, rewriter.edits)
}

/// Joins the tokens of `1.5e-3` and of `x'00'`.
fn with_whole_literals<'a>(sql: &'a str, tokens: Vec<Token<'a>>) -> Vec<Token<'a>> {
    let mut joined: Vec<Token<'a>> = Vec::new();
    let mut literal_end = 0;
    for token in tokens {
        match joined.last_mut() {
            Some(last) if token.start < literal_end => last.text = &sql[last.start..token.end()],
            _ => {
                let rest = &sql[token.start..];
                let is_blob = rest.starts_with("x'") || rest.starts_with("X'");
                let digits = literal_length(rest);
                literal_end = token.start + if is_blob { 2 } else { digits };
                joined.push(if digits > 0 { Token { kind: Kind::Word, ..token } } else { token });
            }
        }
    }
    joined
}

/// The length of the number at the start of a text, or 0. It has no sign, and can have underscores.
fn literal_length(text: &str) -> usize {
    match text.as_bytes() {
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
            number_length(text, |byte| byte.is_ascii_digit() || *byte == b'_')
        }
        _ => 0,
    }
}

struct Rewriter<'a> {
    tokens: Vec<Token<'a>>,
    /// The index of the next token.
    at: usize,
    depth: i32,
    /// Whether a long literal may be compared with a number that SQLite has rounded.
    has_rounded_numbers: bool,
    edits: Vec<(usize, usize, String)>,
}

impl Rewriter<'_> {
    /// Reads operands, keywords and other operators, up to `closer` or the end of the text.
    fn sequence(&mut self, closer: &str) -> Option<()> {
        self.descend()?;
        let mut follows_operand = false;
        while self.at < self.tokens.len() {
            // `end` is also a valid name.
            if self.next_is(&[closer]) && (follows_operand || closer != "end") {
                break;
            }

            if self.next_is(&["("]) || !follows_operand && self.begins_operand() {
                let known_edits = self.edits.len();
                self.operation(0)?;
                // The bound of a window's frame must not call a function.
                if self.next_is(&["preceding", "following"]) {
                    self.edits.truncate(known_edits);
                }
                follows_operand = true;
            } else {
                follows_operand = self.keyword(follows_operand)?;
            }
        }
        self.depth -= 1;
        Some(())
    }

    /// Skips a keyword or a symbol, and returns whether it ends an operand.
    fn keyword(&mut self, follows_operand: bool) -> Option<bool> {
        let is_negated = follows_operand && self.eat(&["not"]);
        if self.eat(&["in"]) {
            self.primary()?;
        } else if !(self.eat(&["isnull", "notnull"]) || is_negated && self.eat(&["null"])) {
            let has_by =
                self.next_is(&["group", "order", "partition"]) && self.is_ahead(1, &["by"]);
            self.at += 1 + usize::from(has_by);
            return Some(false);
        }

        // In `a IN (1, 2) * 5`, the left operand is the whole test, whose start is not known here.
        while self.eat(&LEVELS.concat()) || self.eat(&TIGHTER_OPERATORS) {
            self.concatenation()?;
        }
        Some(true)
    }

    /// Reads operands that are joined by the operators of this level.
    fn operation(&mut self, level: usize) -> Option<()> {
        let Some(symbols) = LEVELS.get(level) else { return self.concatenation() };
        let start = self.tokens.get(self.at)?.start;

        self.operation(level + 1)?;
        while self.next_is(symbols) {
            let symbol = self.tokens[self.at];
            self.at += 1;
            self.operation(level + 1)?;

            self.edits.push((symbol.start, symbol.end(), ",".to_owned()));
            self.call(Operator::of(symbol.text)?.function(), start, "");
        }
        Some(())
    }

    fn concatenation(&mut self) -> Option<()> {
        let start = self.tokens.get(self.at)?.start;
        self.unary()?;
        loop {
            if self.eat(&["collate"]) {
                self.at += 1;
            } else if self.eat(&["->>"]) {
                let arrow = self.tokens[self.at - 1];
                self.unary()?;
                self.edits.push((arrow.start, arrow.end(), "->".to_owned()));
                self.call(SCALAR, start, "");
            } else if self.eat(&TIGHTER_OPERATORS) {
                self.unary()?;
            } else {
                return Some(());
            }
        }
    }

    fn unary(&mut self) -> Option<()> {
        self.descend()?;
        let first = *self.tokens.get(self.at)?;
        let is_negative = first.text == "-";
        if self.is_number(self.at + usize::from(is_negative)) {
            self.literal(is_negative);
        } else if self.eat(&["+", "-", "~"]) {
            self.unary()?;
            // SQLite would negate the stand-in of a long number, and not the number.
            if is_negative {
                self.edits.push((first.start, first.end(), ",".to_owned()));
                self.call(Operator::Subtract.function(), first.start, "0");
            }
        } else {
            self.primary()?;
        }
        self.depth -= 1;
        Some(())
    }

    /// Reads a number. A long one gets a stand-in, unless it may have to equal a float that SQLite has rounded.
    fn literal(&mut self, is_negative: bool) {
        let first = self.at;
        self.at += 1 + usize::from(is_negative);
        let tokens = &self.tokens[first..self.at];
        let text: String = tokens.iter().map(|token| token.text).collect();
        if !exact::is_long(&text) || BigDecimal::parse(&text).is_none() {
            return;
        }

        let is_before = |distance: usize, texts: &[&str]| {
            first.checked_sub(distance).is_some_and(|at| is(&self.tokens, at, texts))
        };
        let mut of_numbers = FUNCTIONS.iter().filter(|it| it.kind == FunctionKind::Number);
        let is_argument =
            is_before(1, &["("]) && of_numbers.any(|function| is_before(2, function.names));
        let symbols = LEVELS.concat();
        let is_computed = is_argument || is_before(1, &symbols) || self.next_is(&symbols);
        if is_computed || !self.has_rounded_numbers {
            let end = tokens[tokens.len() - 1].end();
            self.edits.push((tokens[0].start, end, format!(" {LITERAL}('{text}')")));
        }
    }

    /// Reads a name, a string, a call, parentheses or a `CASE`.
    fn primary(&mut self) -> Option<()> {
        if self.eat(&["case"]) {
            self.sequence("end")?;
            return self.eat(&["end"]).then_some(());
        }
        if self.next_is(&["("]) {
            return self.parentheses();
        }

        self.is_name(self.at).then_some(())?;
        self.at += 1;
        while self.eat(&["."]) {
            self.at += 1;
        }
        if !self.next_is(&["("]) {
            return Some(());
        }

        let name = self.at - 1;
        self.parentheses()?;
        self.keep_long_numbers(name);
        while self.is_ahead(1, &["("]) && self.eat(&["filter", "over"]) {
            self.parentheses()?;
        }
        if self.next_is(&["over"]) && self.is_name(self.at + 1) {
            self.at += 2;
        }
        Some(())
    }

    /// Rewrites the call that was read last, if it is one that reads numbers from JSON. `name` is its first token.
    fn keep_long_numbers(&mut self, name: usize) {
        let tokens = &self.tokens;
        if !is(tokens, name, &["json_extract", "json_each", "json_tree"]) {
            return;
        }
        let arguments = comparisons::list(tokens, name + 2, &[]);
        let Some((document, paths)) = arguments.split_first() else { return };
        let [first, separator, last] =
            [document.start, document.end, self.at - 1].map(|at| tokens[at]);

        if !is(tokens, name, &["json_extract"]) {
            // The rows of `json_each` are one level below its path. Deeper numbers stay as they are in their JSON.
            let depth = match paths.first().map(|path| &tokens[path.clone()]) {
                _ if is(tokens, name, &["json_tree"]) => 0,
                None => 1,
                Some([path]) if path.kind == Kind::String => {
                    let unquoted = path.text.split('"').step_by(2);
                    1 + unquoted.map(|part| part.matches(['.', '[']).count()).sum::<usize>()
                }
                Some(_) => 0,
            };
            self.edits.push((first.start, first.start, format!(" {QUOTE_LONG}(")));
            self.edits.push((
                separator.start,
                separator.end(),
                format!(", {depth}){}", separator.text),
            ));
        } else if paths.len() == 1 {
            self.edits.push((tokens[name].start, tokens[name].end(), format!("{EXTRACT}(")));
            self.edits.push((separator.start, separator.end(), ") -> (".to_owned()));
            self.edits.push((last.end(), last.end(), ")".to_owned()));
        }
    }

    fn parentheses(&mut self) -> Option<()> {
        self.at += 1;
        self.sequence(")")?;
        self.eat(&[")"]).then_some(())
    }

    /// Turns the text from `start` to the last token that was read into the arguments of a function.
    fn call(&mut self, function: &str, start: usize, first_argument: &str) {
        let last = self.at.min(self.tokens.len()) - 1;
        let end = self.tokens[last].end();
        self.edits.push((start, start, format!(" {function}({first_argument}")));
        self.edits.push((end, end, ")".to_owned()));
    }

    /// Bounds the recursion. A level of an expression counts twice, as a sequence and as an operand.
    fn descend(&mut self) -> Option<()> {
        self.depth += 1;
        (self.depth <= 2 * EXPRESSION_DEPTH_MAX + 2).then_some(())
    }

    fn begins_operand(&self) -> bool {
        self.is_name(self.at) || self.next_is(&["+", "-", "~"])
    }

    /// Whether a token is a name or a literal.
    fn is_name(&self, at: usize) -> bool {
        let is_word = self.tokens.get(at).is_some_and(|token| token.kind != Kind::Symbol);
        is_word && !is(&self.tokens, at, &RESERVED)
    }

    fn is_number(&self, at: usize) -> bool {
        self.tokens.get(at).is_some_and(|token| literal_length(token.text) > 0)
    }

    fn next_is(&self, texts: &[&str]) -> bool {
        self.is_ahead(0, texts)
    }

    fn is_ahead(&self, distance: usize, texts: &[&str]) -> bool {
        is(&self.tokens, self.at + distance, texts)
    }

    fn eat(&mut self, texts: &[&str]) -> bool {
        let is_found = self.next_is(texts);
        self.at += usize::from(is_found);
        is_found
    }
}
