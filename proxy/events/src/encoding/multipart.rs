//! Values in the headers and the contents of the parts of a multipart body.

use super::header;
use super::piece::{Piece, UnfitValue, sample, split_inclusive};

/// Multipart bodies inside one another.
const DEPTH_MAX: usize = 8;

/// Writes the content of a part, given its content type and its depth.
type WriteBody = fn(&str, &[Piece<'_>], usize, &mut String) -> Result<(), UnfitValue>;

pub(super) fn write(
    content_type: &str,
    pieces: &[Piece<'_>],
    depth: usize,
    write_body: WriteBody,
    out: &mut String,
) -> Result<(), UnfitValue> {
    if depth >= DEPTH_MAX {
        return Err(UnfitValue("multipart bodies can be nested at most 8 levels deep"));
    }
    let lines = split_inclusive(pieces, '\n');
    let delimiter = delimiter(content_type, pieces);
    // A template and its content type can take the boundary from the same field of the event.
    let is_delimiter = |line: &[Piece<'_>]| {
        line.first().is_some_and(|it| it.is_literal() && it.text.starts_with("--"))
            && line.iter().map(|it| it.text).collect::<String>().starts_with(&delimiter)
    };
    for part in lines.chunk_by(|_, next| !is_delimiter(next)) {
        let start = out.len();
        let head_lines = match is_delimiter(&part[0]) {
            true => part.iter().position(|it| sample(it).trim().is_empty()).unwrap_or(part.len()),
            false => 0,
        };
        let (head, content) = part.split_at(head_lines);
        let part_type = write_head(head, out)?;
        write_content(&part_type, content, depth, write_body, out)?;
        let mut written = out[start..].split(['\r', '\n']).skip(usize::from(head_lines > 0));
        if written.any(|line| line.starts_with(&delimiter)) {
            return Err(UnfitValue(
                "a value in a multipart body must not have a line that begins with the boundary; use a long, random \
                 boundary",
            ));
        }
    }
    Ok(())
}

/// The text that begins each part. Without the parameter `boundary`, receivers take it from the first line.
fn delimiter(content_type: &str, pieces: &[Piece<'_>]) -> String {
    let mut parameters = content_type.split(';').filter_map(|it| it.split_once('='));
    match parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("boundary")) {
        Some((_, boundary)) => format!("--{}", boundary.trim().trim_matches('"')),
        None => {
            let sample = sample(pieces);
            sample.lines().find(|it| it.starts_with("--")).unwrap_or("--").trim_end().to_owned()
        }
    }
}

/// Writes the delimiter and the headers of a part, and returns its content type.
fn write_head(lines: &[Vec<Piece<'_>>], out: &mut String) -> Result<String, UnfitValue> {
    let mut content_type = String::new();
    for line in lines {
        if line.iter().any(|it| !it.is_literal() && it.text.contains(char::is_control)) {
            return Err(UnfitValue(
                "a value in the header of a part must not contain line breaks or other control characters",
            ));
        }
        let start = out.len();
        header::write("", line, out);
        if let Some((name, value)) = out[start..].split_once(':')
            && name.eq_ignore_ascii_case("content-type")
        {
            value.trim().clone_into(&mut content_type);
        }
    }
    Ok(content_type)
}

/// Writes the empty line after the headers, the content, and the line break that belongs to the next delimiter.
fn write_content(
    content_type: &str,
    lines: &[Vec<Piece<'_>>],
    depth: usize,
    write_body: WriteBody,
    out: &mut String,
) -> Result<(), UnfitValue> {
    let Some((empty, lines)) = lines.split_first() else { return Ok(()) };
    out.extend(empty.iter().map(|it| it.text));
    let mut content = lines.concat();
    let mut line_break = "";
    if let Some(last) = content.last_mut().filter(|it| it.is_literal()) {
        let text = last.text.strip_suffix('\n').map(|it| it.strip_suffix('\r').unwrap_or(it));
        (last.text, line_break) = last.text.split_at(text.unwrap_or(last.text).len());
    }
    write_body(content_type, &content, depth + 1, out)?;
    out.push_str(line_break);
    Ok(())
}
