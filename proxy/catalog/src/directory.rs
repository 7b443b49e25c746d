//! The services and teams that one user sees.

use std::collections::BTreeSet;

use crate::view::Catalog;
use crate::viewer::Viewer;

/// A user with limited names sees the services that use these names, and the teams that own those services or names.
///
/// A declaration that a service receives a channel does not count, because the channel may be shared with its team.
#[derive(Debug, Default)]
pub struct Directory<'c>(Option<Names<'c>>);

#[derive(Debug, Default)]
struct Names<'c> {
    services: BTreeSet<&'c str>,
    teams: BTreeSet<&'c str>,
}

impl<'c> Directory<'c> {
    pub fn new(catalog: &'c Catalog, viewer: &dyn Viewer) -> Self {
        if !viewer.has_limited_names() {
            return Self(None);
        }

        let mut names = Names::default();
        for (channel, entry) in catalog.channels.iter().filter(|it| viewer.may_read(it.0)) {
            names.teams.extend(entry.declaration.as_ref().and_then(|it| it.owner.as_deref()));
            for kind in entry.types.values() {
                names.teams.extend(kind.owner.as_deref());
                names.services.extend(kind.senders().map(String::as_str));
            }
            for consumer in entry.consumers.iter().filter(|it| viewer.may_see(channel, it)) {
                names.services.extend(consumer.services().map(String::as_str));
            }
        }
        for service in catalog.services.values() {
            let shown = viewer.service(service);
            let lists = [shown.sends.len(), shown.groups.len(), shown.users.len()];
            if lists != [0; 3] || names.services.contains(service.name.as_str()) {
                names.services.insert(&service.name);
                names.teams.extend(service.owner.as_deref());
            }
        }
        Self(Some(names))
    }

    pub fn has_service(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|names| names.services.contains(name))
    }

    pub fn has_team(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|names| names.teams.contains(name))
    }
}
