//! Plans the statements that give the columns of a copy the names that they now have at the source.
//!
//! MySQL commits each statement, so a plan starts from the copy as it is. It leaves out a rename
//! that an earlier attempt or the user has made.

use connector::Shape;

use crate::alterations::{Alteration, CopyShape, has};

/// A name is cut to this length to leave room for a suffix. PostgreSQL allows 63 bytes.
const STEM_BYTES_MAX: usize = 50;

/// A column that the source has renamed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rename {
    pub from: String,
    pub to: String,
}

/// A copy as it is after some renames.
#[derive(Debug)]
pub(crate) struct Renaming<'a> {
    original: CopyShape<'a>,
    /// Its columns are in the order of the original's.
    shape: Shape,
    unique: Vec<Vec<String>>,
    statements: Vec<Alteration>,
}

impl<'a> Renaming<'a> {
    /// `last` has the names in the source's previous definition, and `kept` those of the columns
    /// that it dropped earlier.
    pub(crate) fn plan(
        copy: CopyShape<'a>,
        source: &Shape,
        renames: &[Rename],
        last: &[String],
        kept: &[String],
    ) -> Self {
        let place = |name: &str| place_of(copy.shape, name);
        let is_available = |name: &str| place(name).is_none() || has(last, name) || has(kept, name);
        let moves: Vec<(usize, &str)> = renames
            .iter()
            .filter(|rename| is_available(&rename.to))
            .filter_map(|rename| Some((place(&rename.from)?, rename.to.as_str())))
            .collect();

        let mut renaming = Self {
            original: copy,
            shape: copy.shape.clone(),
            unique: copy.unique.to_vec(),
            statements: Vec::new(),
        };

        // The values of a new column must not overwrite those of an old one with its name.
        for name in source.columns.iter().map(|column| &column.name) {
            let is_added = has(kept, name) && renames.iter().all(|rename| rename.to != *name);
            let is_taken = is_added || moves.iter().any(|(_, to)| *to == name.as_str());
            if let Some(at) = place(name).filter(|_| is_taken) {
                let unused = renaming.unused_name(name, source);
                renaming.rename(at, &unused);
            }
        }

        for (at, to) in moves {
            renaming.rename(at, to);
        }
        renaming
    }

    pub(crate) fn copy(&self) -> CopyShape<'_> {
        CopyShape { name: self.original.name, shape: &self.shape, unique: &self.unique }
    }

    /// The name that a column has after the renames.
    pub(crate) fn new_name(&self, name: &str) -> String {
        let place = place_of(self.original.shape, name);
        place.map_or(name, |at| &self.shape.columns[at].name).to_owned()
    }

    /// Adds the renames to the alterations of [`Self::copy`]. Types are changed first, because a
    /// target writes those statements from the present definitions of the columns.
    pub(crate) fn merge(&self, alterations: Vec<Alteration>) -> Vec<Alteration> {
        let mut before = Vec::new();
        let mut after = Vec::new();
        for mut alteration in alterations {
            let name = match &mut alteration {
                Alteration::Widen { column, .. } => column,
                Alteration::Convert(column) | Alteration::Retype(column) => &mut column.name,
                _ => {
                    after.push(alteration);
                    continue;
                }
            };
            if let Some(at) = place_of(&self.shape, name) {
                name.clone_from(&self.original.shape.columns[at].name);
            }
            before.push(alteration);
        }
        [before, self.statements.clone(), after].concat()
    }

    fn rename(&mut self, at: usize, to: &str) {
        let from = std::mem::replace(&mut self.shape.columns[at].name, to.to_owned());
        for name in self.shape.key.iter_mut().chain(self.unique.iter_mut().flatten()) {
            if *name == from {
                to.clone_into(name);
            }
        }
        self.statements.push(Alteration::Rename(from, to.to_owned()));
    }

    /// `NAME_dropped`, followed by a number if that name is in use.
    fn unused_name(&self, name: &str, source: &Shape) -> String {
        let stem = (0..=STEM_BYTES_MAX).rev().find_map(|end| name.get(..end)).unwrap_or(name);
        let mut unused = format!("{stem}_dropped");
        let mut number = 1;
        while place_of(&self.shape, &unused).is_some() || place_of(source, &unused).is_some() {
            number += 1;
            unused = format!("{stem}_dropped_{number}");
        }
        unused
    }
}

/// A rename that is part of a swap, or of a longer cycle, of columns that the copy has.
pub(crate) fn swapped<'r>(renames: &'r [Rename], copy: &Shape) -> Option<&'r Rename> {
    renames.iter().find(|first| {
        let mut name = &first.to;
        for _ in renames {
            let next = renames.iter().find(|rename| rename.from.eq_ignore_ascii_case(name));
            match next.filter(|next| place_of(copy, &next.from).is_some()) {
                Some(next) if next == *first => return true,
                Some(next) => name = &next.to,
                None => break,
            }
        }
        false
    })
}

/// The index of a column. If no name is equal, the case of ASCII letters is ignored.
fn place_of(shape: &Shape, name: &str) -> Option<usize> {
    let names = || shape.columns.iter().map(|column| &column.name);
    let exact = names().position(|own| own == name);
    exact.or_else(|| names().position(|own| own.eq_ignore_ascii_case(name)))
}
