//! Exports and imports the declarations of the catalogue through a proxy's HTTP API.

use std::collections::BTreeMap;

use admin::import::ImportPlan;
use admin::setup::Kind;
use anyhow::{Context as _, Result, bail, ensure};
use json::{Json, Value, indented};

use crate::events::catalog::kinds::{DeclarationKind, KINDS, warn_of_unreadable};
use crate::events::flows::exact::{self, cell, items};
use crate::events::server::{JSON, Server, has_status};

const TYPE_OF_BUS: &str = "type/bus:";

/// The key of a declaration in the file, such as `type/topic:orders/paid`.
fn key(kind: DeclarationKind, declaration: &Json<'_>) -> String {
    kind.fields
        .iter()
        .fold(kind.name.to_owned(), |key, field| key + "/" + cell(declaration, field).as_str())
}

pub(super) fn load(proxy: &Server) -> Result<BTreeMap<String, String>> {
    let response = match exact::send(proxy, "GET", "/v1/catalog/declarations", "") {
        // Older proxies do not have this route.
        Err(error) if has_status(&error, &[404]) => return Ok(BTreeMap::new()),
        response => response?,
    };
    let (lists, mut all) = (response.json()?, BTreeMap::new());
    warn_of_unreadable(&response.value);
    for kind in KINDS {
        for mut declaration in items(&lists, kind.list).iter().cloned() {
            // Another cluster has other revisions.
            if let Value::Object(members) = &mut declaration.value {
                members.retain(|member| member.key != "revision");
            }
            all.insert(key(kind, &declaration), indented(&declaration.to_text()));
        }
    }
    Ok(all)
}

/// The method, the path and the body of the request that saves or deletes a declaration.
fn request<'p>(plan: &'p ImportPlan, name: &str) -> Result<(&'static str, String, &'p str)> {
    let desired = plan.desired.declarations.get(name);
    let text = desired.or_else(|| plan.current.declarations.get(name));
    let declaration = json::parse(text.map_or("", String::as_str).as_bytes())?;
    let Some(kind) = KINDS.into_iter().find(|it| name.split('/').next() == Some(it.name)) else {
        bail!("the key must begin with `team/`, `service/`, `channel/` or `type/`");
    };
    let expected = key(kind, &declaration);
    ensure!(name == expected, "the key of this declaration must be `{expected}`");
    Ok(match desired {
        Some(body) => ("PUT", kind.path(), body.as_str()),
        None => ("DELETE", kind.path_of(&name[kind.name.len() + 1..]), ""),
    })
}

fn for_each_change(plan: &ImportPlan, send: impl Fn(&str) -> Result<()>) -> Result<()> {
    let mut changes = plan.changes.iter().filter(|change| change.kind == Kind::Declaration);
    changes.try_for_each(|it| send(&it.name).with_context(|| format!("declaration `{}`", it.name)))
}

/// Lets the proxy validate the plan's declarations.
pub(super) fn check(proxy: &Server, plan: &ImportPlan) -> Result<()> {
    for_each_change(plan, |name| {
        let (method, path, body) = request(plan, name)?;
        let bus = name.strip_prefix(TYPE_OF_BUS).and_then(|rest| rest.split('/').next());
        let is_new = |bus: &str| {
            plan.desired.buses.contains_key(bus) && !plan.current.buses.contains_key(bus)
        };
        match proxy.validate(method, &path, JSON, body) {
            Ok(Some(_)) => Ok(()),
            // The import will create the bus before its schemas.
            Err(error) if has_status(&error, &[404]) && bus.is_some_and(is_new) => Ok(()),
            Err(error) => Err(error),
            Ok(None) => bail!(
                "the proxy is of an earlier release, which has no catalogue; upgrade it, or remove the declarations \
                 from the file"
            ),
        }
    })
}

/// Sends the changes of the types of buses, or all other changes. The schemas of a bus need the bus, and a proxy refuses
/// new declarations for its topic, so an import saves the buses between the two parts.
pub(super) fn apply(proxy: &Server, plan: &ImportPlan, of_buses: bool) -> Result<()> {
    for_each_change(plan, |name| {
        if name.starts_with(TYPE_OF_BUS) != of_buses {
            return Ok(());
        }
        let (method, path, body) = request(plan, name)?;
        proxy.ask(method, &path, JSON, body).map(drop)
    })
}
