//! Chooses linker options, and finds the commit for `ferromq --version`.
//!
//! Setting the options in `.cargo/config.toml` would not work for `cargo install --git`, which ignores that file.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Options that make a release build several megabytes smaller. The first needs glibc 2.36, and the second LLD or mold.
const LINKER_OPTIONS: [&str; 2] = ["-Wl,-z,pack-relative-relocs", "-Wl,--icf=all"];

/// The repository of the workspace. Naming it keeps Git from finding an unrelated one in a parent folder.
const REPOSITORY: &str = "../.git";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(release_build)");
    record_commit();
    if variable("PROFILE") != "release" {
        return;
    }
    println!("cargo::rustc-cfg=release_build");
    if variable("CARGO_CFG_TARGET_OS") == "linux" && variable("HOST") == variable("TARGET") {
        for option in LINKER_OPTIONS.into_iter().filter(|option| works(option)) {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
}

/// Sets `SOURCE_COMMIT`, and makes Cargo run this script again after a commit or a checkout.
fn record_commit() {
    let commit = git(&["rev-parse", "--verify", "--short=8", "HEAD"]);
    println!("cargo::rustc-env=SOURCE_COMMIT={}", commit.as_deref().unwrap_or("unknown commit"));

    for path in [git_path("HEAD"), branch_path()].into_iter().flatten() {
        println!("cargo::rerun-if-changed={path}");
    }
}

/// A file or folder that changes when the current branch gets a commit.
fn branch_path() -> Option<String> {
    if let Some(table) = git_path("reftable") {
        return Some(table);
    }

    // After `git gc`, a branch has no file of its own until its next commit.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"])?;
    let log = format!("logs/{branch}");
    [branch.as_str(), log.as_str(), "refs/heads"].into_iter().find_map(git_path)
}

/// The path of an existing file of the repository. Watching a missing file would repeat every build.
fn git_path(name: &str) -> Option<String> {
    git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists())
}

/// The output of Git, or `None` if Git or the repository is missing, or the command fails.
fn git(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.args(["--git-dir", REPOSITORY]).args(arguments).env_remove("GIT_COMMON_DIR");
    let output = command.output().ok().filter(|output| output.status.success())?;
    let text = String::from_utf8(output.stdout).ok()?;
    Some(text.trim_end().to_owned())
}

/// Whether an empty program links with this option, and then runs.
fn works(option: &str) -> bool {
    let program = PathBuf::from(variable("OUT_DIR")).join("probe");
    let source = program.with_extension("rs");
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.arg(&source).arg("-o").arg(&program).arg(format!("-Clink-arg={option}"));
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let succeeds = |command: &mut Command| command.output().is_ok_and(|it| it.status.success());
    fs::write(&source, "fn main() {}").is_ok()
        && succeeds(&mut rustc)
        && succeeds(Command::new(&program).current_dir(variable("OUT_DIR")))
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
