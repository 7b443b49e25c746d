//! The index of pending messages: a queue by due time, with only the newest and the next due entries in memory.
//!
//! New entries are gathered; when they are many they are written as one sorted run. The next due entry is the first
//! of all runs and of what was gathered. Many runs are merged into one, a step at a time, so that nothing due has to
//! wait for it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io;

use crate::{Entry, Progress};

/// Entries that are gathered in memory before they are written as a run: 3 MiB of them.
pub const FRESH_MAX: usize = 128 * 1024;
/// Entries of a run that are in memory, at most.
const READ_AHEAD: usize = 512;
/// Entries that are gone through for a count, while deliveries wait.
const COUNTED_MAX: u64 = 16 * 1024;
/// So many runs there may be before some are merged, and so many are merged at once.
const RUNS_MAX: usize = 16;
const MERGED: usize = 12;

/// Where sorted runs are kept, by number. What was appended is read back the same until it is removed.
pub trait Runs {
    /// Adds entries behind those of the run, which is new if there are none.
    fn append(&mut self, run: u64, entries: &[Entry]) -> io::Result<()>;

    /// Appends up to `count` entries to `out`, from this one on.
    fn read(&self, run: u64, from: u64, count: usize, out: &mut VecDeque<Entry>) -> io::Result<()>;
}

/// What a start has to know of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunInfo {
    pub number: u64,
    pub entries: u64,
    /// Its messages lie before this position of the log.
    pub end: u64,
}

#[derive(Debug)]
pub struct Index<R> {
    storage: R,
    fresh: BinaryHeap<Reverse<Entry>>,
    runs: BTreeMap<u64, RunInfo>,
    merge: Merge,
    combining: Option<Combining>,
    next_run: u64,
    /// The last entry that was taken; the same may stand in two runs after a crash.
    last: Option<Entry>,
    /// Recalls that were taken and still count, as something may come that is due with them.
    recalls: Vec<Entry>,
    /// Everything that was added lies before this position.
    end: u64,
    /// Runs nobody needs once it is written down which ones are left.
    dropped: Vec<u64>,
    fresh_max: usize,
}

/// Runs that are being merged into a new one.
#[derive(Debug)]
struct Combining {
    inputs: Vec<u64>,
    merge: Merge,
    output: RunInfo,
    /// The last entry that was taken from the inputs since this began: what comes before it is taken, too.
    taken: Option<Entry>,
}

impl<R: Runs> Index<R> {
    /// The index as it was written down, with what was delivered since left out.
    pub fn open(storage: R, runs: &[RunInfo], progress: &Progress) -> io::Result<Self> {
        let next_run = runs.iter().map(|run| run.number + 1).max().unwrap_or(0);
        let mut index = Self {
            storage,
            fresh: BinaryHeap::new(),
            runs: runs.iter().map(|run| (run.number, *run)).collect(),
            merge: Merge::default(),
            combining: None,
            next_run,
            last: None,
            recalls: Vec::new(),
            end: runs.iter().map(|run| run.end).max().unwrap_or(0),
            dropped: Vec::new(),
            fresh_max: FRESH_MAX,
        };
        for run in runs {
            // Recalls of the last millisecond count on, and what is delivered of it is left out one by one.
            let from_ms = progress.delivered_ms(run.end).unwrap_or(i64::MIN);
            let from = seek(&index.storage, run, &Entry::first_at(from_ms))?;
            index.merge.add(&index.storage, run, from)?;
        }
        Ok(index)
    }

    /// Gathers fewer entries, for tests of what happens with many runs.
    #[cfg(test)]
    pub(crate) fn with_fresh_max(self, fresh_max: usize) -> Self {
        Self { fresh_max, ..self }
    }

    pub fn storage(&self) -> &R {
        &self.storage
    }

    pub fn storage_mut(&mut self) -> &mut R {
        &mut self.storage
    }

    /// Entries that are pending, with what was written again or recalled meanwhile.
    pub fn len(&self) -> u64 {
        self.fresh.len() as u64 + self.merge.left()
    }

    pub fn is_empty(&self) -> bool {
        self.fresh.is_empty() && self.merge.heads.is_empty()
    }

    /// Entries that are not only on disk.
    pub fn entries_in_memory(&self) -> usize {
        let ahead = self.merge.cursors.values().map(|cursor| cursor.ahead.len() + 1);
        self.fresh.len() + ahead.sum::<usize>()
    }

    /// Everything that was added lies before this position of the log.
    pub fn end(&self) -> u64 {
        self.end
    }

    pub fn add(&mut self, entry: Entry) {
        self.end = self.end.max(entry.position() + 1);
        self.fresh.push(Reverse(entry));
    }

    /// Takes back what was taken and could not be delivered, and with it the recalls that may be of it.
    pub fn put_back(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let entries = entries.into_iter().chain(self.recalls.drain(..));
        self.fresh.extend(entries.map(Reverse));
        self.last = None;
    }

    /// When the next entry is due.
    pub fn next_ms(&self) -> Option<i64> {
        let fresh = self.fresh.peek().map(|Reverse(entry)| entry.due_ms);
        [fresh, self.merge.peek().map(|entry| entry.due_ms)].into_iter().flatten().min()
    }

    /// Takes the next entry that is due now and not done with.
    pub fn take(&mut self, now_ms: i64, progress: &Progress) -> io::Result<Option<Entry>> {
        loop {
            let fresh = self.fresh.peek().map(|Reverse(entry)| *entry);
            let Some(next) = [fresh, self.merge.peek()].into_iter().flatten().min() else {
                return Ok(None);
            };
            if next.due_ms > now_ms {
                return Ok(None);
            }
            if fresh == Some(next) {
                self.fresh.pop();
            } else if let Some(run) = self.merge.pop(&self.storage)?
                && let Some(combining) = &mut self.combining
                && combining.inputs.contains(&run)
            {
                combining.taken = combining.taken.max(Some(next));
            }
            let again = self.last.replace(next) == Some(next);
            if !again && !progress.is_done(&next) {
                if next.is_recall() {
                    if self.recalls.len().is_power_of_two() {
                        self.recalls.retain(|recall| !progress.is_done(recall));
                    }
                    self.recalls.push(next);
                }
                return Ok(Some(next));
            }
        }
    }

    /// Whether enough was gathered for [`Index::write_out`].
    pub fn is_full(&self) -> bool {
        self.fresh.len() >= self.fresh_max
    }

    /// Writes what was gathered as a run. After it, everything that was added and is not done with is in runs. Only
    /// when everything that was taken is delivered.
    pub fn write_out(&mut self, progress: &Progress) -> io::Result<()> {
        // They are taken once more, which changes nothing.
        self.fresh.extend(self.recalls.drain(..).map(Reverse));
        self.last = None;
        let gathered = std::mem::take(&mut self.fresh).into_sorted_vec();
        let entries: Vec<Entry> = gathered
            .iter()
            .rev()
            .map(|Reverse(entry)| *entry)
            .filter(|entry| !progress.is_done(entry))
            .collect();
        if entries.is_empty() {
            return Ok(());
        }
        let run = RunInfo { number: self.next_run, entries: entries.len() as u64, end: self.end };
        // A number is not used again: what a failed attempt left behind would come before these.
        self.next_run += 1;
        if let Err(error) = self.storage.append(run.number, &entries) {
            self.fresh = gathered.into();
            self.dropped.push(run.number);
            return Err(error);
        }
        self.runs.insert(run.number, run);
        self.merge.add(&self.storage, &run, 0)
    }

    /// Does a part of merging runs, if there are many; true while there is more to do. Only when nothing is due and
    /// what was taken is delivered.
    pub fn tidy(&mut self, progress: &Progress, entries_max: usize) -> io::Result<bool> {
        let Some(combining) = &mut self.combining else { return self.begin_to_combine() };
        let mut entries = Vec::with_capacity(entries_max);
        while entries.len() < entries_max
            && let Some(entry) = combining.merge.peek()
        {
            combining.merge.pop(&self.storage)?;
            if entries.last() != Some(&entry) && !progress.is_done(&entry) {
                entries.push(entry);
            }
        }
        let output = &mut combining.output;
        if !entries.is_empty() {
            self.storage.append(output.number, &entries)?;
            output.entries += entries.len() as u64;
        }
        if combining.merge.peek().is_some() {
            return Ok(true);
        }
        let Some(Combining { inputs, output, taken, .. }) = self.combining.take() else {
            return Ok(false);
        };
        for input in &inputs {
            self.runs.remove(input);
        }
        self.merge.remove(&inputs);
        self.dropped.extend(inputs);
        if output.entries == 0 {
            self.dropped.push(output.number);
        } else {
            let from = match taken {
                Some(taken) => seek(&self.storage, &output, &taken.next())?,
                None => 0,
            };
            self.runs.insert(output.number, output);
            self.merge.add(&self.storage, &output, from)?;
        }
        Ok(false)
    }

    /// Removes the entries that `is_gone` selects, and returns whether there were any. Only when everything that was taken
    /// is delivered.
    pub fn remove(&mut self, mut is_gone: impl FnMut(&Entry) -> bool) -> io::Result<bool> {
        let before = self.len();
        self.fresh.retain(|Reverse(entry)| !is_gone(entry));

        let rests = Vec::from_iter(self.merge.cursors.values().map(|it| (it.run, it.at())));
        for (run, from) in rests {
            let mut rest = Merge::default();
            rest.add(&self.storage, &run, from)?;
            while rest.peek().is_some_and(|entry| !is_gone(&entry)) {
                rest.pop(&self.storage)?;
            }
            if rest.peek().is_some() {
                self.rewrite(&run, from, &mut is_gone)?;
            }
        }
        Ok(self.len() < before)
    }

    /// Replaces a run with the entries from `from` on that are not gone.
    fn rewrite(
        &mut self,
        run: &RunInfo,
        from: u64,
        is_gone: &mut impl FnMut(&Entry) -> bool,
    ) -> io::Result<()> {
        // A merge would bring the entries back, so it begins anew.
        self.dropped.extend(self.combining.take().map(|combining| combining.output.number));
        let mut output = RunInfo { number: self.next_run, entries: 0, end: run.end };
        self.next_run += 1;

        let mut entries = VecDeque::new();
        for at in (from..run.entries).step_by(READ_AHEAD) {
            entries.clear();
            let count = (run.entries - at).min(READ_AHEAD as u64) as usize;
            let written = self.storage.read(run.number, at, count, &mut entries).and_then(|()| {
                entries.retain(|entry| !is_gone(entry));
                self.storage.append(output.number, entries.make_contiguous())
            });
            if let Err(error) = written {
                self.dropped.push(output.number);
                return Err(error);
            }
            output.entries += entries.len() as u64;
        }

        // An empty run is spent at once.
        self.merge.add(&self.storage, &output, 0)?;
        self.runs.insert(output.number, output);
        self.runs.remove(&run.number);
        self.merge.remove(&[run.number]);
        self.dropped.push(run.number);
        Ok(())
    }

    fn begin_to_combine(&mut self) -> io::Result<bool> {
        let mut live: Vec<_> = self.merge.cursors.values().collect();
        if live.len() <= RUNS_MAX {
            return Ok(false);
        }
        live.sort_by_key(|cursor| cursor.left());
        live.truncate(MERGED);
        let mut merge = Merge::default();
        let inputs: Vec<u64> = live.iter().map(|cursor| cursor.run.number).collect();
        let end = live.iter().map(|cursor| cursor.run.end).max().unwrap_or(0);
        for cursor in live {
            merge.add(&self.storage, &cursor.run, cursor.at())?;
        }
        let output = RunInfo { number: self.next_run, entries: 0, end };
        self.next_run += 1;
        self.combining = Some(Combining { inputs, merge, output, taken: None });
        Ok(true)
    }

    /// Writes everything out and says which runs a start needs, and which may be removed as soon as that is written
    /// down. Only when everything that was taken is delivered.
    pub fn runs(&mut self, progress: &Progress) -> io::Result<(Vec<RunInfo>, Vec<u64>)> {
        self.write_out(progress)?;
        let combining = self.combining.as_ref().map(|combining| &combining.inputs[..]);
        let is_input = |run: &u64| combining.is_some_and(|inputs| inputs.contains(run));
        let spent = std::mem::take(&mut self.merge.spent);
        let (needed, spent) = spent.into_iter().partition(is_input);
        self.merge.spent = needed;
        for run in &spent {
            self.runs.remove(run);
        }
        self.dropped.extend(spent);
        Ok((self.runs.values().copied().collect(), std::mem::take(&mut self.dropped)))
    }

    /// How many pending entries are due before each of these times, which rise. Counts what was recalled, too.
    pub fn count_before(&self, times_ms: &[i64]) -> io::Result<Vec<u64>> {
        let mut counts = vec![0; times_ms.len()];
        for Reverse(entry) in &self.fresh {
            let first = times_ms.partition_point(|time_ms| *time_ms <= entry.due_ms);
            counts.iter_mut().skip(first).take(1).for_each(|count| *count += 1);
        }
        for at in 1..counts.len() {
            counts[at] += counts[at - 1];
        }
        for cursor in self.merge.cursors.values() {
            for (count, time_ms) in counts.iter_mut().zip(times_ms) {
                let before = seek(&self.storage, &cursor.run, &Entry::first_at(*time_ms))?;
                *count += before.saturating_sub(cursor.at());
            }
        }
        Ok(counts)
    }

    /// As [`Index::count_before`], but without recalls and the earlier places of what was written again, as long
    /// as the entries are few enough to look at each.
    pub fn messages_before(&self, times_ms: &[i64], progress: &Progress) -> io::Result<Vec<u64>> {
        if self.len() > COUNTED_MAX {
            return self.count_before(times_ms);
        }
        let mut counts = vec![0; times_ms.len()];
        self.each(Entry::first_at(i64::MIN), progress, |entry| {
            for (count, time_ms) in counts.iter_mut().zip(times_ms) {
                *count += u64::from(!entry.is_recall() && entry.due_ms < *time_ms);
            }
            true
        })?;
        Ok(counts)
    }

    /// Shows pending entries in their order from this one on, until `see` has enough.
    pub fn each(
        &self,
        from: Entry,
        progress: &Progress,
        mut see: impl FnMut(Entry) -> bool,
    ) -> io::Result<()> {
        let fresh = self.fresh.iter().map(|Reverse(entry)| *entry);
        let mut fresh: Vec<_> = fresh.filter(|entry| *entry >= from).collect();
        fresh.sort_unstable();
        let mut fresh = fresh.into_iter().peekable();
        let mut merge = Merge::default();
        for cursor in self.merge.cursors.values() {
            let at = seek(&self.storage, &cursor.run, &from)?;
            merge.add(&self.storage, &cursor.run, at.max(cursor.at()))?;
        }
        let mut last = None;
        while let Some(next) = [fresh.peek().copied(), merge.peek()].into_iter().flatten().min() {
            if fresh.next_if_eq(&next).is_none() {
                merge.pop(&self.storage)?;
            }
            let again = last.replace(next) == Some(next);
            if !again && !progress.is_done(&next) && !see(next) {
                break;
            }
        }
        Ok(())
    }
}

/// Reads several runs as one, in order.
#[derive(Debug, Default)]
struct Merge {
    cursors: BTreeMap<u64, Cursor>,
    heads: BinaryHeap<Reverse<(Entry, u64)>>,
    /// Runs that were read to their end.
    spent: Vec<u64>,
}

/// How far a run was read. Its next entry is among the heads.
#[derive(Debug)]
struct Cursor {
    run: RunInfo,
    /// Entries that were read from the storage.
    read: u64,
    ahead: VecDeque<Entry>,
}

impl Cursor {
    /// The place of the entry that is among the heads.
    fn at(&self) -> u64 {
        self.read - self.ahead.len() as u64 - 1
    }

    fn left(&self) -> u64 {
        self.run.entries - self.at()
    }

    fn next(&mut self, storage: &impl Runs) -> io::Result<Option<Entry>> {
        if self.ahead.is_empty() {
            let left = usize::try_from(self.run.entries - self.read).unwrap_or(usize::MAX);
            storage.read(self.run.number, self.read, left.min(READ_AHEAD), &mut self.ahead)?;
            self.read += self.ahead.len() as u64;
        }
        Ok(self.ahead.pop_front())
    }
}

impl Merge {
    fn add(&mut self, storage: &impl Runs, run: &RunInfo, from: u64) -> io::Result<()> {
        let mut cursor = Cursor { run: *run, read: from, ahead: VecDeque::new() };
        match cursor.next(storage)? {
            Some(entry) => {
                self.heads.push(Reverse((entry, run.number)));
                self.cursors.insert(run.number, cursor);
            }
            None => {
                self.spent.push(run.number);
            }
        }
        Ok(())
    }

    fn remove(&mut self, runs: &[u64]) {
        self.heads.retain(|Reverse((_, run))| !runs.contains(run));
        self.cursors.retain(|run, _| !runs.contains(run));
        self.spent.retain(|run| !runs.contains(run));
    }

    fn left(&self) -> u64 {
        self.cursors.values().map(Cursor::left).sum()
    }

    fn peek(&self) -> Option<Entry> {
        self.heads.peek().map(|Reverse((entry, _))| *entry)
    }

    /// Takes the first entry; says which run it was in.
    fn pop(&mut self, storage: &impl Runs) -> io::Result<Option<u64>> {
        let Some(mut head) = self.heads.peek_mut() else { return Ok(None) };
        let Reverse((_, number)) = *head;
        let Some(cursor) = self.cursors.get_mut(&number) else { return Ok(None) };
        match cursor.next(storage)? {
            Some(next) => *head = Reverse((next, number)),
            None => {
                std::collections::binary_heap::PeekMut::pop(head);
                self.cursors.remove(&number);
                self.spent.push(number);
            }
        }
        Ok(Some(number))
    }
}

/// The place of the first entry of a run that is not before this one.
fn seek(storage: &impl Runs, run: &RunInfo, entry: &Entry) -> io::Result<u64> {
    let mut low = 0;
    let mut high = run.entries;
    let mut found = VecDeque::with_capacity(1);
    while low < high {
        let middle = low + (high - low) / 2;
        found.clear();
        storage.read(run.number, middle, 1, &mut found)?;
        match found.front() {
            Some(found) if found < entry => low = middle + 1,
            Some(_) => high = middle,
            None => {
                return Err(io::Error::other(format!(
                    "timer index file {} is truncated",
                    run.number
                )));
            }
        }
    }
    Ok(low)
}
