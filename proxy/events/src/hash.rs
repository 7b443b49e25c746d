//! A fast hash for keys of the index. A collision only adds a candidate; it cannot cause a wrong match.

pub(crate) use json::hash::bytes;

/// For keys that are hashes already.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AsIs(u64);

impl std::hash::Hasher for AsIs {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {}

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

pub(crate) type AsIsBuild = std::hash::BuildHasherDefault<AsIs>;
