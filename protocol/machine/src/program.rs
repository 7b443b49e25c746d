//! Releases the pages of the program's own file.

use std::ops::Range;

/// Unmaps the code and the constants that the process has used so far. They stay in the page cache until the kernel needs
/// the memory, so their next use costs only a minor fault. Does nothing on a system without `/proc`.
#[expect(unsafe_code, reason = "no library can know that these pages equal their file")]
pub fn release_program_pages() {
    let Ok(program) = std::fs::read_link("/proc/self/exe") else { return };
    let Ok(smaps) = std::fs::read_to_string("/proc/self/smaps") else { return };
    for range in unchanged_mappings(&smaps, &program.to_string_lossy()) {
        let start = std::ptr::without_provenance_mut(range.start);
        // SAFETY: the program stays mapped, and this part is read-only and has no private page. The kernel therefore
        // maps the same bytes again at the next access.
        unsafe { libc::madvise(start, range.len(), libc::MADV_DONTNEED) };
    }
}

/// The read-only mappings of a file, without those that relocations or a debugger have changed.
fn unchanged_mappings(smaps: &str, path: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut current = None;
    for line in smaps.lines() {
        let mut words = line.split_ascii_whitespace();
        match (words.next(), words.next()) {
            (Some("Anonymous:" | "Swap:"), size) if size != Some("0") => current = None,
            // This is the last line of a mapping.
            (Some("VmFlags:"), _) => found.extend(current.take()),
            (Some(addresses), Some(access @ ("r--p" | "r-xp"))) => {
                let is_of_file = line.find('/').is_some_and(|at| &line[at..] == path);
                // Relocated data is never code or the start of the file. Some sandboxes do not report private pages.
                let is_constant = access == "r-xp" || words.next() == Some("00000000");
                current = range_of(addresses).filter(|_| is_of_file && is_constant);
            }
            _ => {}
        }
    }
    found
}

fn range_of(text: &str) -> Option<Range<usize>> {
    let (start, end) = text.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pages_that_equal_the_file_are_released() {
        for (mapping, anonymous, swapped, is_released) in [
            ("r--p 00000000 fe:00 7   /my bin/mq", 0, 0, true),
            ("r-xp 00001000 fe:00 7   /my bin/mq", 0, 0, true),
            ("r-xp 00001000 fe:00 7   /my bin/mq", 4, 0, false),
            ("r-xp 00001000 fe:00 7   /my bin/mq", 0, 4, false),
            ("r--p 00002000 fe:00 7   /my bin/mq", 0, 0, false),
            ("rw-p 00000000 fe:00 7   /my bin/mq", 0, 0, false),
            ("r-xp 00001000 fe:00 8   /old/my bin/mq", 0, 0, false),
            ("r-xp 00000000 00:00 0", 0, 0, false),
        ] {
            let smaps = format!(
                "a000-c000 {mapping}\nRss: 8 kB\nAnonymous: {anonymous} kB\nSwap: {swapped} kB\nVmFlags: rd\n"
            );
            let expected = Vec::from_iter(is_released.then_some(0xa000..0xc000));
            assert_eq!(unchanged_mappings(&smaps, "/my bin/mq"), expected, "{smaps}");
        }
    }
}
