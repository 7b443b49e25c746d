//! The mistakes in patterns and in lists of tags.

use crate::event::RESOURCES;
use crate::pattern::expr::{Expr, Field};
use crate::pattern::predicate::Predicate;
use crate::pattern::{Dialect, Pattern};

#[derive(Debug)]
pub(super) struct Findings {
    pub(super) mistakes: Vec<String>,
    /// The attributes that the pattern can match if an event has them.
    pub(super) attributes: Vec<String>,
    /// The key under which the pattern has the fields of the data.
    pub(super) data_key: &'static str,
    dialect: Dialect,
}

pub(super) fn of_pattern(pattern: &Pattern) -> Findings {
    let dialect = pattern.dialect();
    let data_key = if dialect == Dialect::Aws { "detail" } else { "data" };

    let mut findings = Findings { mistakes: Vec::new(), attributes: Vec::new(), data_key, dialect };
    if let Some(expr) = pattern.expr() {
        findings.visit(expr, &[]);
    }
    findings.mistakes.dedup();
    findings
}

impl Findings {
    /// `outer` is the path of the enclosing `$not`.
    fn visit(&mut self, expr: &Expr, outer: &[Box<str>]) {
        match expr {
            Expr::All(parts) | Expr::Any(parts) => {
                parts.iter().for_each(|part| self.visit(part, outer));
            }
            Expr::Not(path, inner) => self.visit(inner, &[outer, &path[..]].concat()),
            Expr::Field(field) => {
                let path = [outer, &field.path[..]].concat();
                let Some((name, inner)) = path.split_first() else { return };
                if &**name != "data" {
                    self.attribute(name, !inner.is_empty(), field);
                }
                self.mistakes.extend(field.any.iter().find_map(|one| literal_text(field, one)));
            }
        }
    }

    fn attribute(&mut self, name: &str, has_fields: bool, field: &Field) {
        let is_amazons = matches!(name, "version" | "account" | "region" | "replay-name");
        if name == RESOURCES || is_amazons && self.dialect == Dialect::Aws {
            return;
        }

        let data_key = self.data_key;
        let is_valid = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
        let mistake = if matches!(name, "detail" | "detail-type") {
            let meant = if name == "detail" { "data" } else { "type" };
            format!("`{name}` belongs to the dialect `aws`; write `{meant}`")
        } else if name.contains('.') {
            let path = name.trim_start_matches(['$', '.']);
            let keys = path.strip_prefix("data.").unwrap_or(path).split('.');
            let nested =
                keys.rev().fold("[…]".to_owned(), |inner, key| format!("{{{key}: {inner}}}"));
            format!("`{name:.200}` is one key, not a path; write `{{data: {nested:.200}}}`")
        } else if has_fields {
            format!("`{name:.200}` is an attribute, which has no fields; put it under `{data_key}`")
        } else if !is_valid {
            format!(
                "a pattern cannot see `{name:.200}`, because the name of an attribute has only lower-case letters \
                 and digits; put a field of the data under `{data_key}`, and test a message property with `expr` \
                 and the path `{}`",
                property_path(name)
            )
        } else if !field.any.is_empty() && field.any.iter().all(matches_no_text) {
            format!(
                "`{name:.200}` is an attribute, which is always a string; put a field of the data under \
                 `{data_key}`, and compare an attribute with a string, or with `expr`"
            )
        } else {
            self.attributes.push(name.to_owned());
            return;
        };
        self.mistakes.push(mistake);
    }
}

fn property_path(name: &str) -> String {
    let is_word = name.chars().all(|char| char.is_alphanumeric() || char == '_');
    if is_word { format!("$.{name:.200}") } else { format!("$['{name:.200}']") }
}

fn matches_no_text(predicate: &Predicate) -> bool {
    matches!(
        predicate,
        Predicate::Null
            | Predicate::Bool(_)
            | Predicate::Number(_)
            | Predicate::Numeric { reads_text: false, .. }
    )
}

/// Finds a string that looks like an operator: `"> 100"`, `"order.*"` or `"a || b"`.
fn literal_text(field: &Field, predicate: &Predicate) -> Option<String> {
    let Predicate::Text(text) = predicate else { return None };
    let operand = text.trim_start_matches(['<', '>', '=', '!']);
    let operator = &text[..text.len() - operand.len()];

    let is_number = operand.trim().parse::<f64>().is_ok_and(f64::is_finite);
    let has_one_star = text.matches('*').count() == 1;
    let meant = if is_number && matches!(operator, "<" | "<=" | ">" | ">=" | "!=") {
        format!("{{numeric: [\"{operator}\", {}]}}", operand.trim())
    } else if has_one_star && (text.starts_with('*') || text.ends_with('*')) {
        format!("{{wildcard: {}}}", json::quoted(text))
    } else if text.contains(" || ") {
        text.split(" || ").map(json::quoted).collect::<Vec<_>>().join(", ")
    } else {
        return None;
    };
    Some(format!(
        "`{:.200}` must be exactly the text `{text:.200}`; write `[{meant:.200}]`",
        field.shown()
    ))
}

pub(super) fn of_tags(text: &str) -> Option<String> {
    let tags: Vec<_> = text.split("||").map(str::trim).collect();
    if tags == ["*"] {
        return None;
    }

    let with = |signs: &[&str]| tags.iter().find(|tag| signs.iter().any(|sign| tag.contains(sign)));
    if let Some(tag) = with(&["*"]) {
        return Some(format!(
            "`{tag:.200}` is one tag, because `*` matches all tags only if it stands alone; list the tags, or use \
             `expr` with `LIKE`"
        ));
    }
    if let Some(tag) = with(&[" = ", "!=", "==", "<", ">", "$.", "&&", " AND "]) {
        return Some(format!("`{tag:.200}` is one tag, not a condition; use `expr`"));
    }

    let separators = [",", ";", "|", " OR ", " or "];
    let is_quoted = |tag: &&&str| tag.starts_with(['\'', '"', '[']);
    let tag = with(&separators).or_else(|| tags.iter().find(is_quoted))?;
    let list = separators.iter().fold(text.to_owned(), |list, sign| list.replace(sign, ","));
    let meant = list.split(',').map(|tag| tag.trim_matches([' ', '\'', '"', '[', ']']));
    let meant: Vec<_> = meant.filter(|tag| !tag.is_empty()).collect();
    Some(format!("`{tag:.200}` is one tag; write `{:.200}`", meant.join(" || ")))
}
