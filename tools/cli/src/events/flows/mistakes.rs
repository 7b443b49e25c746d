//! Gives the mistake that a proxy has found in a flow the line that it has in the user's file.

use std::path::Path;

use flow::DefinitionError;

use super::draft::FlowFile;

/// `files` are the paths and texts of the files that have flows. Other errors are returned unchanged.
pub(in crate::events) fn locate<'a>(
    files: impl Iterator<Item = (&'a Path, &'a str)>,
    mut error: anyhow::Error,
) -> anyhow::Error {
    let has_line = |own: &anyhow::Error| {
        own.downcast_ref::<DefinitionError>().is_some_and(|mistake| mistake.line.is_some())
    };
    for (path, text) in files {
        match FlowFile::parse(path, text) {
            Ok(file) => error = file.locate(error),
            Err(own) if has_line(&own) => return own,
            Err(_) => {}
        }
    }
    error
}
