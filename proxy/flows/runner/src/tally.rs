//! The numbers of events of each step and each target. A task stores its own numbers in its checkpoint.

use std::collections::BTreeMap;

use flow::Plan;
use flow::api::{StepCounts, TargetCounts};
use serde::{Deserialize, Serialize};

use crate::names;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tally {
    /// A hash of the types of the steps. When it changes, the numbers of the steps begin again.
    shape: u32,
    /// The events that have reached each step, and last the targets.
    entered: Vec<u64>,
    /// The dead letters by the number of their step.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    dead: BTreeMap<usize, u64>,
    /// The written events and the dead letters by the name of their target.
    targets: BTreeMap<String, (u64, u64)>,
}

impl Tally {
    /// Forgets the numbers of steps and targets that `plan` no longer has.
    pub(crate) fn fit(&mut self, plan: &Plan) {
        let kinds = plan.step_kinds();
        let shape =
            names::hash(&kinds.iter().map(|kind| kind.as_bytes()).collect::<Vec<_>>()) as u32;
        if self.shape != shape {
            (self.shape, self.entered, self.dead) = (shape, Vec::new(), BTreeMap::new());
        }
        self.entered.resize(kinds.len() + 1, 0);
        self.targets.retain(|name, _| plan.targets().iter().any(|it| it.target.name == *name));
    }

    pub(crate) fn add_entered(&mut self, entered: impl Iterator<Item = u64>) {
        self.entered.iter_mut().zip(entered).for_each(|(total, more)| *total += more);
    }

    pub(crate) fn add_dead(&mut self, step: usize, dead: u64) {
        *self.dead.entry(step).or_default() += dead;
    }

    pub(crate) fn add_target(&mut self, name: &str, written: u64, dead: u64) {
        match self.targets.get_mut(name) {
            Some(total) => *total = (total.0 + written, total.1 + dead),
            None => drop(self.targets.insert(name.to_owned(), (written, dead))),
        }
    }

    /// Adds up the numbers of a flow's tasks.
    pub(crate) fn sum(
        plan: &Plan,
        tasks: impl Iterator<Item = Self>,
    ) -> (Vec<StepCounts>, Vec<TargetCounts>) {
        let mut total = Self::default();
        total.fit(plan);
        for mut task in tasks {
            task.fit(plan);
            total.add_entered(task.entered.into_iter());
            task.dead.into_iter().for_each(|(step, dead)| total.add_dead(step, dead));
            task.targets.into_iter().for_each(|(name, it)| total.add_target(&name, it.0, it.1));
        }
        let steps = total.entered.windows(2).zip(1..).map(|(pair, step)| StepCounts {
            step,
            input: pair[0],
            output: pair[1],
            dead: total.dead.get(&step).copied().unwrap_or(0),
        });
        let targets = plan.targets().iter().map(|it| {
            let (written, dead) = total.targets.get(&it.target.name).copied().unwrap_or_default();
            TargetCounts { name: it.target.name.clone(), written, dead }
        });
        (steps.collect(), targets.collect())
    }
}
