//! Finds the step at which a dead letter continues if the steps have changed since it was written.

use json::node::Node;

/// The kind of each step of a flow, with a hash of its settings. Dead letters store it as text.
#[derive(Debug, Default)]
pub struct Outline(Vec<String>);

impl Outline {
    pub(crate) fn push(&mut self, kind: &str, step: &Node) {
        let hash = flow_state::hash(&[step.to_json().as_bytes()]);
        self.0.push(format!("{kind}:{:08x}", hash as u32));
    }

    pub fn to_text(&self) -> String {
        self.0.join(" ")
    }

    /// Returns the index of the next step for an event that has passed the first `passed` steps of the outline `old`.
    /// Returns `None` if the event could miss a step or pass one twice.
    pub fn resume(&self, old: &str, passed: usize) -> Option<usize> {
        let old: Vec<&str> = old.split_whitespace().collect();
        let new: Vec<&str> = self.0.iter().map(String::as_str).collect();
        let done = old.get(..passed)?;
        if new.starts_with(done) {
            return Some(passed);
        }
        // Some of the passed steps may have been removed, but not the last one, which marks the place.
        let next = new.iter().position(|step| !done.contains(step)).unwrap_or(new.len());
        let (before, after) = new.split_at(next);
        let is_unique = |step: &&str| old.iter().filter(|it| *it == step).count() == 1;
        if before.last() == done.last()
            && before.iter().all(is_unique)
            && !after.iter().any(|step| done.contains(step))
        {
            return Some(next);
        }
        // Otherwise only settings may have changed, and no step may have moved.
        let stayed = |(was, is): (&&str, &&str)| {
            was == is
                || was.split(':').next() == is.split(':').next()
                    && !old.contains(is)
                    && !new.contains(was)
        };
        (old.len() == new.len() && old.iter().zip(&new).all(stayed)).then_some(passed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_continues_only_where_it_misses_and_repeats_no_step() {
        let old = "parse:1 split:2 edits:hash edits:cast";
        for (new, expected) in [
            (old, Some(3)),
            ("parse:1 split:2 edits:hash filter:3 edits:fixed", Some(3)),
            ("parse:1 split:2 edits:hash", Some(3)),
            ("split:2 edits:hash edits:fixed", Some(2)),
            ("parse:changed split:2 edits:hash edits:fixed", Some(3)),
            ("parse:1 split:2 edits:new edits:hash edits:cast", None),
            ("parse:1 split:2 edits:cast edits:hash", None),
            ("parse:1 edits:mask split:2 edits:hash", None),
            ("parse:1 split:2 edits:cast", None),
            ("", None),
        ] {
            let outline = Outline(new.split_whitespace().map(str::to_owned).collect());
            assert_eq!(outline.resume(old, 3), expected, "{new}");
            assert_eq!(outline.resume("", 0), Some(0), "{new}");
        }
    }
}
