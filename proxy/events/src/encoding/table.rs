//! Values in comma-separated and tab-separated tables.

use super::piece::{Piece, UnfitValue, sample};

/// Files of the type `text/csv` use all of these. Of equally frequent ones, the last is chosen.
const DELIMITERS: [char; 4] = ['|', '\t', ';', ','];

/// The field that is being written.
#[derive(Default)]
struct Field {
    text: String,
    /// Whether the template begins the field with a quote.
    has_quotes: bool,
    is_inside_quotes: bool,
    /// Whether a value requires quotes that the template lacks.
    needs_quotes: bool,
}

pub(super) fn write_csv(pieces: &[Piece<'_>], out: &mut String) -> Result<(), UnfitValue> {
    let unquoted: String = sample(pieces).split('"').step_by(2).collect();
    let delimiter = DELIMITERS.into_iter().max_by_key(|it| unquoted.matches(*it).count());
    let delimiter = delimiter.unwrap_or(',');
    let mut field = Field::default();
    for piece in pieces {
        if !piece.is_literal() {
            field.push_value(piece.text, delimiter)?;
            continue;
        }
        for character in piece.text.chars() {
            if !field.is_inside_quotes && [delimiter, '\r', '\n'].contains(&character) {
                std::mem::take(&mut field).write(out);
                out.push(character);
                continue;
            }
            if character == '"' && (field.has_quotes || field.text.is_empty()) {
                field.has_quotes = true;
                field.is_inside_quotes = !field.is_inside_quotes;
            }
            field.text.push(character);
        }
    }
    field.write(out);
    Ok(())
}

impl Field {
    fn push_value(&mut self, value: &str, delimiter: char) -> Result<(), UnfitValue> {
        if self.is_inside_quotes {
            self.text.push_str(&value.replace('"', "\"\""));
            return Ok(());
        }
        self.needs_quotes |= value.contains([delimiter, ',', '"', '\r', '\n']);
        if self.needs_quotes && self.has_quotes {
            return Err(UnfitValue(
                "a value after the closing quote of a CSV field must not contain delimiters, quotes or line breaks",
            ));
        }
        self.text.push_str(value);
        Ok(())
    }

    fn write(self, out: &mut String) {
        if self.needs_quotes {
            out.extend(["\"", &self.text.replace('"', "\"\""), "\""]);
        } else {
            out.push_str(&self.text);
        }
    }
}

/// This format has neither quotes nor escapes.
pub(super) fn write_tsv(pieces: &[Piece<'_>], out: &mut String) -> Result<(), UnfitValue> {
    if pieces.iter().any(|it| !it.is_literal() && it.text.contains(['\t', '\r', '\n'])) {
        return Err(UnfitValue(
            "a value in a tab-separated body must not contain tabs or line breaks; use `text/csv`",
        ));
    }
    out.extend(pieces.iter().map(|it| it.text));
    Ok(())
}
