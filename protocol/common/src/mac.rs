//! The signature of a request, computed with the user's secret.

use std::fmt;

use sha1::{Digest as _, Sha1};

/// A message authentication code (HMAC-SHA1, RFC 2104) of what was added to it. RocketMQ's clients sign every request
/// with one, and `ring` takes several times as long for it as a processor with instructions for SHA-1.
#[derive(Clone)]
pub struct Mac {
    inner: Sha1,
    outer: Sha1,
}

impl Mac {
    pub const BYTES: usize = 20;

    pub fn new(key: &[u8]) -> Self {
        const BLOCK_BYTES: usize = 64;
        let mut block = [0; BLOCK_BYTES];
        if key.len() > BLOCK_BYTES {
            block[..Self::BYTES].copy_from_slice(&Sha1::digest(key));
        } else {
            block[..key.len()].copy_from_slice(key);
        }
        let [inner, outer] =
            [0x36, 0x5C].map(|pad| Sha1::new_with_prefix(block.map(|byte| byte ^ pad)));
        Self { inner, outer }
    }

    pub fn add(&mut self, bytes: &[u8]) {
        self.inner.update(bytes);
    }

    pub fn code(mut self) -> [u8; Self::BYTES] {
        self.outer.update(self.inner.finalize());
        let mut code = [0; Self::BYTES];
        code.copy_from_slice(&self.outer.finalize());
        code
    }

    /// The value of the `authorization` header for a gRPC request with this `x-mq-date-time`.
    pub fn authorization(mut self, access_key: &str, date_time: &str) -> String {
        self.add(date_time.as_bytes());
        let code = const_hex::encode_upper(self.code());
        format!(
            "MQv2-HMAC-SHA1 Credential={access_key}, SignedHeaders=x-mq-date-time, Signature={code}"
        )
    }
}

impl fmt::Debug for Mac {
    /// Omits the state, which is derived from the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mac").finish_non_exhaustive()
    }
}
