//! One row of the tables: a code, an English format string and its Chinese text.

/// A template with fewer letters, such as `{} is {}`, also fits sentences of other programs.
const SPECIFIC_LETTERS_MIN: usize = 12;
/// A value that the Chinese text omits is only grammar, such as `s` or `are`.
const OMITTED_BYTES_MAX: usize = 20;
/// The characters with which a value can begin if it follows another value directly.
const SEPARATORS: [char; 7] = [' ', ',', ';', ':', '.', '(', '\n'];

#[derive(Debug)]
pub(crate) struct Template {
    pub(crate) code: &'static str,
    /// The English text before the first value.
    start: String,
    pub(crate) holes: Vec<Hole>,
    chinese: String,
    /// The length of the fixed English text, or 0 if it is only punctuation that joins other notices.
    pub(crate) weight: usize,
}

/// The place of one value.
#[derive(Debug)]
pub(crate) struct Hole {
    role: Role,
    /// Whether the value may be a phrase that no row describes.
    is_open: bool,
    /// The English text up to the next value.
    pub(crate) after: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// Between backticks, and never translated.
    Quoted,
    Number,
    /// A name, or a notice of several words.
    Phrase,
    /// A notice, also if it is one word.
    Word,
    Omitted,
}

impl Template {
    /// Returns `None` unless the row has three columns.
    pub(crate) fn parse(row: &'static str) -> Option<Self> {
        let (code, texts) = row.split_once('\t')?;
        let (english, chinese) = texts.split_once('\t')?;
        let (pieces, numbers) = split(&english.replace("\\n", "\n"));
        let letters = pieces.concat().bytes().filter(u8::is_ascii_alphabetic).count();

        let mut holes = Vec::new();
        let mut backticks = 0;
        for (index, is_number) in numbers.into_iter().enumerate() {
            let before = &pieces[index];
            backticks += before.matches('`').count();
            let is_marked = |sign: char| chinese.contains(&format!("{sign}{}", index + 1));
            let role = if is_number {
                Role::Number
            } else if backticks % 2 == 1 {
                Role::Quoted
            } else if is_marked('@') {
                Role::Word
            } else if is_marked('$') {
                Role::Phrase
            } else {
                Role::Omitted
            };
            let is_open = !(1..SPECIFIC_LETTERS_MIN).contains(&letters)
                || before.ends_with(": ")
                || before.ends_with('(');
            holes.push(Hole { role, is_open, after: pieces[index + 1].clone() });
        }

        let weight = if letters == 0 { 0 } else { pieces.iter().map(String::len).sum() };
        let start = pieces.into_iter().next()?;
        Some(Self { code, start, holes, chinese: chinese.replace("\\n", "\n"), weight })
    }

    pub(crate) fn joins_clauses(&self) -> bool {
        self.weight == 0 && self.pieces().any(|piece| matches!(piece, ": " | "; " | ". "))
    }

    /// The longest word that every sentence of this template has, in lower case.
    pub(crate) fn keyword(&self) -> Option<String> {
        let shape = Vec::from_iter(self.pieces()).join("\0").to_ascii_lowercase();
        let words = shape.split(|c: char| !c.is_ascii_alphabetic() && c != '\0');
        let whole = words.filter(|word| !word.is_empty() && !word.contains('\0'));
        whole.max_by_key(|word| word.len()).map(str::to_owned)
    }

    /// Whether `text` has all the fixed parts, so that a sentence of this template can be a part of it.
    pub(crate) fn may_be_in(&self, text: &str) -> bool {
        // The first letter can have the other case.
        text.contains(self.start.get(1..).unwrap_or_default())
            && self.holes.iter().all(|hole| text.contains(hole.after.as_str()))
    }

    /// The rest of `text`, if it begins as this template does. The case of the first letter does not matter.
    pub(crate) fn after_start<'t>(&self, text: &'t str) -> Option<&'t str> {
        let (start, rest) = text.split_at_checked(self.start.len())?;
        (start.eq_ignore_ascii_case(&self.start) && start.get(1..) == self.start.get(1..))
            .then_some(rest)
    }

    /// The Chinese text, with `$1` or `@1` replaced by the first value, and so on.
    pub(crate) fn in_chinese(&self, values: &[String]) -> String {
        let mut text = String::new();
        let mut chars = self.chinese.chars().peekable();
        while let Some(sign) = chars.next() {
            let number = chars.peek().and_then(|digit| digit.to_digit(10));
            let value = number.and_then(|number| values.get((number as usize).checked_sub(1)?));
            match value.filter(|_| matches!(sign, '$' | '@')) {
                Some(value) => {
                    text.push_str(value);
                    chars.next();
                }
                None => text.push(sign),
            }
        }
        text
    }

    fn pieces(&self) -> impl Iterator<Item = &str> {
        let later = self.holes.iter().map(|hole| hole.after.as_str());
        std::iter::once(self.start.as_str()).chain(later)
    }
}

impl Hole {
    /// The values with which `text` can begin. The last value of a template reaches to the end of the text.
    pub(crate) fn values<'t>(&self, text: &'t str, is_last: bool) -> Vec<&'t str> {
        let mut values = if is_last {
            Vec::from_iter(text.strip_suffix(self.after.as_str()))
        } else if self.after.is_empty() {
            let before_separator = text.match_indices(SEPARATORS).map(|(at, _)| &text[..at]);
            Vec::from_iter(before_separator.chain([text, ""]))
        } else {
            Vec::from_iter(text.match_indices(self.after.as_str()).map(|(at, _)| &text[..at]))
        };
        values.retain(|value| match self.role {
            Role::Quoted => !value.contains('`'),
            Role::Number => value.parse::<f64>().is_ok(),
            Role::Omitted => value.len() <= OMITTED_BYTES_MAX,
            Role::Phrase | Role::Word => is_last || value.matches('`').count().is_multiple_of(2),
        });
        values
    }

    /// Whether the value can be a notice itself.
    pub(crate) fn is_translated(&self, value: &str) -> bool {
        self.role == Role::Word || self.role == Role::Phrase && value.contains(' ')
    }

    /// Whether the value can stay as it is.
    pub(crate) fn takes_unknown(&self, value: &str) -> bool {
        self.is_open || !self.is_translated(value) || !is_prose(value)
    }
}

/// Splits a format string into its fixed parts, and says for each value between them whether it is `{#}`.
fn split(english: &str) -> (Vec<String>, Vec<bool>) {
    let mut pieces = Vec::new();
    let mut numbers = Vec::new();
    let mut piece = String::new();
    let mut chars = english.chars().peekable();
    while let Some(char) = chars.next() {
        let is_escaped = matches!(char, '{' | '}') && chars.next_if_eq(&char).is_some();
        if char == '{' && !is_escaped {
            numbers.push(chars.next_if_eq(&'#').is_some());
            chars.next();
            pieces.push(std::mem::take(&mut piece));
        } else {
            piece.push(char);
        }
    }
    pieces.push(piece);
    (pieces, numbers)
}

/// Whether a value has English words, and is not just a list of names, a quotation or an amount such as `5 MiB`.
fn is_prose(value: &str) -> bool {
    let is_word = |word: &str| word.len() > 2 && word.bytes().all(|byte| byte.is_ascii_lowercase());
    let mut unquoted = value.split(['`', '"']).step_by(2);
    value.replace(", ", "").contains(' ') && unquoted.any(|part| part.split(' ').any(is_word))
}
