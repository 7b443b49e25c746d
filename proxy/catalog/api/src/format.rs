//! The field `format` of declarations, which is a view of a subject.

use std::collections::BTreeSet;

use api::{Caller, Error, Kind, Manifest, Result, UPDATE};
use catalog::Channel;
use catalog::declaration::{ChannelDeclaration, Declaration, Declarations, TypeDeclaration};
use definitions::Definitions;
use registry::FormatChange;
use registry::name::Scope;
use registry_api::Subjects;

pub(crate) fn scope(channel: &Channel, name: Option<&str>) -> Scope {
    Scope::new(channel.to_string(), name)
}

/// Teams and services have no scope.
pub(crate) fn scope_of(declaration: &mut impl Declaration) -> Option<Scope> {
    declaration.format().map(|(channel, name, _)| scope(channel, name))
}

/// The scope whose format applies to a bus that has none of its own.
pub(crate) fn inherited_scope(definitions: &Definitions, scope: &Scope) -> Option<Scope> {
    let topic = definitions.bus_topic(scope.bus()?)?;
    let inherited = self::scope(&Channel::Topic(topic), scope.kind.as_deref());

    let is_replaced = definitions.declared_format(&inherited).is_some()
        && !definitions.declared_scopes().contains(&inherited);
    (!is_replaced).then_some(inherited)
}

/// A bus that is declared without a format removes that of its topic, which may have another owner.
pub(crate) fn require_removal(
    definitions: &Definitions,
    caller: &Caller,
    scope: &Scope,
) -> Result<()> {
    let inherited =
        inherited_scope(definitions, scope).filter(|it| definitions.format(it).is_some());
    match inherited.as_ref().and_then(Scope::topic) {
        Some(topic) => caller.require(Kind::Topic, topic, UPDATE),
        None => Ok(()),
    }
}

/// The scope of a declaration that has no format.
pub(crate) fn removed_by(mut declaration: impl Declaration) -> Option<Scope> {
    let (channel, name, format) = declaration.format()?;
    format.is_none().then(|| scope(channel, name))
}

/// The scopes that the entries of a manifest's list `subjects` can describe.
pub(crate) fn scopes_of_subjects(
    manifest: &Manifest,
    selects: fn(&serde_json::Value) -> bool,
) -> BTreeSet<Scope> {
    let entries = manifest.entries("subjects").map(api::fields_of).filter(selects);
    let names = entries.map(|entry| registry::name::canonical(&api::text_of(&entry["name"])));
    names
        .flat_map(|name| [true, false].map(|is_of_topic| Scope::of(&name, is_of_topic)))
        .flatten()
        .collect()
}

/// Checks the formats that the declarations of a manifest remove.
pub(crate) fn check_removals(definitions: &Definitions, manifest: &Manifest) -> Result<()> {
    // Saving reports a declaration that cannot be read.
    let Ok(Declarations { channels, types, .. }) = serde_json::from_slice(&manifest.text) else {
        return Ok(());
    };
    let decoded = scopes_of_subjects(manifest, |entry| !entry["decoding"].is_null());

    let of_channels = channels.into_iter().filter_map(removed_by);
    for scope in of_channels.chain(types.into_iter().filter_map(removed_by)) {
        require_removal(definitions, &manifest.caller, &scope)?;
        if decoded.contains(&scope) {
            return Err(Error::invalid(format!(
                "a declaration of `{}` has no `format`, so it would remove the `decoding` that `subjects` sets; \
                 give it the format, or omit one of the two",
                scope.channel
            )));
        }
    }
    Ok(())
}

/// The declaration that shows a format which a subject has without one. `empty` has only its name.
pub(crate) fn undeclared<D: Declaration>(definitions: &Definitions, empty: D) -> Option<D> {
    let mut declaration = added_to(definitions, empty);
    declaration.format()?.2.is_some().then_some(declaration)
}

/// A stored declaration with the format that applies to it.
pub(crate) fn added_to<D: Declaration>(definitions: &Definitions, mut declaration: D) -> D {
    if let Some((channel, name, format)) = declaration.format() {
        let scope = scope(channel, name);
        *format = definitions
            .format(&scope)
            .or_else(|| definitions.format(&inherited_scope(definitions, &scope)?));
    }
    declaration
}

/// Adds a declaration for each format that has none, such as one that a mirror has copied with its subject.
pub(crate) fn add_undeclared(definitions: &Definitions, declarations: &mut Declarations) {
    let Declarations { channels, types, .. } = declarations;
    let of_channels = channels.iter_mut().filter_map(scope_of);
    let declared = BTreeSet::from_iter(of_channels.chain(types.iter_mut().filter_map(scope_of)));

    let all = definitions.all_formats().into_iter();
    for (scope, format) in all.filter(|(scope, _)| !declared.contains(scope)) {
        let Ok(channel) = scope.channel.parse() else { continue };
        let format = Some(format);
        match scope.kind {
            Some(name) => {
                types.push(TypeDeclaration { format, ..TypeDeclaration::new(channel, name) });
            }
            None => {
                channels.push(ChannelDeclaration { format, ..ChannelDeclaration::new(channel) })
            }
        }
    }
}

pub(crate) async fn apply(subjects: &Subjects, changes: Vec<FormatChange>) -> Result<()> {
    for change in changes {
        subjects.change_format(change, &|| true, false).await?;
    }
    Ok(())
}
