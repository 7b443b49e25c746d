//! Checks that a stock broker can address the log files. It computes the position in a file as the offset modulo
//! `mappedFileSizeCommitLog`, whereas FerroMQ accepts files of any size.

use anyhow::{Result, bail};
use broker_state::config::LOG_FILE_BYTES_MIN;
use store::stock::files::NumberedFile;

const STOCK_DEFAULT_BYTES: u64 = 1 << 30;
/// The setting is a Java `int`.
const STOCK_BYTES_MAX: u64 = i32::MAX as u64;

/// Fails if no setting fits these files. Returns a warning if the default does not: a stock broker would exit, and give
/// the reason only in its log file.
pub fn check(files: &[NumberedFile]) -> Result<Option<String>> {
    let Some(&NumberedFile { base, bytes, .. }) = files.last() else { return Ok(None) };
    let reason = if let Some(other) = files.iter().rfind(|it| it.bytes != bytes) {
        format!("its log files differ in size ({} and {bytes} bytes)", other.bytes)
    } else if bytes > STOCK_BYTES_MAX {
        format!("its log files have {bytes} bytes, and the limit is {STOCK_BYTES_MAX}")
    } else if !base.is_multiple_of(bytes) {
        format!("its log files do not start at multiples of their size ({bytes} bytes)")
    } else {
        let warning = format!("Set mappedFileSizeCommitLog={bytes} in RocketMQ's broker.conf");
        return Ok((bytes != STOCK_DEFAULT_BYTES).then_some(warning));
    };
    let advice = match fitting_size(base, bytes) {
        size @ LOG_FILE_BYTES_MIN.. => format!(
            "Run the FerroMQ master with mappedFileSizeCommitLog={size} until retention has deleted the files of \
             other sizes, and export again"
        ),
        _ => "Start RocketMQ with an empty store, and run this broker until its messages are consumed".to_owned(),
    };
    bail!("RocketMQ cannot use this store, because {reason}. {advice}")
}

/// A size that divides the end of the last file, and the ends of further files like it.
fn fitting_size(base: u64, bytes: u64) -> u64 {
    let size = gcd(base, bytes);
    if size > STOCK_BYTES_MAX { gcd(size, STOCK_DEFAULT_BYTES) } else { size }
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_need_one_size_that_divides_their_offsets() {
        const MIB: u64 = 1 << 20;
        for (first, sizes, fits, expected) in [
            (1024 * MIB, [1024, 1024], true, ["None", ""]),
            (0, [64, 64], true, ["Set", "=67108864 "]),
            (0, [1024, 64], false, ["differ", "=67108864 "]),
            (0, [64, 1024], false, ["differ", "=67108864 "]),
            (192 * MIB, [1024, 1024], false, ["multiples", "=67108864 "]),
            (0, [2048, 2048], false, ["limit", "=1073741824 "]),
            (1_000_001, [64, 64], false, ["multiples", "empty store"]),
        ] {
            let file = |base, mib| NumberedFile { base, bytes: mib * MIB, path: "".into() };
            let outcome = check(&[file(first, sizes[0]), file(first + sizes[0] * MIB, sizes[1])]);
            let text = format!("{outcome:?}");
            assert_eq!(outcome.is_ok(), fits, "{text}");
            assert!(expected.iter().all(|part| text.contains(part)), "{text}");
        }
    }
}
