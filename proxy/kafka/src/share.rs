//! Share groups, whose members divide the records of a topic instead of its partitions.

pub(crate) mod offsets;
pub(crate) mod settings;
