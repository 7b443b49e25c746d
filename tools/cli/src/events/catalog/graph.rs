//! Prints the lineage graph as a table, as Mermaid or as DOT.

use serde_json::Value;

use crate::events::print::{list, text, time};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Diagram {
    Mermaid,
    Dot,
}

/// The types that the label of an edge lists.
const LABEL_TYPES_MAX: usize = 3;

fn node_label(node: &Value) -> String {
    match node["folded"].as_u64() {
        Some(count) => format!("{count} more of the kind {}", text(&node["kind"])),
        None => format!("{} {}", text(&node["kind"]), text(&node["name"])),
    }
}

fn types(edge: &Value) -> String {
    let mut names: Vec<String> = list(&edge["types"]).take(LABEL_TYPES_MAX).map(text).collect();
    names.iter_mut().filter(|it| it.is_empty()).for_each(|it| it.push_str("(no tag)"));
    let more = edge["typeCount"].as_u64().unwrap_or(0).saturating_sub(names.len() as u64);
    names.extend((more > 0).then(|| format!("{more} more")));
    names.join(", ")
}

fn rate(edge: &Value) -> String {
    let bound = if edge["isUpperBound"] == true { "up to " } else { "" };
    edge["traffic"]["perSecond"].as_f64().map(|it| format!("{bound}{it:.1}/s")).unwrap_or_default()
}

pub(super) fn row(graph: &Value, edge: &Value) -> [String; 5] {
    let name = |end: &str| match list(&graph["nodes"]).find(|it| it["id"] == edge[end]) {
        Some(node) if !node["folded"].is_null() => node_label(node),
        _ => text(&edge[end]),
    };
    [name("from"), name("to"), types(edge), rate(edge), time(&edge["traffic"]["lastMs"])]
}

impl Diagram {
    /// A quoted label. Names come from producers, so they must not be able to end it or to add markup.
    fn quoted(self, label: &str) -> String {
        let mut out = String::from('"');
        for letter in label.chars().map(|it| if it.is_control() { ' ' } else { it }) {
            match self {
                Self::Mermaid if letter.is_ascii_punctuation() && !".,-_/".contains(letter) => {
                    out += &format!("#{};", u32::from(letter))
                }
                Self::Dot if matches!(letter, '"' | '\\') => out.extend(['\\', letter]),
                Self::Dot if letter == '&' => out.push_str("&amp;"),
                _ => out.push(letter),
            }
        }
        out + "\""
    }

    pub(super) fn draw(self, graph: &Value) -> String {
        let is_dot = self == Self::Dot;
        let mut lines = vec![
            if is_dot { "digraph {\n  rankdir=LR\n  node [shape=box]" } else { "flowchart LR" }
                .to_owned(),
        ];
        for (at, node) in list(&graph["nodes"]).enumerate() {
            let label = self.quoted(&node_label(node));
            lines.push(if is_dot {
                format!("  n{at} [label={label}]")
            } else {
                format!("  n{at}[{label}]")
            });
        }
        for edge in list(&graph["edges"]) {
            let [from, to] = ["from", "to"]
                .map(|end| list(&graph["nodes"]).position(|it| it["id"] == edge[end]).unwrap_or(0));
            let words = format!("{} {}", types(edge), rate(edge));
            let label = self.quoted(words.trim());
            let is_seen = !edge["traffic"].is_null();
            let (style, arrow) = if is_seen { ("solid", "-->") } else { ("dashed", "-.->") };
            lines.push(match self {
                Self::Dot => format!("  n{from} -> n{to} [label={label}, style={style}]"),
                Self::Mermaid if words.trim().is_empty() => format!("  n{from} {arrow} n{to}"),
                Self::Mermaid => format!("  n{from} {arrow}|{label}| n{to}"),
            });
        }
        lines.extend(is_dot.then(|| "}".to_owned()));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_end_its_label() {
        assert_eq!(Diagram::Mermaid.quoted("a\"]\n<b>已"), "\"a#34;#93; #60;b#62;已\"");
        assert_eq!(Diagram::Dot.quoted("a\\\"]"), r#""a\\\"]""#);
    }
}
