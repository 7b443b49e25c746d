//! Turns stored records into the points of a query. It has no I/O and no clock.

use std::collections::{BTreeSet, HashMap, HashSet};

use broker_state::history::sample::{self, Backlog, Header};
use protocol::body::history::{
    HistoryReply, HistoryRequest, Point, SELECTIONS_MAX, Selection, SeriesKey, SeriesKind,
};

/// The names that a reply lists, and the keys for which the matching selections are remembered.
const KEYS_MAX: usize = 20_000;

/// A bit for each selection of the query.
type Selected = u128;
const _: () = assert!(SELECTIONS_MAX <= Selected::BITS as usize);

#[derive(Debug)]
pub(super) struct Plot<'q> {
    request: &'q HistoryRequest,
    names: Vec<Option<HashSet<&'q str>>>,
    matches: HashMap<Box<str>, Selected>,
    listed: BTreeSet<(SeriesKind, String)>,
    /// The backlogs of the selected series after the last record.
    backlogs: HashMap<Box<str>, (Selected, Backlog)>,
    /// The selections for which the last record had no room.
    unknown: Selected,
    /// The end of the last record.
    pub end_ms: i64,
    reply: HistoryReply,
}

fn is_total(selection: &Selection) -> bool {
    selection.names.is_none() && selection.part.is_none()
}

fn indexes(mut selected: Selected) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let index = (selected != 0).then(|| selected.trailing_zeros() as usize)?;
        selected &= selected - 1;
        Some(index)
    })
}

impl<'q> Plot<'q> {
    /// The request must be within the limits on points and selections, and have a positive step.
    pub(super) fn new(request: &'q HistoryRequest) -> Self {
        let names =
            |it: &'q Selection| Some(it.names.as_ref()?.iter().map(String::as_str).collect());
        Self {
            request,
            names: request.selections.iter().map(names).collect(),
            matches: HashMap::new(),
            listed: BTreeSet::new(),
            backlogs: HashMap::new(),
            unknown: 0,
            end_ms: -1,
            reply: HistoryReply {
                lines: vec![vec![None; request.points]; request.selections.len()],
                disk_percent: vec![None; request.points],
                ..HistoryReply::default()
            },
        }
    }

    /// Adds a record and the idle time before it. Records must be added in the order of their times.
    pub(super) fn add(&mut self, header: Header, rows: &str) {
        if header.end_ms <= self.end_ms {
            return;
        }
        let mut counts = vec![[0; 3]; self.names.len()];
        if header.is_first {
            self.backlogs.clear();
            self.unknown = 0;
        }
        if header.is_first || self.end_ms >= header.idle_since_ms {
            self.fill(header.idle_since_ms.max(self.end_ms), header.start_ms, &counts, header);
        }
        if header.is_full {
            self.backlogs.clear();
        }
        let mut present = 0;
        for (figures, key) in sample::rows(rows) {
            let selected = self.selected(key);
            let Some(figures) = (selected != 0).then(|| sample::parse_figures(figures)).flatten()
            else {
                continue;
            };
            present |= selected;
            for index in indexes(selected) {
                let pairs = counts[index].iter_mut().zip(figures.counts);
                pairs.for_each(|(sum, count): (&mut u64, u64)| *sum = sum.saturating_add(count));
            }
            if figures.backlog == Backlog::default() {
                self.backlogs.remove(key);
            } else {
                self.backlogs.insert(key.into(), (selected, figures.backlog));
            }
        }
        let selections = self.request.selections.iter().enumerate();
        let truncated = selections
            .filter(|(_, it)| header.truncated & sample::bit(it.kind) != 0 && !is_total(it));
        self.unknown = truncated.fold(0, |all: Selected, (index, _)| all | 1 << index) & !present;
        self.fill(header.start_ms, header.end_ms, &counts, header);
        self.end_ms = header.end_ms;
    }

    fn selected(&mut self, text: &str) -> Selected {
        if let Some(selected) = self.matches.get(text) {
            return *selected;
        }
        let Some(SeriesKey { kind, name, part, detail }) = sample::parse_key(text) else {
            return 0;
        };
        let mut selected = 0;
        for (index, (selection, names)) in
            self.request.selections.iter().zip(&self.names).enumerate()
        {
            let matches = selection.kind == kind
                && is_total(selection) == name.is_empty()
                && names.as_ref().is_none_or(|names| names.contains(name.as_str()))
                && selection.part.as_ref().is_none_or(|it| *it == part)
                && selection.detail.as_ref().is_none_or(|it| *it == detail);
            selected |= Selected::from(matches) << index;
        }
        if self.request.list_names && !name.is_empty() && self.listed.len() < KEYS_MAX {
            // The permission for a rule names the bus and the rule.
            let is_rule = kind == SeriesKind::Target;
            self.listed.insert((kind, if is_rule { format!("{name}/{part}") } else { name }));
        }
        if self.matches.len() < KEYS_MAX {
            self.matches.insert(text.into(), selected);
        }
        selected
    }

    /// Divides the counts of an interval among the points that it overlaps.
    fn fill(&mut self, start_ms: i64, end_ms: i64, counts: &[[u64; 3]], header: Header) {
        let HistoryRequest { from_ms, step_ms, points, .. } = *self.request;
        if end_ms <= start_ms.max(from_ms) {
            return;
        }
        let mut backlogs = vec![Backlog::default(); counts.len()];
        for (selected, backlog) in self.backlogs.values() {
            indexes(*selected).for_each(|index| backlogs[index].add(*backlog));
        }
        for at in ((start_ms - from_ms).max(0) / step_ms) as usize..points {
            let left_ms = from_ms + at as i64 * step_ms;
            if left_ms >= end_ms {
                break;
            }
            let right_ms = end_ms.min(left_ms + step_ms);
            let share = (right_ms - left_ms.max(start_ms)) as f64 / (end_ms - start_ms) as f64;
            // In idle time the wait grows. A record knows it only for its end.
            let measured_ms = if end_ms == header.end_ms && start_ms == header.start_ms {
                end_ms
            } else {
                right_ms
            };
            for (index, line) in self.reply.lines.iter_mut().enumerate() {
                if self.unknown & 1 << index == 0 {
                    let Point(sums, lag, wait_ms) = line[at].get_or_insert_default();
                    let pairs = sums.iter_mut().zip(counts[index]);
                    pairs.for_each(|(sum, count)| *sum += count as f64 * share);
                    (*lag, *wait_ms) = (backlogs[index].lag, backlogs[index].wait_ms(measured_ms));
                }
            }
            if header.disk_permille > 0 {
                self.reply.disk_percent[at] = Some(f64::from(header.disk_permille) / 10.0);
            }
        }
    }

    pub(super) fn finish(self) -> HistoryReply {
        HistoryReply { names: self.listed.into_iter().collect(), ..self.reply }
    }
}
