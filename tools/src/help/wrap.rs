//! Wraps a help page at the width of the terminal. Unlike Clap's wrapping, this keeps examples ready to copy.

use std::os::fd::RawFd;

/// A description that would be narrower than this continues at [`NARROW_INDENT`].
const DESCRIPTION_COLUMNS_MIN: usize = 30;
const NARROW_INDENT: usize = 10;

/// The width of the terminal behind a file descriptor, or `None` if it is no terminal.
#[expect(unsafe_code, reason = "the standard library does not report the size of a terminal")]
pub(super) fn columns(descriptor: RawFd) -> Option<usize> {
    let mut size = libc::winsize { ws_row: 0, ws_col: 0, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: this request writes one `winsize`, and the pointer refers to one.
    let status = unsafe { libc::ioctl(descriptor, libc::TIOCGWINSZ, &raw mut size) };
    (status == 0 && size.ws_col > 0).then_some(size.ws_col.into())
}

pub(super) fn page(text: &str, columns: usize) -> String {
    let (prose, examples) = text.split_at(text.rfind("Examples:").unwrap_or(text.len()));
    let lines = Vec::from_iter(prose.split('\n').map(|text| line(text, columns)));
    lines.join("\n") + examples
}

/// Wraps one line. The description of a flag or command continues in its own column.
fn line(text: &str, columns: usize) -> String {
    let content = text.trim_start();
    let description = content.split_once("  ").map_or(content, |(_, rest)| rest.trim_start());
    let head = &text[..text.len() - description.len()];
    let is_narrow = width(head) + DESCRIPTION_COLUMNS_MIN > columns;
    let indent = if is_narrow { NARROW_INDENT.min(width(head)) } else { width(head) };

    let mut wrapped = head.to_owned();
    let mut column = width(head);
    for (index, word) in description.split(' ').enumerate() {
        let gap = usize::from(index > 0);
        if column + gap + width(word) > columns && column > indent {
            wrapped = format!("{}\n{:indent$}", wrapped.trim_end(), "");
            column = indent;
        } else if index > 0 {
            wrapped.push(' ');
            column += 1;
        }
        wrapped.push_str(word);
        column += width(word);
    }
    wrapped
}

/// The number of characters, without the escape sequences that set a style.
fn width(text: &str) -> usize {
    let mut parts = text.split('\x1b');
    let first = parts.next().unwrap_or_default();
    let others = parts.map(|part| part.split_once('m').map_or(part, |(_, visible)| visible));
    others.chain([first]).map(|part| part.chars().count()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_description_continues_in_its_column_and_examples_stay_whole() {
        let text = "Include the topics of the system and of retries";
        for (given, expected) in [
            (format!("{text}\n\n"), "Include the topics of the system and of\nretries\n\n"),
            (
                format!("  \x1b[1m--all\x1b[0m  {text}"),
                "  \x1b[1m--all\x1b[0m  Include the topics of the\n         system and of retries",
            ),
            (
                format!("      --a-flag-with-a-long-name <N>  {text}"),
                "      --a-flag-with-a-long-name <N>\n          Include the topics of the\n          system and of retries",
            ),
            (
                format!("Examples:\n  {text}"),
                "Examples:\n  Include the topics of the system and of retries",
            ),
        ] {
            assert_eq!(page(&given, 40), expected);
        }
    }
}
