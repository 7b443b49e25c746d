//! Leader epochs: they record which master wrote each part of the log, and show up to where two logs are equal.

use std::fmt::Write as _;
use std::io;
use std::path::Path;

use parking_lot::Mutex;

/// The part of the log that one master wrote. It runs from `start` to the start of the next epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epoch {
    pub number: i32,
    pub start: u64,
}

/// The epochs of a log, oldest first. Numbers and start positions never decrease. Empty epochs are kept, because other
/// replicas may use them to match their logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Epochs(Vec<Epoch>);

/// The error for an epoch that would not follow the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("epoch {number} at position {start} does not follow epoch {} at position {}", last.number, last.start)]
pub struct EpochRefused {
    pub number: i32,
    pub start: u64,
    pub last: Epoch,
}

/// The epoch file has the same name and format as in a stock broker.
const FILE: &str = "epochFileCheckpoint";
/// Keeps [`Epochs::fit_to_log`] from writing a file again that [`Epochs::discard`] removes meanwhile.
static REWRITING: Mutex<()> = Mutex::new(());

impl Epochs {
    /// Builds the list from epochs in order, skipping any that do not follow the previous one.
    pub fn new(epochs: impl IntoIterator<Item = Epoch>) -> Self {
        let mut all = Self::default();
        for epoch in epochs {
            let _ = all.begin(epoch);
        }
        all
    }

    pub fn all(&self) -> &[Epoch] {
        &self.0
    }

    pub fn last(&self) -> Option<Epoch> {
        self.0.last().copied()
    }

    /// Adds the next epoch. Repeating the last epoch with the same start is not an error.
    pub fn begin(&mut self, epoch: Epoch) -> Result<(), EpochRefused> {
        if let Some(last) = self.last() {
            if last == epoch {
                return Ok(());
            }
            if epoch.number <= last.number || epoch.start < last.start {
                return Err(EpochRefused { number: epoch.number, start: epoch.start, last });
            }
        }
        self.0.push(epoch);
        Ok(())
    }

    /// The epoch in which the record at `position` was written.
    pub fn at(&self, position: u64) -> Option<Epoch> {
        self.0.iter().rfind(|epoch| epoch.start <= position).copied()
    }

    /// The end of the epoch that contains `position`, or `None` for the last epoch.
    pub fn end_of_part(&self, position: u64) -> Option<u64> {
        self.0.iter().map(|epoch| epoch.start).find(|start| *start > position)
    }

    /// Removes the epochs that start after the new end of the log.
    pub fn truncate(&mut self, end: u64) {
        self.0.retain(|epoch| epoch.start <= end);
    }

    /// The position up to which this log, which ends at `end`, equals the other log. `None` if they share no epoch.
    pub fn common(&self, end: u64, other: &Epochs, other_end: u64) -> Option<u64> {
        let end_of = |epochs: &Epochs, at: usize, end: u64| {
            epochs.0.get(at + 1).map_or(end, |next| next.start.min(end))
        };
        for (at, epoch) in self.0.iter().enumerate().rev() {
            if let Some(there) = other.0.iter().position(|it| it == epoch) {
                return Some(end_of(self, at, end).min(end_of(other, there, other_end)));
            }
        }
        None
    }

    /// Reads the epoch file of a store. A log that was never replicated has no such file.
    pub fn read(root: &Path) -> io::Result<Self> {
        match std::fs::read_to_string(root.join(FILE)) {
            Ok(text) => Self::parse(&text).ok_or_else(|| {
                let path = root.join(FILE);
                let remark = format!(
                    "{} is damaged; remove this file, and the broker compares its log with the master's",
                    path.display()
                );
                io::Error::new(io::ErrorKind::InvalidData, remark)
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    /// Removes the epochs that start after the end of the log from the file. The file is synced before the log, so a power
    /// loss can leave such epochs, and the log would then appear more complete than it is.
    pub fn fit_to_log(root: &Path, end: u64) -> io::Result<()> {
        let _rewriting = REWRITING.lock();
        let mut epochs = Self::read(root)?;
        if epochs.last().is_some_and(|last| last.start > end) {
            epochs.truncate(end);
            epochs.write(root)?;
        }
        Ok(())
    }

    /// Removes the file durably, because its numbers belong to another history.
    pub fn discard(root: &Path) -> io::Result<()> {
        let _rewriting = REWRITING.lock();
        match std::fs::remove_file(root.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| std::fs::File::open(root)?.sync_all()),
        }
    }

    /// Replaces the file and makes it durable.
    pub fn write(&self, root: &Path) -> io::Result<()> {
        machine::atomic_file::write_atomically(&root.join(FILE), self.text().as_bytes())
    }

    fn text(&self) -> String {
        let mut lines = String::new();
        for Epoch { number, start } in &self.0 {
            let _ = writeln!(lines, "{number}-{start}");
        }
        format!("{}\n{}\n{lines}", self.0.len(), checksum(&lines))
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '\n');
        let count: usize = parts.next()?.trim().parse().ok()?;
        let crc: u32 = parts.next()?.trim().parse().ok()?;
        let lines = parts.next().unwrap_or_default();
        // As in a stock broker, a checksum of 0 means that none was computed.
        if crc != 0 && crc != checksum(lines) {
            return None;
        }
        let epoch = |line: &str| {
            let (number, start) = line.trim().split_once('-')?;
            Some(Epoch { number: number.parse().ok()?, start: start.parse().ok()? })
        };
        let epochs: Option<Vec<Epoch>> = lines.lines().map(epoch).collect();
        let epochs = epochs.filter(|epochs| epochs.len() == count)?;
        let read = Self::new(epochs);
        (read.0.len() == count).then_some(read)
    }
}

fn checksum(lines: &str) -> u32 {
    crc32fast::hash(lines.as_bytes()) & 0x7FFF_FFFF
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(pairs: &[(i32, u64)]) -> Epochs {
        Epochs(pairs.iter().map(|&(number, start)| Epoch { number, start }).collect())
    }

    #[test]
    fn two_logs_are_the_same_up_to_the_end_of_their_newest_common_epoch() {
        let check = |ours: &[(i32, u64)], end, theirs: &[(i32, u64)], their_end, expected| {
            let ours = epochs(ours);
            let theirs = epochs(theirs);
            assert_eq!(ours.common(end, &theirs, their_end), expected, "{ours:?} {theirs:?}");
            assert_eq!(theirs.common(their_end, &ours, end), expected, "{theirs:?} {ours:?}");
        };
        check(&[(1, 0)], 100, &[(1, 0)], 80, Some(80));
        check(&[(1, 0)], 100, &[(1, 0), (2, 80)], 300, Some(80));
        check(&[(1, 0), (2, 80)], 300, &[(1, 0), (3, 90)], 200, Some(80));
        check(&[(1, 0), (2, 80), (4, 120)], 300, &[(1, 0), (2, 80), (3, 100)], 200, Some(100));
        // An empty epoch distinguishes two logs like any other epoch.
        check(&[(1, 0), (2, 80)], 80, &[(1, 0), (2, 80), (3, 80)], 90, Some(80));
        check(&[(1, 0), (2, 50)], 100, &[(2, 60)], 100, None);
        check(&[], 100, &[(1, 0)], 100, None);
    }

    #[test]
    fn epochs_begin_in_order_and_once() {
        let mut all = epochs(&[(1, 0), (3, 50)]);
        for (number, start, taken) in
            [(3, 50, true), (3, 60, false), (2, 60, false), (4, 40, false), (4, 50, true)]
        {
            assert_eq!(all.begin(Epoch { number, start }).is_ok(), taken, "{number} {start}");
        }
        assert_eq!(all, epochs(&[(1, 0), (3, 50), (4, 50)]));
        assert_eq!(all.at(49).map(|epoch| epoch.number), Some(1));
        assert_eq!(all.at(50).map(|epoch| epoch.number), Some(4));
        assert_eq!((all.end_of_part(10), all.end_of_part(50)), (Some(50), None));
        all.truncate(49);
        assert_eq!(all, epochs(&[(1, 0)]));
    }

    #[test]
    fn an_epoch_that_begins_behind_the_end_of_the_log_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        epochs(&[(1, 0), (2, 80), (3, 100)]).write(dir.path()).unwrap();
        Epochs::fit_to_log(dir.path(), 80).unwrap();
        assert_eq!(Epochs::read(dir.path()).unwrap(), epochs(&[(1, 0), (2, 80)]));
    }

    #[test]
    fn the_file_is_stocks_and_damage_is_told() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Epochs::read(dir.path()).unwrap(), Epochs::default());
        let all = epochs(&[(7, 7000), (8, 8000)]);
        all.write(dir.path()).unwrap();
        let text = std::fs::read_to_string(dir.path().join(FILE)).unwrap();
        // The exact example from the documentation of the stock class.
        assert_eq!(text, "2\n773307083\n7-7000\n8-8000\n");
        assert_eq!(Epochs::read(dir.path()).unwrap(), all);
        for wrong in ["", "2\n1\n7-7000\n8-8000\n", "1\n0\n7-7000\n8-8000\n", "2\n0\n8-1\n7-2\n"] {
            std::fs::write(dir.path().join(FILE), wrong).unwrap();
            assert!(Epochs::read(dir.path()).is_err(), "{wrong:?}");
        }
    }
}
