//! Encodes the values of a template for their position in a body or a header, so that an event cannot change the
//! structure that the author of the template has written.

mod form;
mod header;
mod json;
mod markup;
mod multipart;
mod piece;
mod script;
mod table;
mod yaml;

use piece::Piece;
pub use piece::{Kind, UnfitValue};

/// The place where the result of a template goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place<'a> {
    /// A body with this content type, which is empty if the body has none.
    Body(&'a str),
    /// The HTTP header with this name.
    Header(&'a str),
}

/// The syntax of a content type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Text,
    Json,
    Form,
    Multipart,
    Xml,
    Html,
    Csv,
    Tsv,
    Yaml,
    Script,
}

impl Syntax {
    fn of(content_type: &str) -> Self {
        let essence = content_type.split(';').next().unwrap_or_default().to_ascii_lowercase();
        let (kind, subtype) = essence.trim().split_once('/').unwrap_or_default();
        let suffix = subtype.rsplit('+').next().unwrap_or_default();
        match suffix.trim_start_matches("x-") {
            _ if kind == "multipart" => Self::Multipart,
            "www-form-urlencoded" => Self::Form,
            "xml" => Self::Xml,
            "html" => Self::Html,
            "csv" | "comma-separated-values" => Self::Csv,
            "tsv" | "tab-separated-values" => Self::Tsv,
            "yaml" | "yml" => Self::Yaml,
            "javascript" | "ecmascript" | "graphql" => Self::Script,
            // This includes `x-ndjson`, `json-seq` and `x-amz-json-1.1`.
            other if other.contains("json") => Self::Json,
            _ => Self::Text,
        }
    }
}

impl Place<'_> {
    /// Whether values that are written as JSON are correctly encoded for this place.
    pub fn accepts_json(self) -> bool {
        let Self::Body(content_type) = self else { return true };
        matches!(
            Syntax::of(content_type),
            Syntax::Text | Syntax::Json | Syntax::Yaml | Syntax::Script
        )
    }

    /// Keeps the meaning of a JSON document, and escapes the characters that a receiver would interpret if the content
    /// type declares a form or markup.
    pub fn protect_json(self, document: String) -> String {
        match self {
            Self::Body(content_type)
                if matches!(
                    Syntax::of(content_type),
                    Syntax::Form | Syntax::Xml | Syntax::Html
                ) =>
            {
                json::without_markup(&document)
            }
            _ => document,
        }
    }
}

/// A template with the values of one event, which are not encoded yet.
#[derive(Debug, Default)]
pub struct Draft {
    text: String,
    /// The kind of each piece, and its end in `text`.
    ends: Vec<(Kind, usize)>,
}

impl Draft {
    pub fn push(&mut self, kind: Kind, text: &str) {
        self.text.push_str(text);
        self.ends.push((kind, self.text.len()));
    }

    /// The literal text and the values, without encoding.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn encode(&self, place: Place<'_>) -> Result<String, UnfitValue> {
        let mut pieces = Vec::with_capacity(self.ends.len());
        let mut start = 0;
        for &(kind, end) in &self.ends {
            pieces.push(Piece { kind, text: &self.text[start..end] });
            start = end;
        }
        let mut out = String::with_capacity(self.text.len());
        match place {
            Place::Body(content_type) => write_body(content_type, &pieces, 0, &mut out)?,
            Place::Header(name) => header::write(name, &pieces, &mut out),
        }
        Ok(out)
    }
}

/// `depth` is the number of multipart bodies around this one.
fn write_body(
    content_type: &str,
    pieces: &[Piece<'_>],
    depth: usize,
    out: &mut String,
) -> Result<(), UnfitValue> {
    let syntax = Syntax::of(content_type);
    // A value without text around it is the whole body. In a table, a line break after it makes it a row.
    let is_table = matches!(syntax, Syntax::Csv | Syntax::Tsv);
    let is_content = |it: &&Piece<'_>| {
        !it.is_literal() || !(if is_table { it.text } else { it.text.trim() }).is_empty()
    };
    if pieces.iter().filter(is_content).count() <= 1 {
        out.extend(pieces.iter().map(|it| it.text));
        return Ok(());
    }
    match syntax {
        Syntax::Json if json::begins(pieces) => out.extend(json::encode(pieces)),
        Syntax::Text if json::is_document(pieces) => out.extend(json::encode(pieces)),
        Syntax::Json | Syntax::Text => out.extend(pieces.iter().map(|it| it.text)),
        Syntax::Form => form::write(pieces, out),
        Syntax::Multipart => multipart::write(content_type, pieces, depth, write_body, out)?,
        Syntax::Xml | Syntax::Html => markup::write(pieces, syntax == Syntax::Html, out)?,
        Syntax::Csv => table::write_csv(pieces, out)?,
        Syntax::Tsv => table::write_tsv(pieces, out)?,
        Syntax::Yaml => yaml::write(pieces, out)?,
        Syntax::Script => script::write(pieces, out),
    }
    Ok(())
}

#[cfg(test)]
mod tests;
