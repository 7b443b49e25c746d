//! Stock configuration files, read as leniently as stock servers read them.

use std::path::Path;

use protocol::java_properties::{self, Line};

use crate::http;

/// The size limit for a configuration file. The largest stock file has about 20 KiB.
pub const FILE_BYTES_MAX: u64 = 4 << 20;

/// A validation error, and the key that caused it.
#[derive(Debug)]
pub struct Refused<E> {
    pub key: Option<String>,
    /// Whether the value is an invalid boolean. Stock servers treat every value except `true` as false.
    pub is_flag: bool,
    pub error: E,
}

/// The settings of a file, without the lines that a stock server ignores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Accepted {
    pub pairs: Vec<(String, String)>,
    /// A message for each line that was ignored or treated as false.
    pub notes: Vec<String>,
}

/// Reads and decodes a configuration file of at most [`FILE_BYTES_MAX`] bytes.
pub fn text_of(path: &Path) -> std::io::Result<String> {
    let bytes = std::fs::metadata(path)?.len();
    if bytes > FILE_BYTES_MAX {
        let remark = format!(
            "the file has {bytes} bytes; the limit for a configuration file is {FILE_BYTES_MAX}"
        );
        return Err(std::io::Error::new(std::io::ErrorKind::FileTooLarge, remark));
    }
    Ok(protocol::text::decode_properties(&std::fs::read(path)?)?.into_owned())
}

/// Parses a properties file and validates it with `check`. A line that `check` rejects is ignored with a note, and an
/// invalid boolean is treated as false. The error is returned instead if [`protects`] or `promises` is true for the
/// line. `promises` selects the keys that affect durability, the location of data or the number of replicas.
pub fn read<E: std::fmt::Display>(
    text: &str,
    check: impl Fn(&[(String, String)]) -> Result<(), Refused<E>>,
    promises: impl Fn(&str) -> bool,
) -> Result<Accepted, E> {
    let mut notes = Vec::new();
    let mut lines = java_properties::lines(text);
    for line in &mut lines {
        line.value = cleaned(&line.value).to_owned();
    }
    // Each iteration removes one line or sets its value to false, so the loop terminates.
    loop {
        let pairs = pairs_of(&lines);
        // These keys belong to the process, so the role does not validate them.
        let of_process = [http::PORT_KEY, http::ADDRESS_KEY];
        let of_role = |(key, _): &&(String, String)| !of_process.contains(&key.as_str());
        let tried: Vec<_> = pairs.iter().filter(of_role).cloned().collect();
        let Err(Refused { key, is_flag, error }) = check(&tried) else {
            return Ok(Accepted { pairs, notes });
        };
        let at = key.and_then(|key| lines.iter().rposition(|line| line.key == key));
        let Some(at) = at.filter(|at| !promises(&lines[*at].key)) else { return Err(error) };
        let Line { number, key, value } = &mut lines[at];
        if protects(key, value) {
            return Err(error);
        }
        if is_flag && value != "false" {
            notes.push(format!("line {number}: {error}; treating it as false"));
            "false".clone_into(value);
        } else {
            notes.push(format!("line {number}: {error}; ignored"));
            lines.remove(at);
        }
    }
}

/// Whether a setting, possibly misspelt, restricts access.
/// Such a setting is never ignored, because the process would then be less protected than its file specifies.
pub fn protects(key: &str, value: &str) -> bool {
    const FAMILIES: [&str; 4] = ["auth", "tls", "listener", "quota"];
    const KEYS: [&str; 11] = [
        "auth.enabled",
        "authenticationEnabled",
        "authorizationEnabled",
        "aclEnable",
        "enableACL",
        "bindAddress",
        "useTLS",
        "tls.enable",
        "tls.server.mode",
        "tlsCertPath",
        "tlsKeyPath",
    ];
    const TYPOS_MAX: usize = 2;
    if value.eq_ignore_ascii_case("false") {
        // A false value requests no protection, but `auth.enabled=false` may contradict a key that does.
        return key == auth::ONE_SWITCH;
    }
    // Stock servers take some of these keys as JVM options.
    let key = key.trim_start_matches("-D").to_lowercase();
    let family = key.split(|letter: char| !letter.is_alphabetic()).find(|word| !word.is_empty());
    family.is_some_and(|family| FAMILIES.contains(&family))
        || KEYS.iter().any(|known| strsim::levenshtein(&key, &known.to_lowercase()) <= TYPOS_MAX)
}

fn pairs_of(lines: &[Line]) -> Vec<(String, String)> {
    lines.iter().map(|line| (line.key.clone(), line.value.clone())).collect()
}

/// Removes a trailing comment from a value, and the `%` from a percentage.
fn cleaned(value: &str) -> &str {
    let comment = value.match_indices('#').map(|(at, _)| at);
    let mut comment = comment.filter(|&at| value[..at].ends_with([' ', '\t']));
    let value = comment.next().map_or(value, |at| &value[..at]).trim();
    let number = value.strip_suffix('%').map(str::trim_end);
    number.filter(|number| number.parse::<u8>().is_ok()).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pairs: &[(String, String)]) -> Result<(), Refused<String>> {
        for (key, value) in pairs {
            let refused = |is_flag, error: &str| {
                Err(Refused { key: Some(key.clone()), is_flag, error: error.to_owned() })
            };
            match key.as_str() {
                "ratio" | "copies" if value.parse::<i32>().is_err() => {
                    return refused(false, "not a number");
                }
                "order" if value != "true" && value != "false" => {
                    return refused(true, "neither true nor false");
                }
                "ratio" | "copies" | "order" | "flush" => {}
                _ => return refused(false, "unknown"),
            }
        }
        Ok(())
    }

    #[test]
    fn what_stock_passes_over_is_noted_by_line_and_promises_are_kept() {
        let read = |text| read(text, check, |key| key == "copies");
        let accepted =
            read("ratio=75%\n# c\nflush=SYNC_FLUSH  # really\nwarm=1\norder=yes").unwrap();
        let pairs = [("ratio", "75"), ("flush", "SYNC_FLUSH"), ("order", "false")];
        assert_eq!(accepted.pairs, pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        assert_eq!(
            accepted.notes,
            ["line 4: unknown; ignored", "line 5: neither true nor false; treating it as false"]
        );
        assert_eq!(read("copies=two").unwrap_err(), "not a number");
        assert_eq!(read("flush=a#b").unwrap().pairs[0].1, "a#b");
    }
}
