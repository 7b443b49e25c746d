//! One row of the tables: a code, an English format string and its Chinese text.

/// A template with fewer letters, such as `{} is {}`, also fits sentences of other programs.
const SPECIFIC_LETTERS_MIN: usize = 12;
/// A value that the Chinese text omits is only grammar, such as `s` or `are`.
const OMITTED_BYTES_MAX: usize = 20;
/// The characters beside which one value can end and the next begin, if no fixed text is between them.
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
    /// `{#}`.
    Number,
    /// `{_}`: one word, which is never translated.
    Name,
    /// `{.}`: a notice that ends with a full stop.
    Sentence,
    /// A name, or a notice of several words.
    Phrase,
    /// A notice, also if it is one word.
    Word,
    Omitted,
}

impl Template {
    /// The templates of a row. A fragment such as `; try again` also gets one for the text that it is added to.
    pub(crate) fn parse(row: &'static str) -> Vec<Self> {
        let [code, english, chinese] = Vec::from_iter(row.split('\t'))[..] else {
            return Vec::new();
        };
        let plain = Self::new(code, english, chinese);
        let extended = if english.starts_with([' ', ',', ';', '.']) {
            let next = |number: usize| Some(format!("${}", number + 2));
            Some(Self::new(code, &format!("{{}}{english}"), &format!("$1{}", fill(chinese, next))))
        } else if english.ends_with(' ') {
            let number = plain.holes.len() + 1;
            Some(Self::new(code, &format!("{english}{{}}"), &format!("{chinese}${number}")))
        } else {
            None
        };
        std::iter::once(plain).chain(extended).collect()
    }

    fn new(code: &'static str, english: &str, chinese: &str) -> Self {
        let (pieces, markers) = split(&english.replace("\\n", "\n"));
        let letters = pieces.concat().bytes().filter(u8::is_ascii_alphabetic).count();

        let mut holes = Vec::new();
        let mut backticks = 0;
        for (index, marker) in markers.into_iter().enumerate() {
            let before = &pieces[index];
            backticks += before.matches('`').count();
            let is_marked = |sign: char| chinese.contains(&format!("{sign}{}", index + 1));
            let role = match marker {
                Some('#') => Role::Number,
                Some('_') => Role::Name,
                Some('.') => Role::Sentence,
                _ if backticks % 2 == 1 => Role::Quoted,
                _ if is_marked('@') => Role::Word,
                _ if is_marked('$') => Role::Phrase,
                _ => Role::Omitted,
            };
            let is_open = !(1..SPECIFIC_LETTERS_MIN).contains(&letters)
                || before.ends_with(": ")
                || before.ends_with('(');
            holes.push(Hole { role, is_open, after: pieces[index + 1].clone() });
        }

        let weight = if letters == 0 { 0 } else { pieces.iter().map(String::len).sum() };
        let start = pieces.into_iter().next().unwrap_or_default();
        Self { code, start, holes, chinese: chinese.replace("\\n", "\n"), weight }
    }

    /// Decides between readings that cover as much text: the template with the higher rank encloses the other.
    /// One that begins with a value ranks lowest, because that value could take in all that precedes it.
    pub(crate) fn rank(&self) -> u8 {
        let second = self.pieces().nth(1).unwrap_or_default();
        if !self.start.is_empty() {
            2
        } else if ["; ", ": ", ". "].iter().any(|end| second.starts_with(end)) {
            3
        } else {
            u8::from(self.weight == 0)
        }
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

    pub(crate) fn in_chinese(&self, values: &[String]) -> String {
        fill(&self.chinese, |index| values.get(index).cloned())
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
            let ends = text.match_indices(SEPARATORS).flat_map(|(at, _)| [at, at + 1]);
            Vec::from_iter([text.len(), 0].into_iter().chain(ends).map(|end| &text[..end]))
        } else {
            Vec::from_iter(text.match_indices(self.after.as_str()).map(|(at, _)| &text[..at]))
        };
        values.retain(|value| match self.role {
            Role::Quoted => !value.contains('`'),
            Role::Number => value.parse::<f64>().is_ok(),
            Role::Name => !value.is_empty() && !value.contains(' '),
            Role::Sentence => value.ends_with('.'),
            Role::Omitted => value.len() <= OMITTED_BYTES_MAX,
            Role::Phrase | Role::Word => is_last || value.matches('`').count().is_multiple_of(2),
        });
        values
    }

    /// Whether the value can be a notice itself.
    pub(crate) fn is_translated(&self, value: &str) -> bool {
        matches!(self.role, Role::Word | Role::Sentence)
            || self.role == Role::Phrase && value.contains(' ')
    }

    /// Whether the value can stay as it is.
    pub(crate) fn takes_unknown(&self, value: &str) -> bool {
        self.is_open || !self.is_translated(value) || !is_prose(value)
    }
}

/// Replaces `$1` or `@1` in a Chinese text by the value with the index 0, and so on.
fn fill(chinese: &str, value: impl Fn(usize) -> Option<String>) -> String {
    let mut text = String::new();
    let mut chars = chinese.chars().peekable();
    while let Some(sign) = chars.next() {
        let digit = chars.peek().filter(|_| matches!(sign, '$' | '@'));
        let index = digit.and_then(|digit| (digit.to_digit(10)? as usize).checked_sub(1));
        match index.and_then(&value) {
            Some(found) => {
                text.push_str(&found);
                chars.next();
            }
            None => text.push(sign),
        }
    }
    text
}

/// Splits a format string into its fixed parts, and the markers inside the braces between them.
fn split(english: &str) -> (Vec<String>, Vec<Option<char>>) {
    let mut pieces = Vec::new();
    let mut markers = Vec::new();
    let mut piece = String::new();
    let mut chars = english.chars().peekable();
    while let Some(char) = chars.next() {
        let is_escaped = matches!(char, '{' | '}') && chars.next_if_eq(&char).is_some();
        if char == '{' && !is_escaped {
            markers.push(chars.next_if(|marker| *marker != '}'));
            chars.next();
            pieces.push(std::mem::take(&mut piece));
        } else {
            piece.push(char);
        }
    }
    pieces.push(piece);
    (pieces, markers)
}

/// Whether a value has English words, and is not just a list of names, a quotation or an amount such as `5 MiB`.
fn is_prose(value: &str) -> bool {
    let is_word = |word: &str| word.len() > 2 && word.bytes().all(|byte| byte.is_ascii_lowercase());
    let mut unquoted = value.split(['`', '"']).step_by(2);
    value.replace(", ", "").contains(' ') && unquoted.any(|part| part.split(' ').any(is_word))
}
