//! The channels, types and services that an export describes.

use std::collections::{BTreeMap, BTreeSet};

use catalog::declaration::{Service, Team};
use catalog::viewer::Viewer;
use catalog::{Catalog, Channel};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    All,
    Service(String),
    /// A channel under the name that the catalogue lists.
    Channel(Channel),
}

impl Scope {
    pub(super) fn title(&self) -> &str {
        match self {
            Self::All => "Catalogue",
            Self::Service(name) => name,
            Self::Channel(channel) => channel.name(),
        }
    }
}

pub(super) struct Selection<'c> {
    pub(super) catalog: &'c Catalog,
    pub(super) viewer: &'c dyn Viewer,
    pub(super) scope: &'c Scope,
    pub(super) channels: BTreeMap<&'c Channel, BTreeSet<&'c str>>,
    pub(super) services: Vec<&'c Service>,
    /// The declared and the observed types, by service, action and channel. `None` stands for all types.
    pub(super) edges: BTreeMap<(&'c str, &'static str, &'c Channel), BTreeSet<Option<&'c str>>>,
}

impl<'c> Selection<'c> {
    pub(super) fn new(catalog: &'c Catalog, viewer: &'c dyn Viewer, scope: &'c Scope) -> Self {
        let is_shown = |channel: &Channel| {
            !matches!(scope, Scope::Channel(only) if only != channel) && viewer.may_read(channel)
        };
        let directory = catalog::directory::Directory::new(catalog, viewer);
        let mut edges = BTreeMap::<_, BTreeSet<_>>::new();
        let mut add = |service: &'c str, action, channel: &'c Channel, name: Option<&'c str>| {
            let is_selected = !matches!(scope, Scope::Service(only) if only != service);
            if is_selected && directory.has_service(service) {
                edges.entry((service, action, channel)).or_default().insert(name);
            }
        };
        for service in catalog.services.values() {
            for (action, list) in [("send", &service.sends), ("receive", &service.receives)] {
                for it in list.iter().filter(|it| is_shown(&it.channel)) {
                    add(&service.name, action, &it.channel, it.name.as_deref());
                }
            }
        }
        let mut channels = BTreeMap::<_, BTreeSet<&str>>::new();
        for (channel, entry) in catalog.channels.iter().filter(|it| is_shown(it.0)) {
            if !matches!(scope, Scope::Service(_)) {
                channels.insert(channel, entry.types.keys().map(String::as_str).collect());
            }
            for it in entry.types.values().filter(|it| it.traffic.is_some()) {
                it.senders().for_each(|name| add(name, "send", channel, Some(&it.name)));
                for name in entry.consumers_of(it).flat_map(|it| it.services()) {
                    add(name, "receive", channel, Some(&it.name));
                }
            }
        }
        for ((.., channel), types) in &edges {
            let names = channels.entry(*channel).or_default();
            names.extend(types.iter().flatten());
            if types.contains(&None) {
                names.extend(catalog.channels[*channel].types.keys().map(String::as_str));
            }
        }
        let active: BTreeSet<&str> = edges.keys().map(|it| it.0).collect();
        let services = catalog.services.values().filter(|it| match scope {
            Scope::All => directory.has_service(&it.name),
            Scope::Service(only) => *only == it.name,
            Scope::Channel(_) => active.contains(it.name.as_str()),
        });
        Self { catalog, viewer, scope, channels, services: services.collect(), edges }
    }

    /// The declared teams that own a selected object.
    pub(super) fn teams(&self) -> Vec<&'c Team> {
        let mut owners = BTreeSet::from_iter(self.services.iter().map(|it| it.owner.as_ref()));
        for (channel, names) in &self.channels {
            let entry = &self.catalog.channels[*channel];
            owners.insert(entry.declaration.as_ref().and_then(|it| it.owner.as_ref()));
            owners.extend(names.iter().map(|it| entry.types.get(*it)?.owner.as_ref()));
        }
        owners.into_iter().filter_map(|it| self.catalog.teams.get(it?)).collect()
    }
}
