//! Which files import each other: a circle of many cannot be read, or changed, one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use integration_tests::cluster::{crate_folders, workspace};
use integration_tests::sources::outside_tests;

/// Files of a crate that may import each other.
const CIRCLE_MAX: usize = 3;

/// Modules by their path below `crate`, with the modules that each names.
type Modules = BTreeMap<String, BTreeSet<String>>;

#[test]
fn few_files_import_each_other() {
    // That package has only tests.
    let folders =
        crate_folders().unwrap().into_iter().filter(|it| it != "integration-tests/internals");
    for folder in folders {
        // The console's `src` holds TypeScript.
        let sources = if folder == "proxy/console" { "embed" } else { "src" };
        let modules = modules(&workspace().join(&folder).join(sources));
        assert!(!modules.is_empty(), "no file of {folder} was found");
        for name in modules.keys() {
            let circle = circle(&modules, name);
            assert!(circle.len() <= CIRCLE_MAX, "files of {folder} import each other: {circle:?}");
        }
    }
}

#[test]
fn a_circle_is_seen() {
    let files = [
        ("a", "use crate::{b::{self, B}, d};"),
        ("b", "use super::c::C; pub use z::Z; fn f() { y::f() }"),
        ("b::y", "use super::B;"),
        ("b::z", "use super::B;"),
        ("b::x", "fn f() { crate::a::f() }"),
        ("c", "use super::b::x;"),
        ("d", "// use crate::a;\n#[cfg(test)]\nuse crate::a;"),
    ];
    let names: BTreeSet<_> = files.iter().map(|(name, _)| (*name).to_owned()).collect();
    let modules: Modules =
        files.iter().map(|(name, text)| ((*name).to_owned(), named(name, text, &names))).collect();
    let expected = ["a", "b", "b::x", "b::y", "c"].map(str::to_owned);
    assert_eq!(circle(&modules, "a"), BTreeSet::from(expected));
    assert_eq!(circle(&modules, "d").len(), 1);
}

/// Everything that a module leads to and that leads back to it, itself included.
fn circle(modules: &Modules, name: &str) -> BTreeSet<String> {
    let back = |from: &String| from == name || reached(modules, from).contains(name);
    let mut circle: BTreeSet<_> = reached(modules, name).into_iter().filter(back).collect();
    circle.insert(name.to_owned());
    circle
}

fn reached(modules: &Modules, name: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut left = vec![name];
    while let Some(next) = left.pop() {
        let new = modules[next].iter().filter(|named| found.insert((*named).clone()));
        left.extend(new.map(String::as_str));
    }
    found
}

fn modules(root: &Path) -> Modules {
    let mut files = BTreeMap::new();
    let mut folders = vec![root.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let below = path.strip_prefix(root).unwrap().with_extension("");
                let name = below.to_str().unwrap().replace('/', "::");
                let name = if name == "lib" || name == "main" { String::new() } else { name };
                files.insert(name, std::fs::read_to_string(&path).unwrap());
            }
        }
    }
    let names = files.keys().cloned().collect();
    files.iter().map(|(name, text)| (name.clone(), named(name, text, &names))).collect()
}

/// The modules that a file names outside its tests.
fn named(name: &str, text: &str, names: &BTreeSet<String>) -> BTreeSet<String> {
    let text = text.replace("(in crate::", "(in ");
    let lines = outside_tests(&text).map(|line| line.split("//").next().unwrap());
    let text: String = lines.flat_map(|line| [line, " "]).collect();
    let own: Vec<_> = name.split("::").filter(|part| !part.is_empty()).collect();
    let mut found = BTreeSet::new();
    for start in ["crate::", "super::"] {
        for (at, _) in text.match_indices(start) {
            // `super::super::` is found at its first word.
            if text[..at].ends_with("super::") {
                continue;
            }
            let mut from = if start == "crate::" { &[][..] } else { &own[..own.len() - 1] };
            let mut rest = &text[at + start.len()..];
            while let Some(further) = rest.strip_prefix("super::") {
                (from, rest) = (&from[..from.len() - 1], further);
            }
            paths(&from.join("::"), rest, &mut |path| {
                let is_in = |module: &&String| {
                    let below = path.strip_prefix(module.as_str());
                    module.is_empty()
                        || below.is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
                };
                found.extend(names.iter().filter(is_in).max_by_key(|module| module.len()).cloned());
            });
        }
    }
    // A file names those in its folder without a prefix.
    let inside = if name.is_empty() { String::new() } else { format!("{name}::") };
    let statements = || text.split(';').filter(|statement| !is_re_export(statement));
    for child in names.iter().filter(|child| *child != name) {
        let Some(path) = child.strip_prefix(&inside).map(|below| format!("{below}::")) else {
            continue;
        };
        let continues = |before: char| before.is_alphanumeric() || "_:".contains(before);
        let names_it =
            |text: &str| text.match_indices(&path).any(|(at, _)| !text[..at].ends_with(continues));
        if statements().any(names_it) {
            found.insert(child.clone());
        }
    }
    found.remove(name);
    found
}

/// Such a line gives a name to others; the code of its own file need not use it.
fn is_re_export(statement: &str) -> bool {
    let mut words = statement.split_whitespace();
    words.next().is_some_and(|word| word.starts_with("pub")) && words.next() == Some("use")
}

/// Calls `each` with every path of a tree like `a::{b, c::{d, e}}`; returns what comes after it.
fn paths<'t>(before: &str, tree: &'t str, each: &mut dyn FnMut(&str)) -> &'t str {
    let tree = tree.trim_start();
    let join = |part: &str| match before {
        "" => part.to_owned(),
        _ => format!("{before}::{part}"),
    };
    if let Some(mut rest) = tree.strip_prefix('{') {
        while !rest.trim_start().starts_with('}') && !rest.trim_start().is_empty() {
            rest = paths(before, rest, each);
            let end = rest.find([',', '}']).unwrap_or(rest.len());
            rest = rest[end..].strip_prefix(',').unwrap_or_else(|| &rest[end..]);
        }
        return rest.trim_start().strip_prefix('}').unwrap_or_default();
    }
    let end = tree.find(|next: char| !next.is_alphanumeric() && next != '_').unwrap_or(tree.len());
    let (part, rest) = tree.split_at(end);
    match rest.strip_prefix("::") {
        Some(further) if part != "self" => paths(&join(part), further, each),
        _ => {
            each(&if part == "self" || part.is_empty() { before.to_owned() } else { join(part) });
            rest
        }
    }
}
