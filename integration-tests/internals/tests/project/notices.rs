//! Every sentence that the console can show has a code and a Chinese text in `proxy/notices`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::LazyLock;

use integration_tests::cluster::workspace;
use regex::{Captures, Regex};
use serde_json::{Value, json};

const FOLDER: &str = "proxy/notices";
/// The table of the texts that no format string of ours has.
const OTHER: &str = "other.tsv";

/// The strings inside these calls reach only logs and metrics, or are parts of other strings.
const SILENT: &str = "allow assert! assert_eq! assert_ne! contains counter debug! debug_assert! \
    debug_assert_eq! ends_with error! expect gauge help histogram info! join panic! rsplit_once split \
    split_once starts_with strip_prefix strip_suffix trace! unreachable! warn!";
/// These calls take descriptions, which the console translates by their names.
const DESCRIBING: &str = "function setting templates!";
const FORMATTING: &str = "anyhow! bail! ensure! error format! format_args! write! writeln!";
const SQL: &str =
    "ALTER BEGIN CASE COPY CREATE DELETE DROP GRANT INSERT SELECT SET SHOW UPDATE WITH";

static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let strings = r###"b?r##".*?"##|b?r#".*?"#|b?r".*?"|"(?:[^"\\]|\\.)*""###;
    Regex::new(&format!(r"(?s)//[^\n]*|{strings}|'(?:[^'\\]|\\.[^']*)'|[A-Za-z0-9_]+|\S")).unwrap()
});
static TESTS: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"#\[cfg\(test\)\]\n[^\n]*mod \w+ \{").unwrap());
static ESCAPE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(?s)\\(\n\s*|.)").unwrap());
static HOLE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\{\{|\}\}|\{[^{}]*\}").unwrap());

struct Row {
    file: String,
    code: String,
    english: String,
    chinese: String,
}

#[test]
fn every_sentence_of_the_servers_has_a_chinese_text() {
    let sentences = sentences();
    let rows = rows();
    let unshown = read("unshown.txt");
    let unshown = Vec::from_iter(unshown.lines().skip(1).map(|line| with_holes(line, "{}")));
    let translated = rows.iter().map(|row| with_holes(&row.english, "{}"));
    let known = BTreeSet::from_iter(translated.chain(unshown.clone()));
    assert!(sentences.len() > 3000, "only {} sentences were found", sentences.len());

    let mut faults = Vec::new();
    for (sentence, file) in sentences.iter().filter(|(sentence, _)| !known.contains(*sentence)) {
        faults.push(format!("{file} needs a row:\n\t{sentence}"));
    }
    let own = rows.iter().filter(|row| row.file != OTHER).map(|row| with_holes(&row.english, "{}"));
    for sentence in own.chain(unshown).filter(|sentence| !sentences.contains_key(sentence)) {
        faults.push(format!("no code has this any more:\n\t{sentence}"));
    }
    assert!(faults.is_empty(), "see {FOLDER}/README.md\n{}", faults.join("\n"));
}

#[test]
fn every_row_has_its_own_code_and_describes_its_sentence() {
    let reference = Regex::new("[$@]([0-9])").unwrap();
    let mut codes = BTreeSet::new();
    for Row { file, code, english, chinese } in rows() {
        assert!(codes.insert(code.clone()), "{file}: another row has the code {code}");
        let holes = HOLE.find_iter(&english).filter(|it| !is_brace(it.as_str())).count();
        for found in reference.captures_iter(&chinese) {
            let number: usize = found[1].parse().unwrap();
            assert!((1..=holes).contains(&number), "{file}: {code} has no value {number}");
        }

        let sentence = with_holes(&english, "7").replace("{{", "{").replace("}}", "}");
        let sentence = sentence.replace("\\n", "\n");
        if sentence.contains(char::is_alphabetic) {
            assert!(!chinese.is_empty(), "{file}: {code} has no Chinese text");
            assert!(notices::describe(&sentence).is_some(), "{file}: {code} misses `{sentence}`");
        }
    }
}

#[test]
fn a_sentence_is_translated_with_the_notices_inside_it() {
    let cases = [
        ("the topic `source` does not exist; create it", "主题 `source` 不存在；请创建它"),
        (
            "Refuses writes: in-sync replicas not enough: 1 of at least 2",
            "拒绝写入：同步副本不足：只有 1 个，至少需要 2 个",
        ),
        ("the flow `a` already exists", "数据流 `a` 已存在"),
        ("discard 1 dead letter of the group events", "丢弃消费者组 events 的 1 条死信"),
        ("name: must not be empty", "name：不能为空"),
        (
            "the target answered 500: <b>no such customer</b>",
            "目标返回了 500：<b>no such customer</b>",
        ),
        (
            "a request to the site `a` failed: cannot connect to h:1: Connection refused (os error 111)",
            "对站点 `a` 的请求失败：无法连接 h:1：连接被拒绝（系统错误 111）",
        ),
        (
            "The source does not show whether the group pops, so its offsets are set back by `popSafety`. \
             A switch repeats up to 2 messages.",
            "源集群不显示该组是否以 POP 方式消费，因此其位点按 `popSafety` 回退。切换最多会重复 2 条消息。",
        ),
    ];
    for (english, chinese) in cases {
        assert_eq!(notices::describe(english).map(|notice| notice.zh).as_deref(), Some(chinese));
    }
    assert_eq!(notices::describe("duplicate key value violates a unique constraint"), None);
}

#[test]
fn a_response_gets_codes_and_values_and_keeps_its_numbers_and_data() {
    let plain =
        r#"{"total":19.90,"warnings":["the bus `b` does not exist"],"body":"the bus exists"}"#;
    let annotated = String::from_utf8(notices::annotate(plain.as_bytes()).unwrap()).unwrap();
    assert!(annotated.starts_with(plain.trim_end_matches('}')), "{annotated}");

    let notice = json!({"code": "busDoesNotExist", "values": ["b"], "zh": "事件总线 `b` 不存在"});
    let annotated: Value = serde_json::from_str(&annotated).unwrap();
    assert_eq!(annotated["notices"], json!({"the bus `b` does not exist": notice}));
    assert_eq!(notices::annotate(br#"{"name":"orders"}"#), None);
}

#[test]
fn the_work_for_a_hostile_sentence_is_bounded() {
    let sentence = format!("the flow waits: {}", "3 messages, a: b; ".repeat(400));
    let notice = notices::describe(&sentence).unwrap();
    assert!(notice.zh.starts_with("数据流正在等待："), "{}", notice.zh);
}

fn read(name: &str) -> String {
    fs::read_to_string(workspace().join(FOLDER).join(name)).unwrap()
}

fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    for entry in fs::read_dir(workspace().join(FOLDER).join("texts")).unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        for line in read(&format!("texts/{file}")).lines() {
            let columns = Vec::from_iter(line.split('\t').map(str::to_owned));
            let columns: Result<[String; 3], _> = columns.try_into();
            let [code, english, chinese] =
                columns.unwrap_or_else(|_| panic!("{file}: not 3 columns: {line}"));
            rows.push(Row { file: file.clone(), code, english, chinese });
        }
    }
    rows
}

/// The sentences of the files that `sources.txt` selects, each with one of its files.
fn sentences() -> BTreeMap<String, String> {
    let rules = read("sources.txt");
    let rules = Vec::from_iter(rules.lines().filter(|it| !it.is_empty() && !it.starts_with('#')));
    let tops = BTreeSet::from_iter(rules.iter().filter_map(|rule| rule.split('/').next()));
    let mut paths = Vec::from_iter(tops.into_iter().map(str::to_owned));

    let mut sentences = BTreeMap::new();
    while let Some(path) = paths.pop() {
        let full = workspace().join(&path);
        if full.is_dir() && path != "proxy/console" {
            let names = fs::read_dir(full).unwrap().map(|entry| entry.unwrap().file_name());
            paths.extend(names.map(|name| format!("{path}/{}", name.to_string_lossy())));
        } else if path.ends_with(".rs") && path.contains("/src/") && !path.contains("tests") {
            let rule = rules.iter().rfind(|rule| path.starts_with(rule.trim_start_matches('!')));
            if rule.is_some_and(|rule| !rule.starts_with('!')) {
                let found = sentences_of(&path, &fs::read_to_string(full).unwrap());
                sentences.extend(found.into_iter().map(|sentence| (sentence, path.clone())));
            }
        }
    }
    sentences
}

fn sentences_of(path: &str, source: &str) -> Vec<String> {
    let mut sentences = Vec::new();
    for (text, calls) in literals(TESTS.split(source).next().unwrap()) {
        let call = calls.last().map_or("", String::as_str);
        let describes_connector = path.starts_with("proxy/connectors/")
            && text.starts_with(char::is_uppercase)
            && text.ends_with('.');
        if calls.iter().any(|it| has(SILENT, it)) || has(DESCRIBING, call) || describes_connector {
            continue;
        }

        if call == "counted" && text.chars().all(|c| c.is_ascii_alphabetic() || " -".contains(c)) {
            sentences.extend([format!("{{}} {text}"), format!("{{}} {}", plural(&text))]);
        } else {
            let text = match has(FORMATTING, call) {
                true => with_holes(&text, "{}"),
                false => text.replace('{', "{{").replace('}', "}}"),
            };
            sentences.extend(Some(text).filter(|text| is_sentence(text)));
        }
    }
    sentences
}

/// The string literals, each with the names of the calls around it.
fn literals(source: &str) -> Vec<(String, Vec<String>)> {
    let mut literals = Vec::new();
    let mut calls = Vec::new();
    let mut before = ["", ""];
    for token in TOKEN.find_iter(source).map(|it| it.as_str()).filter(|it| !it.starts_with("//")) {
        let quoted = token.split_once('"').zip(token.rsplit_once('"'));
        match (token, quoted) {
            ("(" | "[" | "{", _) if before[1] == "!" => calls.push(before.concat()),
            ("(" | "[" | "{", _) => calls.push(before[1].to_owned()),
            (")" | "]" | "}", _) => calls.truncate(calls.len().saturating_sub(1)),
            (_, Some((("", _), (text, _)))) => {
                let text = ESCAPE.replace_all(&text[1..], |found: &Captures<'_>| match &found[1] {
                    "n" | "t" => found[0].to_owned(),
                    other if other.starts_with('\n') => String::new(),
                    other => other.to_owned(),
                });
                literals.push((text.replace('\n', "\\n"), calls.clone()));
            }
            (_, Some(((prefix, _), (text, _)))) if prefix.starts_with('r') => {
                literals.push((text[prefix.len() + 1..].replace('\n', "\\n"), calls.clone()));
            }
            _ => {}
        }
        before = [before[1], token];
    }
    literals
}

/// Whether a text has several words, and is neither a statement of SQL nor a title.
fn is_sentence(text: &str) -> bool {
    let words = text.split(' ').filter(|word| !word.is_empty());
    let words = Vec::from_iter(words.map(|word| word.trim_matches(['.', ',', ':', ';', '(', ')'])));
    let is_english = |word: &&str| word.len() > 1 && word.bytes().all(|it| it.is_ascii_lowercase());
    let is_sql = words.iter().find(|word| !word.is_empty()).is_some_and(|first| has(SQL, first));
    let is_title = matches!(text.as_bytes(), [b'A'..=b'Z', b'a'..=b'z', ..])
        && !text.contains('{')
        && !text.ends_with('.');
    words.len() > 1 && words.iter().any(is_english) && !is_sql && !is_title
}

fn plural(noun: &str) -> String {
    match noun.strip_suffix('y') {
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{stem}ies"),
        _ if noun.ends_with('s') => format!("{noun}es"),
        _ => format!("{noun}s"),
    }
}

/// Replaces each placeholder of a format string.
fn with_holes(text: &str, hole: &str) -> String {
    let replace = |found: &Captures<'_>| match is_brace(&found[0]) {
        true => found[0].to_owned(),
        false => hole.to_owned(),
    };
    HOLE.replace_all(text, replace).into_owned()
}

fn is_brace(found: &str) -> bool {
    matches!(found, "{{" | "}}")
}

fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it == word)
}
