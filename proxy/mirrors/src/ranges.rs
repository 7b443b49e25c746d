//! Sets of offsets, as ascending ranges that do not overlap.

use std::ops::Range;

/// Adds an offset to the last range if it continues that range, and otherwise begins a new one.
pub fn push(ranges: &mut Vec<Range<i64>>, offset: i64) {
    match ranges.last_mut() {
        Some(last) if last.end == offset => last.end += 1,
        _ => ranges.push(offset..offset + 1),
    }
}

/// The parts of `ranges` that are not in `removed`, whose ranges are sorted by their start and may overlap.
pub fn without(ranges: &[Range<i64>], removed: &[Range<i64>]) -> Vec<Range<i64>> {
    let mut rest = Vec::new();
    let mut removed = removed.iter().peekable();
    for &Range { mut start, end } in ranges {
        while start < end {
            while removed.next_if(|it| it.end <= start).is_some() {}
            let next = removed.peek().map_or(end..end, |it| (*it).clone());
            rest.extend((start < next.start).then(|| start..next.start.min(end)));
            start = next.end;
        }
    }
    rest
}

pub fn count(ranges: &[Range<i64>]) -> i64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_has_the_offsets_that_only_the_first_set_has() {
        let mut ranges = Vec::new();
        (0..10).chain(20..30).for_each(|offset| push(&mut ranges, offset));
        assert_eq!(without(&ranges, &[]), [0..10, 20..30]);
        let rest = without(&ranges, &[2..5, 3..4, 8..22, 40..50]);
        assert_eq!((count(&rest), rest), (13, vec![0..2, 5..8, 22..30]));
        assert!(without(&ranges, &[-1..15, 15..30]).is_empty());
    }
}
