//! The templates of all areas, indexed by a word of each.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::LazyLock;

use crate::template::Template;

const FILES: [&str; 9] = [
    include_str!("../texts/brokers.tsv"),
    include_str!("../texts/catalog.tsv"),
    include_str!("../texts/cluster.tsv"),
    include_str!("../texts/connectors.tsv"),
    include_str!("../texts/events.tsv"),
    include_str!("../texts/flows.tsv"),
    include_str!("../texts/mirrors.tsv"),
    include_str!("../texts/sql.tsv"),
    include_str!("../texts/other.tsv"),
];

/// Templates without a whole word have the empty key.
static BY_KEYWORD: LazyLock<HashMap<String, Vec<Template>>> = LazyLock::new(|| {
    let mut table = HashMap::<String, Vec<Template>>::new();
    for template in FILES.into_iter().flat_map(str::lines).flat_map(Template::parse) {
        table.entry(template.keyword().unwrap_or_default()).or_default().push(template);
    }
    table
});

/// The templates that can describe a sentence or a part of it. The longest come first.
pub(crate) fn candidates(sentence: &str) -> Vec<&'static Template> {
    let lower = sentence.to_ascii_lowercase();
    let words = BTreeSet::from_iter(lower.split(|c: char| !c.is_ascii_alphabetic()).chain([""]));
    let table = LazyLock::force(&BY_KEYWORD);

    let indexed = words.into_iter().filter_map(|word| table.get(word)).flatten();
    let mut templates = Vec::from_iter(indexed.filter(|template| template.may_be_in(sentence)));
    templates.sort_by_key(|template| Reverse(template.weight));
    templates
}
