//! Values in XML and HTML.

use super::piece::{Piece, UnfitValue, open_quote};
use super::script;

/// Ends a CDATA section and begins the next one.
const CDATA_BREAK: &str = "]]><![CDATA[";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    Text,
    /// Inside a tag, with the element's kind of content and the open quote of an attribute.
    Tag(Content, Option<char>),
    Comment,
    Cdata,
    /// Inside an HTML `script`, with the open quote of a string.
    Script(Option<char>),
    Style,
}

/// HTML does not decode character references in scripts and style sheets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Markup,
    Script,
    Style,
}

pub(super) fn write(
    pieces: &[Piece<'_>],
    is_html: bool,
    out: &mut String,
) -> Result<(), UnfitValue> {
    let mut position = Position::Text;
    for piece in pieces {
        if piece.is_literal() {
            let mut rest = piece.text;
            while !rest.is_empty() {
                let (next, bytes) = position.after(rest, is_html);
                (position, rest) = (next, &rest[bytes..]);
            }
            out.push_str(piece.text);
        } else if is_html || piece.text.chars().all(is_xml_character) {
            write_value(*piece, position, out)?;
        } else {
            return Err(UnfitValue(
                "a value in XML must not contain control characters other than tabs and line breaks",
            ));
        }
    }
    Ok(())
}

impl Position {
    /// Reads literal text up to the next change of the position. Returns the new position and the bytes that were read.
    fn after(self, text: &str, is_html: bool) -> (Self, usize) {
        let until = |end: &str, next: Self| match text.find(end) {
            Some(at) => (next, at + end.len()),
            None => (self, text.len()),
        };
        let end_tag = |tag: &str| {
            let at = text.to_ascii_lowercase().find(tag)?;
            Some((Self::Tag(Content::Markup, None), at + tag.len()))
        };
        match self {
            Self::Text => match text.find('<') {
                Some(at) => {
                    let (next, bytes) = Self::opened_by(&text[at + 1..], is_html);
                    (next, at + 1 + bytes)
                }
                None => (self, text.len()),
            },
            Self::Tag(content, Some(quote)) => {
                until(quote.encode_utf8(&mut [0; 4]), Self::Tag(content, None))
            }
            Self::Tag(content, None) => match text.match_indices(['"', '\'', '>']).next() {
                Some((at, ">")) if content == Content::Script => (Self::Script(None), at + 1),
                Some((at, ">")) if content == Content::Style => (Self::Style, at + 1),
                Some((at, ">")) => (Self::Text, at + 1),
                Some((at, quote)) => (Self::Tag(content, quote.chars().next()), at + 1),
                None => (self, text.len()),
            },
            Self::Comment => until("-->", Self::Text),
            Self::Cdata => until("]]>", Self::Text),
            Self::Script(quote) => end_tag("</script").unwrap_or_else(|| {
                (Self::Script(open_quote(text, script::QUOTES, quote)), text.len())
            }),
            Self::Style => end_tag("</style").unwrap_or((self, text.len())),
        }
    }

    /// The position that a `<` opens if `text` follows it, and the bytes of `text` that belong to the opening.
    fn opened_by(text: &str, is_html: bool) -> (Self, usize) {
        let name = text.split(|it: char| it.is_whitespace() || it == '>').next();
        let is_named = |wanted| is_html && name.is_some_and(|it| it.eq_ignore_ascii_case(wanted));
        match text {
            _ if text.starts_with("!--") => (Self::Comment, 3),
            _ if text.starts_with("![CDATA[") && !is_html => (Self::Cdata, 8),
            _ if is_named("script") => (Self::Tag(Content::Script, None), 0),
            _ if is_named("style") => (Self::Tag(Content::Style, None), 0),
            _ if text.starts_with(|it: char| !it.is_alphabetic() && !"/!?_:".contains(it)) => {
                (Self::Text, 0)
            }
            _ => (Self::Tag(Content::Markup, None), 0),
        }
    }
}

fn write_value(value: Piece<'_>, position: Position, out: &mut String) -> Result<(), UnfitValue> {
    let text = value.text;
    let has_only = |marks: &str| text.chars().all(|it| it.is_alphanumeric() || marks.contains(it));
    match position {
        Position::Text | Position::Comment | Position::Tag(_, Some(_)) => {
            escape(text, position, out);
        }
        // After an empty value, the next attribute would become the value of this one.
        Position::Tag(_, None) if has_only("-_.:") && !(text.is_empty() && out.ends_with('=')) => {
            out.push_str(text);
        }
        Position::Tag(_, None) => {
            return Err(UnfitValue(
                "a value inside a tag must consist of letters, digits and `-_.:`; put the value of an attribute in \
                 quotes",
            ));
        }
        Position::Cdata => {
            // The text before and after the value could complete a `]]>`.
            if out.ends_with(']') && text.starts_with([']', '>']) {
                out.push_str(CDATA_BREAK);
            }
            out.push_str(&text.replace("]]>", &format!("]]{CDATA_BREAK}>")));
            if text.ends_with(']') {
                out.push_str(CDATA_BREAK);
            }
        }
        Position::Script(quote) => script::write_value(value, quote.is_some(), out),
        Position::Style if has_only("-_.#%, ") => out.push_str(text),
        Position::Style => {
            return Err(UnfitValue(
                "a value in a style sheet must consist of letters, digits, spaces and `-_.#%,`",
            ));
        }
    }
    Ok(())
}

fn escape(text: &str, position: Position, out: &mut String) {
    let is_attribute = matches!(position, Position::Tag(..));
    for character in text.chars() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            // A parser would normalize these characters.
            '\r' => out.push_str("&#13;"),
            '\n' if is_attribute => out.push_str("&#10;"),
            '\t' if is_attribute => out.push_str("&#9;"),
            '-' if position == Position::Comment => out.push_str("&#45;"),
            _ => out.push(character),
        }
    }
}

fn is_xml_character(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}
