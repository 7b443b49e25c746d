//! Reads the objects of backups and checks them against their hashes.

use std::collections::{HashMap, HashSet};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::image::check_layout;
use crate::manifest::{ArchivedFile, Group, LogFile, Object, Tier};
use crate::objects::{Objects, in_parallel};
use crate::observer::{Meter, Observer};
use crate::repository::{Repository, manifest_name};

/// The result of [`verify`].
#[derive(Clone, Debug, Default)]
pub struct Verification {
    /// The ids of the backups that were checked.
    pub backups: Vec<String>,
    pub objects: usize,
    pub bytes: u64,
    pub problems: Vec<Problem>,
}

/// A damaged or missing object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// The name of the object in the location.
    pub object: String,
    /// Completes a sentence about the object, as in "is missing".
    pub defect: String,
    pub contents: String,
    /// The ids of the backups that need the object.
    pub backups: Vec<String>,
}

/// Checks one backup, or all. An object that several backups share is read once.
pub fn verify(
    repository: &Repository,
    id: Option<&str>,
    observer: &dyn Observer,
) -> Result<Verification, Error> {
    let ids = id.map_or_else(|| repository.ids(), |id| Ok(vec![id.to_owned()]))?;
    if ids.is_empty() {
        return Err(repository.empty());
    }
    let mut verifier = Verifier {
        objects: Objects::new(repository),
        intact: HashSet::new(),
        damaged: HashMap::new(),
        result: Verification::default(),
    };
    for id in &ids {
        let meter = Meter::start(observer, &format!("verifying {id}, in MiB"));
        match repository.manifest(id) {
            Ok(manifest) => {
                meter.expect(manifest.bytes());
                manifest.groups.iter().try_for_each(|group| verifier.group(id, group, &meter))?;
            }
            Err(Error::Damaged { defect, .. }) => verifier.manifest_problem(id, defect),
            Err(error) => return Err(error),
        }
    }
    Ok(Verification { backups: ids, ..verifier.result })
}

struct Verifier<'a> {
    objects: Objects<'a>,
    intact: HashSet<Object>,
    /// The index of the problem of each damaged object.
    damaged: HashMap<Object, usize>,
    result: Verification,
}

impl Verifier<'_> {
    fn group(&mut self, id: &str, group: &Group, meter: &Meter<'_>) -> Result<(), Error> {
        let broker = &group.broker;
        let roots = group.roots().map(|(object, what)| (object, format!("{broker}: {what}")));
        self.check(id, roots.collect(), meter)?;
        let mut files = Vec::new();
        for list in &group.log {
            let Some(file) = self.list::<LogFile>(*list)? else { continue };
            let pieces = file.pieces.iter().map(|piece| {
                (
                    piece.object,
                    format!("{broker}: the log from {} to {}", piece.position, piece.end()),
                )
            });
            self.check(id, pieces.collect(), meter)?;
            files.push(file);
        }
        if files.len() == group.log.len()
            && let Err(defect) = check_layout(&files, group.start, group.end)
        {
            self.manifest_problem(id, defect);
        }
        for tier in Tier::ALL {
            for list in group.lists(tier) {
                let Some(file) = self.list::<ArchivedFile>(*list)? else { continue };
                let contents = format!("{broker}: {}", tier.describe(&file.name));
                let parts = file.parts.iter().map(|part| (*part, contents.clone()));
                self.check(id, parts.collect(), meter)?;
            }
        }
        Ok(())
    }

    /// Reads a list, unless it has been reported as damaged.
    fn list<T: DeserializeOwned>(&self, object: Object) -> Result<Option<T>, Error> {
        self.intact.contains(&object).then(|| self.objects.read_json(object)).transpose()
    }

    /// Checks objects, each of which comes with a description of its contents.
    fn check(
        &mut self,
        id: &str,
        all: Vec<(Object, String)>,
        meter: &Meter<'_>,
    ) -> Result<(), Error> {
        let is_new = |object| !self.intact.contains(&object) && !self.damaged.contains_key(&object);
        meter.add(all.iter().filter(|(it, _)| !is_new(*it)).map(|(it, _)| it.bytes).sum());
        let new: Vec<_> = all.iter().filter(|(object, _)| is_new(*object)).collect();
        let results = in_parallel(&new, |(object, _)| {
            meter.add(object.bytes);
            match self.objects.read(*object) {
                Err(Error::Damaged { object, defect }) => Ok(Some((object, defect))),
                result => result.map(|_| None),
            }
        })?;
        for ((object, contents), damage) in new.into_iter().zip(results) {
            self.result.objects += 1;
            self.result.bytes += object.bytes;
            let Some((name, defect)) = damage else {
                self.intact.insert(*object);
                continue;
            };
            self.damaged.insert(*object, self.result.problems.len());
            let contents = contents.clone();
            let backups = Vec::new();
            self.result.problems.push(Problem { object: name, defect, contents, backups });
        }
        for index in all.iter().filter_map(|(object, _)| self.damaged.get(object)) {
            let backups = &mut self.result.problems[*index].backups;
            if backups.last().is_none_or(|last| last != id) {
                backups.push(id.to_owned());
            }
        }
        Ok(())
    }

    fn manifest_problem(&mut self, id: &str, defect: String) {
        let object = manifest_name(id);
        let contents = "the manifest".to_owned();
        self.result.problems.push(Problem {
            object,
            defect,
            contents,
            backups: vec![id.to_owned()],
        });
    }
}
