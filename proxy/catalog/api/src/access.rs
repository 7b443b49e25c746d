//! The permissions of a caller, as the catalogue asks for them.

use api::{Action, Caller, Error, GET, Kind, Permission, READ, Result, UPDATE};
use catalog::consumer::{Consumer, ConsumerKind};
use catalog::declaration::Service;
use catalog::view::{ChannelEntry, TypeEntry};
use catalog::viewer::Viewer;
use catalog::{Catalog, Channel};
use serde::Deserialize;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Access<'a>(pub(crate) &'a Caller);

pub(crate) fn kind_of(channel: &Channel) -> Kind {
    match channel {
        Channel::Bus(_) => Kind::Bus,
        Channel::Topic(_) => Kind::Topic,
    }
}

/// The permission to change the declarations of the channel that the body or, for a deletion, the query names.
pub(crate) fn update_channel() -> Permission {
    #[derive(Deserialize)]
    struct Named {
        channel: Channel,
    }
    Permission::computed("Update on the topic or bus", |request| {
        let channel = match request.query("channel") {
            Some(text) => text.parse().ok()?,
            None => serde_json::from_slice::<Named>(&request.body).ok()?.channel,
        };
        Some(vec![(kind_of(&channel), channel.name().to_owned(), UPDATE)])
    })
}

impl Viewer for Access<'_> {
    fn may_read(&self, channel: &Channel) -> bool {
        self.0.may(kind_of(channel), channel.name(), READ) && !self.has_copies(channel)
    }

    fn may_see(&self, channel: &Channel, Consumer { kind, name, .. }: &Consumer) -> bool {
        self.0.is_super()
            || match kind {
                ConsumerKind::Group => self.0.may(Kind::Group, name, READ),
                ConsumerKind::Rule => {
                    self.0.may(Kind::Rule, &format!("{}/{name}", channel.name()), GET)
                }
                ConsumerKind::Flow => self.0.may(Kind::Flow, name, GET),
            }
    }

    fn may_see_mirror(&self, name: &str) -> bool {
        self.0.may(Kind::Mirror, name, GET)
    }

    fn has_limited_names(&self) -> bool {
        self.0.sight().is_team()
    }

    fn remove_hidden_members(&self, service: &mut Service) {
        let sight = self.0.sight();
        service.users.retain(|user| sight.user(user));
        service.groups.retain(|group| sight.group(group));
    }
}

impl Access<'_> {
    pub(crate) fn require(self, channel: &Channel, any: &[Action]) -> Result<()> {
        self.0.require(kind_of(channel), channel.name(), any)
    }

    /// The name under which a channel is listed, if the caller may read it.
    pub(crate) fn readable(self, catalog: &Catalog, channel: &Channel) -> Result<Channel> {
        let channel = catalog.resolve(channel);
        self.require(&channel, READ)?;
        if self.has_copies(&channel) {
            self.0.require_super().map(|()| channel)
        } else {
            Ok(channel)
        }
    }

    /// Whether the permission for a topic may not cover all of its messages. Samples and shapes are shared by all users.
    fn has_copies(self, channel: &Channel) -> bool {
        matches!(channel, Channel::Topic(topic) if self.0.readable(topic).is_some())
    }

    /// The readable channels, or only the one that a request names.
    pub(crate) fn channels<'c>(
        self,
        catalog: &'c Catalog,
        only: Option<&Channel>,
    ) -> Result<Vec<(&'c Channel, &'c ChannelEntry)>> {
        let Some(only) = only else {
            return Ok(catalog.channels.iter().filter(|it| self.may_read(it.0)).collect());
        };
        let only = self.readable(catalog, only)?;
        let found = catalog.channels.get_key_value(&only).ok_or_else(|| {
            let message =
                format!("the catalogue has no traffic, consumer or declaration for `{only}`");
            Error::not_found(message)
                .code("noSuch")
                .with("kind", "channel")
                .with("name", only.to_string())
        })?;
        Ok(vec![found])
    }

    pub(crate) fn find<'c>(
        self,
        catalog: &'c Catalog,
        channel: &Channel,
        name: &str,
    ) -> Result<(&'c Channel, &'c ChannelEntry, &'c TypeEntry)> {
        let channel = self.readable(catalog, channel)?;
        let found = catalog.channels.get_key_value(&channel);
        let found =
            found.and_then(|(channel, entry)| Some((channel, entry, entry.types.get(name)?)));
        found.ok_or_else(|| Error::no_such("type", &format!("{channel}/{name}")))
    }
}
