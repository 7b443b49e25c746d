//! Writes users' text as comments and string literals that it cannot end.

use crate::language::Language;

/// Formats comment lines, each with its line break.
pub(crate) fn comment(language: Language, indent: &str, text: &str) -> String {
    let lines = lines(text).map(|line| match language {
        // The compiler decodes `\u` even in comments, and it obeys `@deprecated`.
        Language::Java => {
            let line = line.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            line.replace('\\', "&#92;").replace('@', "&#64;").replace("*/", "*&#47;")
        }
        Language::TypeScript => line.replace('@', "\\@").replace("*/", "*\\/"),
        Language::Go if line.starts_with("+build") || line.starts_with("go:") => {
            format!("`{line}`")
        }
        // `cargo test` would run a code block.
        Language::Rust => line.replace("```", "'''").replace("~~~", "---"),
        Language::Go | Language::Python => line,
    });
    let lines: Vec<String> = lines.collect();
    let prefixed = |prefix: &str| -> String {
        lines.iter().map(|line| format!("{indent}{prefix} {line}\n")).collect()
    };
    match (language, &lines[..]) {
        (_, []) => String::new(),
        (Language::Java | Language::TypeScript, [line]) => format!("{indent}/** {line} */\n"),
        (Language::Java | Language::TypeScript, _) => {
            format!("{indent}/**\n{}{indent} */\n", prefixed(" *"))
        }
        (Language::Go, _) => prefixed("//"),
        // After a plain `#`, `type:` and `mypy:` would be directives.
        (Language::Python, _) => prefixed("#:"),
        (Language::Rust, _) => prefixed("///"),
    }
}

/// The lines of a text, without indentation and without characters that compilers refuse or editors hide.
fn lines(text: &str) -> impl Iterator<Item = String> {
    let is_gap = |letter: char| letter.is_whitespace() || is_invisible(letter);
    text.split(['\n', '\r'])
        .map(move |line| {
            line.split(is_gap).filter(|it| !it.is_empty()).collect::<Vec<_>>().join(" ")
        })
        .filter(|line| !line.is_empty())
}

fn is_invisible(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// A string literal in double quotes.
pub(crate) fn literal(language: Language, text: &str) -> String {
    let mut out = String::from('"');
    for letter in text.chars() {
        let code = u32::from(letter);
        match (language, letter) {
            (_, '"' | '\\') => out.extend(['\\', letter]),
            (_, ' '..='~') => out.push(letter),
            // Java would turn `\u000a` into a line break before it reads the literal.
            (Language::Java, '\0'..' ') => out += &format!("\\{code:03o}"),
            // With escapes, the value does not depend on the encoding that the compiler assumes.
            (Language::Java, _) => {
                for unit in letter.encode_utf16(&mut [0; 2]) {
                    out += &format!("\\u{unit:04x}");
                }
            }
            _ if !is_invisible(letter) => out.push(letter),
            (Language::Rust, _) => out += &format!("\\u{{{code:x}}}"),
            _ => out += &format!("\\u{code:04x}"),
        }
    }
    out + "\""
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::language::Language::{Go, Java, Python, Rust, TypeScript};

    #[test]
    fn text_cannot_leave_its_comment() {
        for (language, text, expected) in [
            (Java, r"*/ \u002a/ @deprecated", "/** *&#47; &#92;u002a/ &#64;deprecated */\n"),
            (TypeScript, "**// @ts-ignore", "/** **\\// \\@ts-ignore */\n"),
            (Go, "a\r+build x\u{feff}", "// a\n// `+build x`\n"),
            (Python, "type: int\u{2028}b\0", "#: type: int b\n"),
            (Rust, "```\n\n     run()\u{202e}", "/// '''\n/// run()\n"),
            (Java, " \n", ""),
        ] {
            assert_eq!(comment(language, "", text), expected);
        }
    }

    #[test]
    fn text_cannot_leave_its_literal() {
        let text = "\"\\\n😀\u{202e}";
        assert_eq!(literal(Java, text), r#""\"\\\012\ud83d\ude00\u202e""#);
        assert_eq!(literal(Go, text), r#""\"\\\u000a😀\u202e""#);
        assert_eq!(literal(Rust, text), r#""\"\\\u{a}😀\u{202e}""#);
    }
}
