//! FNV-1a, for hashes that are stored or that servers compare. No result may ever change, so a test pins each use.

pub fn hash32(bytes: impl IntoIterator<Item = u8>) -> u32 {
    let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    bytes.into_iter().fold(0x811c_9dc5, step)
}

pub fn hash64(bytes: impl IntoIterator<Item = u8>) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, step)
}

pub fn hash128(bytes: impl IntoIterator<Item = u8>) -> u128 {
    const PRIME: u128 = 0x0100_0000_0000_0000_0000_013b;
    let step = |hash: u128, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME);
    bytes.into_iter().fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d, step)
}

/// The bytes of the parts, each followed by 0xFF, which does not occur in UTF-8.
pub fn separated<'p>(parts: impl IntoIterator<Item = &'p [u8]>) -> impl Iterator<Item = u8> {
    parts.into_iter().flat_map(|part| part.iter().copied().chain([0xff]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{body, deliveries, flows};

    #[test]
    fn each_width_is_fnv_1a() {
        assert_eq!(hash32(*b"foobar"), 0xbf9c_f968);
        assert_eq!(hash64(*b"foobar"), 0x8594_4171_f739_67e8);
        assert_eq!(hash128(*b"foobar"), 0x343e_1662_793c_64bf_6f0d_3597_ba44_6f18);
    }

    #[test]
    fn the_hashes_of_deliveries_flows_and_names_never_change() {
        let parts = ["orders", "", "上海"];
        assert_eq!(deliveries::hash(&parts), 0xc723_be05_e4cb_f479);
        assert_eq!(flows::hash(&parts.map(str::as_bytes)), 0x8f38_7958_42ca_f38e);
        assert_eq!(body::names_digest(parts.into_iter()).cast_unsigned(), 0x5220_1ca5_26fc_564c);
    }
}
