//! The text in which a command says what it will do.

use anyhow::Result;

use crate::sequences::world::{Clients, World};

#[derive(Debug)]
pub(super) struct Plan(pub(super) String);

impl Plan {
    pub(super) fn of(world: &mut World, line: &str) -> Result<Self> {
        world.run(Clients::Stopped, &format!("{line} --dry-run")).map(Self)
    }

    /// Whether a line has both the name of an object and a text.
    pub(super) fn says(&self, name: &str, text: &str) -> bool {
        let has_name = |line: &str| {
            line.split(|it: char| !it.is_alphanumeric() && it != '-').any(|word| word == name)
        };
        self.0.lines().any(|line| line.contains(text) && has_name(line))
    }

    pub(super) fn names(&self, name: &str) -> bool {
        self.says(name, "")
    }

    /// The topics whose order keys the plan moves may be reordered.
    pub(super) fn allow_reordering(&self, world: &mut World) {
        for topic in world.topics.iter_mut().filter(|it| self.says(it.kind.name, "order keys")) {
            topic.allow_reordering();
        }
    }
}
