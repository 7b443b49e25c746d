//! Reads the source code of the workspace, for tests of its rules.

/// The lines of formatted code without the items that are marked `#[cfg(test)]`.
pub fn outside_tests(text: &str) -> impl Iterator<Item = &str> {
    let mut indent_of_item = None;
    text.lines().filter(move |line| {
        let code = line.trim_start();
        let indent = line.len() - code.len();
        let Some(of_item) = indent_of_item else {
            indent_of_item = code.starts_with("#[cfg(test)]").then_some(indent);
            return indent_of_item.is_none();
        };
        if indent == of_item && code.ends_with([';', '}', ',']) && !code.starts_with("//") {
            indent_of_item = None;
        }
        false
    })
}
