//! The targets of the workspace and their modules, read from the manifests and the formatted source.
//!
//! Asking the test programs themselves would work only after all of them have been built.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use integration_tests::cluster::workspace;
use serde_json::Value;

/// A library, a program or a test program.
pub(crate) struct Target {
    pub(crate) package: String,
    pub(crate) name: String,
    /// Cargo's word, such as `lib`, `bin` or `test`.
    pub(crate) kind: String,
    pub(crate) root: PathBuf,
    pub(crate) is_tested: bool,
    pub(crate) is_doctested: bool,
}

/// The files of a target, and the full names of its ignored tests.
#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) files: Vec<PathBuf>,
    pub(crate) ignored: Vec<String>,
}

/// Returns the output of Cargo in the workspace.
pub(crate) fn cargo(arguments: &str) -> String {
    let mut command = Command::new(env!("CARGO"));
    let output = command.args(arguments.split(' ')).current_dir(workspace()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) fn targets() -> Vec<Target> {
    let metadata = cargo("metadata --locked --no-deps --format-version 1");
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mut targets = Vec::new();
    for package in metadata["packages"].as_array().unwrap() {
        targets.extend(package["targets"].as_array().unwrap().iter().map(|target| Target {
            package: text(&package["name"]),
            name: text(&target["name"]),
            kind: text(&target["kind"][0]),
            root: text(&target["src_path"]).into(),
            is_tested: target["test"] == true,
            is_doctested: target["doctest"] == true,
        }));
    }
    targets
}

impl Target {
    pub(crate) fn contents(&self) -> Contents {
        let mut contents = Contents::default();
        contents.read(&self.root, self.root.parent().unwrap(), "");
        contents
    }
}

impl Contents {
    /// Reads the module `prefix`, whose submodules are in `folder`.
    fn read(&mut self, file: &Path, folder: &Path, prefix: &str) {
        self.files.push(file.canonicalize().unwrap());
        let text = fs::read_to_string(file).unwrap();
        let mut inline: Vec<(usize, &str)> = Vec::new();
        let mut path = None;
        let mut is_ignored = false;
        for line in text.lines() {
            let code = line.trim_start();
            let indent = line.len() - code.len();
            let item = code.strip_prefix("pub").and_then(|it| Some(it.split_once(' ')?.1));
            let item = item.unwrap_or(code);
            let full_name = |name: &str| {
                let modules = inline.iter().map(|(_, module)| format!("{module}::"));
                format!("{prefix}{}{name}", modules.collect::<String>())
            };
            if let Some(given) = code.strip_prefix("#[path = \"") {
                path = Some(file.with_file_name(given.trim_end_matches("\"]")));
            } else if is_ignore_attribute(code) {
                is_ignored = true;
            } else if let Some(function) = item.trim_start_matches("async ").strip_prefix("fn ")
                && std::mem::take(&mut is_ignored)
            {
                self.ignored.push(full_name(function.split('(').next().unwrap()));
            } else if let Some(name) = item.strip_prefix("mod ").and_then(|it| it.strip_suffix(';'))
            {
                let own = inline.iter().fold(folder.to_owned(), |all, it| all.join(it.1));
                let own = own.join(name);
                let places =
                    [path.take(), Some(own.with_extension("rs")), Some(own.join("mod.rs"))];
                if let Some(place) = places.into_iter().flatten().find(|it| it.is_file()) {
                    self.read(&place, &own, &format!("{}::", full_name(name)));
                }
            } else if let Some(name) =
                item.strip_prefix("mod ").and_then(|it| it.strip_suffix(" {"))
            {
                inline.push((indent, name));
                path = None;
            } else if code == "}" {
                inline.pop_if(|(opened, _)| *opened == indent);
            }
        }
    }
}

fn is_ignore_attribute(code: &str) -> bool {
    code.starts_with("#[ignore")
        || code.starts_with("ignore = \"")
        || (code.starts_with("#[cfg_attr(") && code.contains(", ignore"))
}
