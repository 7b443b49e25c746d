//! The parts of the catalogue that one user may see.

use crate::channel::Channel;
use crate::consumer::Consumer;
use crate::declaration::{Service, Unreadable};

/// The permissions of a user. Services and teams are visible to all users.
pub trait Viewer {
    /// Whether the user may see a channel with its types, producers, shapes and messages.
    fn may_read(&self, channel: &Channel) -> bool;

    /// Whether the user may see the name, the filter and the targets of a consumer of a readable channel.
    fn may_see(&self, channel: &Channel, consumer: &Consumer) -> bool;

    /// Whether the user may see a mirror and the names of its sites.
    fn may_see_mirror(&self, name: &str) -> bool;

    /// The unreadable records of teams, services and readable channels.
    fn unreadable(&self, all: &[Unreadable]) -> Vec<Unreadable> {
        all.iter().filter(|it| it.channel().is_none_or(|it| self.may_read(&it))).cloned().collect()
    }

    /// A service without its references to unreadable channels.
    fn service(&self, service: &Service) -> Service {
        let mut shown = service.clone();
        shown.sends.retain(|it| self.may_read(&it.channel));
        shown.receives.retain(|it| self.may_read(&it.channel));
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
