//! Reads a secret from standard input or a file, because all users of a machine see an argument.
//!
//! The input is one line with the secret, or a pair of keys as in the broker's `first-user.txt`.

use std::fs::File;
use std::io::{BufRead, BufReader, IsTerminal as _, Read as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use protocol::text;

use crate::failure::Failure;
use crate::progress;
use crate::publish::lines::as_utf8;
use crate::terminal::notice;

const INPUT_BYTES_MAX: u64 = 64 * 1024;
/// The labels of the keys in `first-user.txt`, and in the output of `ferromq context login --print`.
const ACCESS_KEY: [&str; 2] = ["accessKey: ", "FERROMQ_ACCESS_KEY="];
const SECRET_KEY: [&str; 2] = ["secretKey: ", "FERROMQ_SECRET_KEY="];

/// Reads the secret of a `user`. A pair of keys must belong to that user.
pub(crate) fn read(user: Option<&str>) -> Result<String, Failure> {
    if std::io::stdin().is_terminal() {
        notice("Type the password or secret key and press Enter:");
    }
    progress::prompting(|| parse(std::io::stdin().lock(), "standard input", user))
}

/// Like [`read`], from a file.
pub(crate) fn read_file(path: &Path, user: &str) -> Result<String, Failure> {
    parse(BufReader::new(File::open(path)?), "the file", Some(user))
}

/// The access key, if standard input is a file with a pair of keys. It consumes nothing, because a script may be reading
/// its own lines from there.
pub(crate) fn offered_access_key() -> Option<String> {
    let file = File::from(std::io::stdin().as_fd().try_clone_to_owned().ok()?);
    file.metadata().ok().filter(std::fs::Metadata::is_file)?;

    let mut start = [0; 4096];
    let length = file.read_at(&mut start, 0).ok()?;
    access_key(&next_line(&mut as_utf8(&start[..length]).ok()?).ok()?).map(str::to_owned)
}

/// The access key of a text that begins with a pair of keys.
pub(crate) fn access_key(text: &str) -> Option<&str> {
    labelled(text.lines().next()?, ACCESS_KEY)
}

fn labelled<'a>(line: &'a str, labels: [&str; 2]) -> Option<&'a str> {
    let value = labels.iter().find_map(|label| line.strip_prefix(label))?;
    Some(value.trim().trim_matches(['"', '\'']))
}

/// `source` names the input in errors.
fn parse(input: impl BufRead, source: &str, user: Option<&str>) -> Result<String, Failure> {
    let wrong = |text: String| Err(Failure::Wrong(text));
    let mut input = as_utf8(input)?.take(INPUT_BYTES_MAX);
    let mut line = next_line(&mut input)?;

    if let Some(owner) = access_key(&line).map(str::to_owned) {
        if let Some(user) = user.filter(|user| *user != owner) {
            return wrong(format!("{source} has the keys of the user {owner}, not of {user}"));
        }
        line = next_line(&mut input)?;
        if labelled(&line, SECRET_KEY).is_none() {
            return wrong(format!(
                "{source} has an access key, but no secret key on the next line"
            ));
        }
    }
    if input.limit() == 0 {
        return wrong(format!(
            "a secret must be shorter than {INPUT_BYTES_MAX} bytes; check the input"
        ));
    }

    let plain = line.trim_end_matches(['\r', '\n']);
    match labelled(&line, SECRET_KEY).unwrap_or(plain) {
        "" => wrong(format!(
            "expected a password or secret key on the first line of {source}, but the line is empty"
        )),
        secret => Ok(secret.to_owned()),
    }
}

/// Only one line is read, because a terminal or a script may supply more input later.
fn next_line(input: &mut impl BufRead) -> std::io::Result<String> {
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line)?;
    Ok(text::decode(&line)?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_in_utf_16_is_read_whole() {
        let saved = Vec::from_iter("\u{feff}s3\r\n".encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(parse(&saved[..], "the input", None).unwrap(), "s3");
    }

    #[test]
    fn the_secret_is_a_line_or_part_of_a_pair_of_keys() {
        let long = "x".repeat(70_000);
        for (input, expected) in [
            (" a b \r\nmore", Ok(" a b ")),
            ("\u{feff}plain", Ok("plain")),
            ("accessKey: admin\nsecretKey: s3\n", Ok("s3")),
            ("\u{feff}accessKey: 'admin'\r\nsecretKey: \"s3\"\r\n", Ok("s3")),
            ("FERROMQ_ACCESS_KEY=admin\nFERROMQ_SECRET_KEY=s3\n", Ok("s3")),
            ("secretKey: s3\n", Ok("s3")),
            ("accessKey: ann\nsecretKey: s3\n", Err("the user ann, not of admin")),
            ("accessKey: admin\n", Err("no secret key")),
            ("\n", Err("the line is empty")),
            (long.as_str(), Err("shorter than 65536 bytes")),
        ] {
            match (parse(input.as_bytes(), "the input", Some("admin")), expected) {
                (Ok(secret), Ok(expected)) => assert_eq!(secret, expected),
                (Err(error), Err(words)) => assert!(error.to_string().contains(words), "{error}"),
                (result, _) => panic!("{input:.40}: {result:?}"),
            }
        }
    }
}
