//! The field `format` of declarations, which is a view of a subject.

use std::collections::BTreeSet;

use api::Result;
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
