//! Collects the parts of a response. Large parts go to the socket from where they are.

use bytes::Bytes;

/// A part up to this size is copied, which costs less than a buffer of its own in a write.
const COPY_BYTES_MAX: usize = 2 << 10;

#[derive(Debug)]
pub(super) struct Parts {
    copied: Vec<u8>,
    /// Each large part, with the number of copied bytes before it.
    shared: Vec<(usize, Bytes)>,
}

impl Parts {
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self { copied: Vec::with_capacity(bytes), shared: Vec::new() }
    }

    /// The buffer to which the next small fields are appended.
    pub(super) fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.copied
    }

    pub(super) fn push(&mut self, part: Bytes) {
        if part.len() <= COPY_BYTES_MAX {
            self.copied.extend_from_slice(&part);
        } else {
            self.shared.push((self.copied.len(), part));
        }
    }

    pub(super) fn finish(self) -> Vec<Bytes> {
        let mut all = Vec::with_capacity(2 * self.shared.len() + 1);
        let mut copied = Bytes::from(self.copied);
        let mut taken = 0;
        for (before, part) in self.shared {
            if before > taken {
                all.push(copied.split_to(before - taken));
                taken = before;
            }
            all.push(part);
        }

        all.extend((!copied.is_empty()).then_some(copied));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_keep_their_order_and_large_ones_are_not_copied() {
        let large = Bytes::from(vec![7; COPY_BYTES_MAX + 1]);
        let mut parts = Parts::with_capacity(0);
        parts.tail().push(1);
        parts.push(Bytes::from_static(&[2]));
        parts.push(large.clone());
        parts.push(large.clone());
        parts.tail().push(3);

        let all = parts.finish();
        assert_eq!(all, [vec![1, 2].into(), large.clone(), large.clone(), vec![3].into()]);
        assert_eq!(all[1].as_ptr(), large.as_ptr());
    }
}
