//! Parses options as `mqadmin` does: `-t X`, `-tX`, `--topic X`, `--topic=X`, `-topic X`, and abbreviated long names.

use std::collections::BTreeMap;

/// One option of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Opt {
    pub(super) short: &'static str,
    pub(super) long: &'static str,
    pub(super) takes_value: bool,
    pub(super) required: bool,
}

/// Parses the options of a table row: `t!topic` is required, `c:cluster` is optional, and `l-list` takes no value.
pub(super) fn options(row: &'static str) -> Vec<Opt> {
    let of = |word: &'static str| {
        let at = word.find(['!', ':', '-']).unwrap_or(word.len());
        let (short, rest) = word.split_at(at);
        let takes_value = !rest.starts_with('-');
        let required = rest.starts_with('!');
        Opt { short, long: rest.get(1..).unwrap_or_default(), takes_value, required }
    };
    let mut options: Vec<Opt> = row.split_whitespace().map(of).collect();
    for common in ["h-help", "n:namesrvAddr"].map(of) {
        if !options.iter().any(|it| it.short == common.short) {
            options.push(common);
        }
    }
    options.sort_by_key(|it| (it.name().to_lowercase(), it.name()));
    options
}

impl Opt {
    /// The name that identifies the option in error messages and in [`Given`].
    pub(super) fn name(&self) -> &'static str {
        if self.short.is_empty() { self.long } else { self.short }
    }
}

/// The options that were given, by their names.
pub(super) type Given = BTreeMap<&'static str, String>;

/// Parses a command line. The error is the message to print above the usage.
pub(super) fn parse(known: &[Opt], words: &[String]) -> Result<Given, String> {
    let mut given = Given::new();
    let mut words = words.iter().peekable();
    while let Some(word) = words.next() {
        let Some((option, value)) = find(known, word)? else { continue };
        let value = match value {
            Some(value) => value,
            None if !option.takes_value => String::new(),
            None => {
                let next = words.next_if(|next| !is_option(known, next));
                let next =
                    next.ok_or_else(|| format!("Missing argument for option: {}", option.name()))?;
                unquoted(next).to_owned()
            }
        };
        given.insert(option.name(), value);
    }
    let missing = known.iter().filter(|it| it.required && !given.contains_key(it.name()));
    let missing: Vec<_> = missing.map(Opt::name).collect();
    match missing.len() {
        _ if given.contains_key("h") => Ok(given),
        0 => Ok(given),
        1 => Err(format!("Missing required option: {}", missing[0])),
        _ => Err(format!("Missing required options: {}", missing.join(", "))),
    }
}

/// The option that an argument names, with its attached value; `None` if the argument is not an option.
fn find<'o>(known: &'o [Opt], word: &str) -> Result<Option<(&'o Opt, Option<String>)>, String> {
    let Some(text) = word.strip_prefix('-').filter(|it| !it.is_empty()) else { return Ok(None) };
    let text = text.strip_prefix('-').unwrap_or(text);
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name, Some(unquoted(value).to_owned())),
        None => (text, None),
    };
    if let Some(option) = named(known, name)? {
        return Ok(Some((option, value)));
    }
    // A short option with its value attached, as in `-tX`.
    let glued = known
        .iter()
        .find(|it| it.takes_value && !it.short.is_empty() && text.starts_with(it.short));
    match glued.filter(|_| !word.starts_with("--")) {
        Some(option) => Ok(Some((option, Some(text[option.short.len()..].to_owned())))),
        None if word.parse::<f64>().is_ok() => Ok(None),
        None => Err(format!("Unrecognized option: {word}")),
    }
}

fn named<'o>(known: &'o [Opt], name: &str) -> Result<Option<&'o Opt>, String> {
    let exact = known.iter().find(|it| it.short == name && !name.is_empty() || it.long == name);
    if exact.is_some() {
        return Ok(exact);
    }
    let begun: Vec<_> =
        known.iter().filter(|it| name.len() > 1 && it.long.starts_with(name)).collect();
    match begun.as_slice() {
        [] => Ok(None),
        [one] => Ok(Some(one)),
        more => {
            let names: Vec<_> = more.iter().map(|it| format!("'{}'", it.long)).collect();
            Err(format!("Ambiguous option: '--{name}'  (could be: {})", names.join(", ")))
        }
    }
}

/// Whether an argument is an option. A negative number is a value, not an option.
fn is_option(known: &[Opt], word: &str) -> bool {
    word.parse::<f64>().is_err() && !matches!(find(known, word), Ok(None) | Err(_))
}

fn unquoted(text: &str) -> &str {
    text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(words: &str) -> Result<Vec<(&'static str, String)>, String> {
        let known = options("t!topic c:cluster l-list s:timestamp bn:brokerName :attributes");
        let words: Vec<_> = words.split_whitespace().map(str::to_owned).collect();
        parse(&known, &words).map(|given| given.into_iter().collect())
    }

    #[test]
    fn options_are_read_as_stock_reads_them() {
        for words in
            ["-t X", "-tX", "--topic X", "--topic=X", "-topic X", "-t=X", "--top X", "-t \"X\""]
        {
            assert_eq!(given(words), Ok(vec![("t", "X".to_owned())]), "{words}");
        }
        let all = given("-t X -s -1 -l -bn a --attributes=-k -n h:1").unwrap();
        let all: Vec<_> = all.iter().map(|(name, value)| (*name, value.as_str())).collect();
        assert_eq!(
            all,
            [("attributes", "-k"), ("bn", "a"), ("l", ""), ("n", "h:1"), ("s", "-1"), ("t", "X")]
        );
    }

    #[test]
    fn what_is_wrong_is_said_in_the_words_of_stock() {
        for (words, said) in [
            ("-l", "Missing required option: t"),
            ("-t", "Missing argument for option: t"),
            ("-t -l", "Missing argument for option: t"),
            ("-t X -z", "Unrecognized option: -z"),
        ] {
            assert_eq!(given(words), Err(said.to_owned()), "{words}");
        }
        assert!(given("-h").is_ok());
    }
}
