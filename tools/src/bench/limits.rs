//! The limits of the options that several benchmarks have.

use anyhow::{Result, ensure};
use clap::builder::{RangedI64ValueParser, RangedU64ValueParser};

/// Each request is built in memory.
const REQUEST_BYTES_MAX: usize = 256 << 20;
const BATCH_MAX: usize = 1 << 20;
/// Times are counted in nanoseconds, which must fit into 64 bits.
const YEARS_MAX: f64 = 100.0;
/// A comparison uses this many consecutive ports.
const PORTS: u16 = 100;

pub(super) fn seconds(text: &str) -> Result<f64, String> {
    let seconds = Some(cli::time::seconds(text)?).filter(|it| *it <= YEARS_MAX * 365.0 * 86_400.0);
    seconds.ok_or_else(|| format!("the duration must be at most {YEARS_MAX} years"))
}

pub(super) fn message_size() -> RangedU64ValueParser<usize> {
    (0..=REQUEST_BYTES_MAX as u64).into()
}

pub(super) fn first_port() -> RangedI64ValueParser<u16> {
    (1..=i64::from(u16::MAX - PORTS + 1)).into()
}

/// Checks the options of a load of sends.
pub(super) fn check_sends(batch: usize, size: usize, rate: Option<u64>) -> Result<()> {
    ensure!(rate != Some(0), "--rate must be at least 1");
    ensure!(batch <= BATCH_MAX, "--batch must be at most {BATCH_MAX}");
    ensure!(
        batch.saturating_mul(size) <= REQUEST_BYTES_MAX,
        "a batch of {batch} messages must have at most {REQUEST_BYTES_MAX} bytes; reduce --size"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_beyond_its_limit_is_refused_by_name() {
        assert_eq!(seconds("1m30s"), Ok(90.0));
        assert!(seconds("1e19").unwrap_err().contains("100 years"));
        assert!(check_sends(64, 4 << 20, Some(1)).is_ok());
        for (batch, size, rate, option) in [
            (1, 1, Some(0), "--rate"),
            (usize::MAX, 0, None, "--batch"),
            (65, 4 << 20, None, "--size"),
        ] {
            assert!(check_sends(batch, size, rate).unwrap_err().to_string().contains(option));
        }
    }
}
