//! Turns any text into ASCII identifiers that are unique in a scope.

use std::collections::{HashMap, HashSet};

/// Java puts the name of a class into the name of a file.
const NAME_BYTES_MAX: usize = 80;

/// Lowercase words of ASCII letters and digits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Name(Vec<String>);

impl Name {
    /// Splits text at punctuation and at capitals. A letter outside ASCII becomes its code point.
    pub(crate) fn of(text: &str) -> Self {
        let letters: Vec<char> = text.chars().take(4 * NAME_BYTES_MAX).collect();
        let is_punctuation = !letters.iter().any(|it| it.is_alphanumeric());
        let mut words = vec![String::new()];
        for (at, &letter) in letters.iter().enumerate() {
            if letter.is_ascii_alphanumeric() {
                let follows_capital = at > 0 && letters[at - 1].is_ascii_uppercase();
                let precedes_small = letters.get(at + 1).is_some_and(char::is_ascii_lowercase);
                if letter.is_ascii_uppercase() && (!follows_capital || precedes_small) {
                    words.push(String::new());
                }
                words.last_mut().expect("there is a word").push(letter.to_ascii_lowercase());
                continue;
            }
            if is_punctuation || letter.is_alphanumeric() {
                words.push(format!("u{:04x}", u32::from(letter)));
            }
            words.push(String::new());
        }
        words.retain(|word| !word.is_empty());
        Self(words)
    }

    pub(crate) fn join(&self, other: &Self) -> Self {
        Self([&self.0[..], &other.0].concat())
    }

    pub(crate) fn and(&self, text: &str) -> Self {
        self.join(&Self::of(text))
    }

    /// `OrderId`
    pub(crate) fn pascal(&self) -> String {
        self.0.iter().map(|word| word[..1].to_ascii_uppercase() + &word[1..]).collect()
    }

    /// `orderId`
    pub(crate) fn camel(&self) -> String {
        let pascal = self.pascal();
        pascal[..1].to_ascii_lowercase() + &pascal[1..]
    }

    /// `order_id`
    pub(crate) fn snake(&self) -> String {
        self.0.join("_")
    }

    /// `ORDER_ID`
    pub(crate) fn screaming(&self) -> String {
        self.snake().to_ascii_uppercase()
    }

    /// Shortens the name, and makes it begin with a letter.
    fn valid(&self) -> Self {
        let mut room = NAME_BYTES_MAX;
        let shorten = |word: &String| {
            let part = &word[..word.len().min(room)];
            room -= part.len();
            (!part.is_empty()).then(|| part.to_owned())
        };
        let name = Self(self.0.iter().map_while(shorten).collect());
        match name.0.first() {
            None => Self::of("empty"),
            Some(word) if word.as_bytes()[0].is_ascii_digit() => Self::of("n").join(&name),
            Some(_) => name,
        }
    }
}

/// Names that differ in every spelling, even if case is ignored.
#[derive(Debug, Clone, Default)]
pub(crate) struct Scope {
    taken: HashSet<String>,
    /// The last number that was appended to a name.
    numbers: HashMap<String, usize>,
}

impl Scope {
    /// `reserved` has lowercase names, separated by spaces.
    pub(crate) fn new(reserved: &str) -> Self {
        let taken = reserved.split_whitespace().map(str::to_owned).collect();
        Self { taken, numbers: HashMap::new() }
    }

    /// Returns the name, with a number if it is taken.
    pub(crate) fn claim(&mut self, wanted: &Name) -> Name {
        let wanted = wanted.valid();
        let mut name = wanted.clone();
        while !self.taken.insert(name.0.concat()) {
            let number = self.numbers.entry(wanted.0.concat()).or_insert(1);
            *number += 1;
            name = wanted.and(&number.to_string());
        }
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_becomes_a_distinct_identifier() {
        let mut scope = Scope::new("class");
        for (text, expected) in [
            ("userId", "userId"),
            ("user_id", "userId2"),
            ("USERID", "userid3"),
            ("userId2", "userId22"),
            ("HTTPServer-v2", "httpServerV2"),
            ("3d", "n3d"),
            ("订单", "u8ba2U5355"),
            ("<=", "u003cU003d"),
            ("", "empty"),
            ("Class", "class2"),
            (&"x".repeat(500), &"x".repeat(80)),
        ] {
            assert_eq!(scope.claim(&Name::of(text)).camel(), expected);
        }
    }
}
