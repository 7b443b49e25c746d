//! A fast hash of keys. It is not stored, and it does not resist chosen collisions.

const K: u64 = 0x9e37_79b9_7f4a_7c15;

#[inline]
fn mix(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product as u64) ^ (product >> 64) as u64
}

/// Hashes bytes. Equal bytes have different hashes for different values of `space`.
#[inline]
pub fn bytes(space: u64, bytes: &[u8]) -> u64 {
    let mut hash = mix(space ^ K, bytes.len() as u64 ^ 0xd6e8_feb8_6659_fd93);
    let mut rest = bytes;
    while let Some((word, after)) = rest.split_first_chunk() {
        hash = mix(hash ^ u64::from_le_bytes(*word), K);
        rest = after;
    }
    // Copying a few bytes would be a call, and reading them back a stall.
    let last = match (rest.first_chunk(), rest.last_chunk()) {
        (Some(low), Some(high)) => {
            u64::from(u32::from_le_bytes(*low)) | u64::from(u32::from_le_bytes(*high)) << 32
        }
        _ => rest.iter().fold(0, |last, byte| last << 8 | u64::from(*byte)),
    };
    mix(hash ^ last, 0xa076_1d64_78bd_642f)
}
