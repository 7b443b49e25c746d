//! Values in YAML.

use std::fmt::Write as _;

use super::piece::{Kind, Piece, UnfitValue, sample, split_inclusive};

const UNFIT: UnfitValue = UnfitValue(
    "this value needs escapes that YAML has only inside double quotes; put the scalar in double quotes",
);

/// The state of a reader after some literal text.
#[derive(Default)]
struct Position {
    quote: Option<char>,
    /// Whether the current scalar already has text.
    is_in_scalar: bool,
    /// The number of open brackets and braces.
    depth: usize,
    /// Whether a block scalar begins on the next line.
    opens_block: bool,
}

pub(super) fn write(pieces: &[Piece<'_>], out: &mut String) -> Result<(), UnfitValue> {
    let mut position = Position::default();
    let mut block_indent = None;
    for line in split_inclusive(pieces, '\n') {
        let sample = sample(&line);
        if sample.trim().is_empty() {
            out.push_str(&sample);
            continue;
        }
        let indent = sample.len() - sample.trim_start_matches(' ').len();
        if std::mem::take(&mut position.opens_block) {
            block_indent = Some(indent.max(1));
        }
        block_indent = block_indent.filter(|block| indent >= *block);
        for (at, piece) in line.iter().enumerate() {
            match (piece.is_literal(), block_indent) {
                (true, Some(_)) => out.push_str(piece.text),
                (true, None) => {
                    position.read(piece.text);
                    out.push_str(piece.text);
                }
                (false, Some(_)) if piece.text.replace(['\n', '\t'], "").contains(needs_escape) => {
                    return Err(UNFIT);
                }
                (false, Some(_)) => {
                    out.push_str(&piece.text.replace('\n', &format!("\n{}", &sample[..indent])));
                }
                (false, None) => position.write_value(*piece, line.get(at + 1), out)?,
            }
        }
    }
    Ok(())
}

impl Position {
    /// `text` is a part of one line.
    fn read(&mut self, text: &str) {
        let mut characters = text.chars().peekable();
        let mut previous = '0';
        while let Some(character) = characters.next() {
            let is_before_space = characters.peek().is_some_and(|it| it.is_whitespace());
            let may_open = !self.is_in_scalar;
            match (self.quote, character) {
                (Some('"'), '\\') => _ = characters.next(),
                (Some(quote), _) => self.quote = Some(quote).filter(|it| *it != character),
                (None, '"' | '\'') if may_open => self.quote = Some(character),
                (None, '#') if may_open || previous == ' ' => {
                    self.is_in_scalar = !text.ends_with('\n');
                    return;
                }
                (None, '[' | '{') if may_open => self.depth += 1,
                (None, ']' | '}') if self.depth > 0 => self.depth -= 1,
                (None, ',') if self.depth > 0 => self.is_in_scalar = false,
                (None, ':') if is_before_space || may_open => self.is_in_scalar = false,
                (None, '\n') => self.is_in_scalar = false,
                (None, '-') if may_open && is_before_space => {}
                (None, ' ' | '\t' | '\r') => {}
                (None, '|' | '>') if may_open => self.opens_block = true,
                (None, _) => self.is_in_scalar = true,
            }
            previous = character;
        }
    }

    fn write_value(
        &mut self,
        value: Piece<'_>,
        next: Option<&Piece<'_>>,
        out: &mut String,
    ) -> Result<(), UnfitValue> {
        let text = value.text;
        let ends_scalar = next.is_none_or(|next| {
            let rest = next.text.trim_start();
            let is_flow_end = self.depth > 0 && rest.starts_with([',', ']', '}']);
            next.is_literal()
                && (next.text.trim_start_matches([' ', '\r']) == "\n"
                    || rest.starts_with(": ")
                    || is_flow_end)
        });
        match self.quote {
            Some('"') => escape(text, out),
            Some(_) if text.contains(needs_escape) => return Err(UNFIT),
            Some(_) => out.push_str(&text.replace('\'', "''")),
            None if self.is_plain(text) => out.push_str(text),
            None if self.is_in_scalar || !ends_scalar => return Err(UNFIT),
            None if value.kind == Kind::Json => out.push_str(&text.replace(['\r', '\n'], " ")),
            None => {
                out.push('"');
                escape(text, out);
                out.push('"');
            }
        }
        self.is_in_scalar |= self.quote.is_none() && !text.is_empty();
        Ok(())
    }

    /// Whether the text has no special meaning here.
    fn is_plain(&self, text: &str) -> bool {
        let is_indicator = text.starts_with(|it: char| " ?:,[]{}&*!|>'\"%@`".contains(it))
            || text.starts_with("...")
            || text.strip_prefix('-').is_some_and(|it| !it.starts_with(char::is_alphanumeric));
        let ends_scalar = text.contains(needs_escape)
            || text.contains(": ")
            || text.contains(" #")
            || text.starts_with('#')
            || text.ends_with(':')
            || self.depth > 0 && text.contains([',', '[', ']', '{', '}']);
        !ends_scalar && (self.is_in_scalar || !is_indicator)
    }
}

/// Readers of YAML 1.1 also end a line at the last two characters.
fn needs_escape(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}' | '\u{2029}')
}

fn escape(text: &str, out: &mut String) {
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\n' => out.push_str("\\n"),
            _ if needs_escape(character) => _ = write!(out, "\\u{:04x}", u32::from(character)),
            _ => out.push(character),
        }
    }
}
