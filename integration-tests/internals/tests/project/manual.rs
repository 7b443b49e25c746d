//! Finds the pages of the manual, and writes the parts of them that come from the code.

use std::fs;
use std::path::{Path, PathBuf};

use integration_tests::cluster::workspace;

/// The Markdown files in a folder of the repository and below it, in alphabetical order.
pub(crate) fn pages(folder: &str) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    let mut folders = vec![workspace().join(folder)];
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                pages.push(path);
            }
        }
    }
    pages.sort();
    pages
}

/// Compares the text between `<!-- NAME -->` and `<!-- end of NAME -->` with `expected`.
/// With `UPDATE_DOCS=1`, writes it instead.
pub(crate) fn check_generated(page: &Path, name: &str, expected: &str) {
    let text = fs::read_to_string(page).unwrap();
    let begin = format!("<!-- {name} -->");
    let end = format!("<!-- end of {name} -->");
    let (Some((before, _)), Some((_, after))) = (text.split_once(&begin), text.split_once(&end))
    else {
        panic!("{} lacks the lines `{begin}` and `{end}`", page.display());
    };

    let updated = format!("{before}{begin}\n\n{expected}\n{end}{after}");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(page, updated).unwrap();
    } else {
        let page = page.display();
        assert!(updated == text, "{page} is out of date; run this test with UPDATE_DOCS=1");
    }
}
