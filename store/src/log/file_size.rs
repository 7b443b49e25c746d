//! Chooses the size of new log files, unless the operator has set it.

use protocol::record::BLANK_BYTES;

use crate::config::Config;

/// The disk of a new store has room for at least this many log files, unless they would be too small.
const FILES_MIN: u64 = 32;
const BYTES_MIN: u64 = 16 << 20;

/// The size of new files in a store that is being opened. `last_bytes` is that of its last file, if it has one.
pub(crate) fn at_open(config: &Config, last_bytes: Option<u64>) -> u64 {
    if !config.chooses_segment_bytes {
        return config.segment_bytes;
    }

    last_bytes.filter(|bytes| may_continue(config, *bytes)).unwrap_or_else(|| {
        // The free space does not count, because the size stays when other programs delete their files.
        let total = config.disk.room(&config.commit_log).map_or(u64::MAX, |room| room.total_bytes);
        let fitting: u64 = 1 << (total / FILES_MIN).max(1).ilog2();
        fitting.max(bytes_min(config)).min(config.segment_bytes)
    })
}

/// Whether the files after one of this size get the same size.
pub(crate) fn may_continue(config: &Config, bytes: u64) -> bool {
    config.chooses_segment_bytes && bytes >= bytes_min(config)
}

/// Every batch must fit into one file.
fn bytes_min(config: &Config) -> u64 {
    BYTES_MIN.max(((config.group_bytes_max + BLANK_BYTES) as u64).next_power_of_two())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Clock, Disk, DiskSpace};

    #[test]
    fn a_new_store_fits_its_files_to_the_disk_and_an_existing_one_keeps_their_size() {
        for (disk_mib, batch_mib, last_mib, expected_mib) in [
            (256, 8, None, 16),
            (256, 40, None, 64),
            (20 << 10, 8, None, 512),
            (1 << 20, 8, None, 1024),
            (256, 8, Some(1024), 1024),
            (1 << 20, 8, Some(80), 80),
            (1 << 20, 8, Some(1), 1024),
        ] {
            let room = DiskSpace { total_bytes: disk_mib << 20, available_bytes: 0 };
            let config = Config {
                chooses_segment_bytes: true,
                group_bytes_max: batch_mib << 20,
                disk: Disk::new(move |_| Ok(room)),
                ..Config::new("store", Clock::new(|| 0, || 0))
            };
            let last_bytes = last_mib.map(|mib: u64| mib << 20);
            assert_eq!(at_open(&config, last_bytes) >> 20, expected_mib, "{disk_mib} {last_mib:?}");

            let written = Config { chooses_segment_bytes: false, ..config };
            assert_eq!(at_open(&written, last_bytes), written.segment_bytes);
        }
    }
}
