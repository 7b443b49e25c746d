//! The checks that are the same for the types of targets and the types of sources.

use std::collections::BTreeMap;

use events::rule::{self, AuthKind, Connection, Invalid};
use events::unknown::NO_JAVASCRIPT;

use crate::parameter::Parameter;

/// Finds a row by its name. `describe` returns the name of a row, and whether its code is part of this build.
pub(crate) fn find<'t, T>(
    table: &'t [T],
    name: &str,
    describe: fn(&T) -> (&'static str, bool),
) -> Result<&'t T, Invalid> {
    let reason = match table.iter().find(|row| describe(row).0 == name) {
        Some(row) if describe(row).1 => return Ok(row),
        Some(_) => format!(
            "the type `{name}` is not compiled into this build; use a build with the default Cargo features"
        ),
        None => {
            let names: Vec<&str> =
                table.iter().map(describe).filter(|row| row.1).map(|row| row.0).collect();
            format!("unknown type `{name}`; the types are {}", names.join(", "))
        }
    };
    Err(Invalid::new("type", reason))
}

/// Checks the type of a connection. `role` is `source` or `target`, and `name` is the name of its type.
pub(crate) fn accepts(
    kinds: &[AuthKind],
    connection: &Connection,
    role: &str,
    name: &str,
) -> Result<(), String> {
    let kind = connection.auth.kind();
    if kinds.contains(&kind) {
        return Ok(());
    }
    let usable = kinds.iter().map(|kind| format!("`{}`", kind.name()));
    let usable = usable.reduce(|all, kind| format!("{all}, {kind}"));
    Err(format!(
        "the connection `{}` has the type `{}`, which a {role} of type `{name}` cannot use{}",
        connection.name,
        kind.name(),
        usable.map(|usable| format!("; it can use {usable}")).unwrap_or_default()
    ))
}

/// Checks that every key of a `config` is known, and that no parameter is computed that must be constant.
pub(crate) fn check_keys(
    parameters: &[Parameter],
    config: &BTreeMap<String, rule::Parameter>,
    name: &str,
    is_constant: fn(&Parameter) -> bool,
) -> Result<(), Invalid> {
    for (key, value) in config {
        let reason = match Parameter::find(parameters, key) {
            Err(_) if key == "js" => format!("unknown parameter: {NO_JAVASCRIPT}"),
            Err(known) => format!("unknown parameter; the type `{name}` has {known}"),
            Ok(parameter)
                if is_constant(parameter) && matches!(value, rule::Parameter::Made(_)) =>
            {
                "must be a plain value; it cannot be a transform or depend on the event".to_owned()
            }
            Ok(_) => continue,
        };
        return Err(Invalid::new(format!("config.{key}"), reason));
    }
    Ok(())
}
