//! The parts of the catalogue that one user may see.

use crate::channel::Channel;
use crate::consumer::Consumer;
use crate::declaration::{Service, Unreadable};

/// The permissions of a user.
pub trait Viewer {
    /// Whether the user may see a channel with its types, producers, shapes and messages.
    fn may_read(&self, channel: &Channel) -> bool;

    /// Whether the user may see the name, the filter and the targets of a consumer of a readable channel.
    fn may_see(&self, channel: &Channel, consumer: &Consumer) -> bool;

    /// Whether the user may see a mirror and the names of its sites.
    fn may_see_mirror(&self, name: &str) -> bool;

    /// Whether the user is limited to some names, and therefore to the services and teams that have to do with them.
    fn has_limited_names(&self) -> bool {
        false
    }

    /// Removes the users and groups that the user does not see from a service.
    fn remove_hidden_members(&self, _: &mut Service) {}

    /// The unreadable records of readable channels, and those of teams and services for a user who sees them all.
    fn unreadable(&self, all: &[Unreadable]) -> Vec<Unreadable> {
        let is_visible = |record: &&Unreadable| {
            record.channel().map_or_else(|| !self.has_limited_names(), |it| self.may_read(&it))
        };
        all.iter().filter(is_visible).cloned().collect()
    }

    /// A service without its references to unreadable channels.
    fn service(&self, service: &Service) -> Service {
        let mut shown = service.clone();
        shown.sends.retain(|it| self.may_read(&it.channel));
        shown.receives.retain(|it| self.may_read(&it.channel));
        self.remove_hidden_members(&mut shown);
        shown
    }

    /// A consumer without the names of unreadable channels.
    fn consumer(&self, consumer: &Consumer) -> Consumer {
        let mut shown = consumer.clone();
        for output in &mut shown.outputs {
            output.channel.take_if(|it| !self.may_read(it));
        }
        shown
    }
}

/// A viewer who sees everything.
#[derive(Debug, Clone, Copy)]
pub struct Unrestricted;

impl Viewer for Unrestricted {
    fn may_read(&self, _: &Channel) -> bool {
        true
    }

    fn may_see(&self, _: &Channel, _: &Consumer) -> bool {
        true
    }

    fn may_see_mirror(&self, _: &str) -> bool {
        true
    }
}
