//! Signs requests as the Standard Webhooks specification defines.

use base64::Engine as _;
use base64::alphabet;
use base64::engine::general_purpose::STANDARD as BASE64;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use ring::hmac;

const PREFIX: &str = "whsec_";
/// A secret without the prefix can be a Base64 key only if it decodes to at least this many bytes.
const UNPREFIXED_KEY_BYTES_MIN: usize = 16;

/// The value of the header `webhook-signature`.
///
/// A secret without the prefix is ambiguous: some receivers use its text as the key, and the reference libraries decode
/// it. The header is a list from which one signature must match, so it then contains a signature for each reading.
pub(crate) fn header(secret: &str, id: &str, seconds: &str, body: &[u8]) -> String {
    let sign = |key: &[u8]| {
        let mut signing = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
        signing.update(format!("{id}.{seconds}.").as_bytes());
        signing.update(body);
        format!("v1,{}", BASE64.encode(signing.sign()))
    };
    if let Some(key) = secret.strip_prefix(PREFIX).and_then(decode) {
        return sign(&key);
    }
    match decode(secret).filter(|key| key.len() >= UNPREFIXED_KEY_BYTES_MIN) {
        Some(key) => format!("{} {}", sign(secret.as_bytes()), sign(&key)),
        None => sign(secret.as_bytes()),
    }
}

/// Rejects a secret that has the prefix but no valid key after it.
pub(crate) fn check_secret(secret: &str) -> Result<(), String> {
    match secret.strip_prefix(PREFIX) {
        Some(key) if decode(key).is_none_or(|key| key.is_empty()) => Err(format!(
            "a `secret` that begins with `{PREFIX}` must continue with a key in Base64"
        )),
        _ => Ok(()),
    }
}

/// Decodes Base64 with any amount of padding, as the reference libraries do.
fn decode(text: &str) -> Option<Vec<u8>> {
    const CONFIG: GeneralPurposeConfig =
        base64::engine::general_purpose::NO_PAD.with_decode_allow_trailing_bits(true);
    const LENIENT: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, CONFIG);
    LENIENT.decode(text.trim().trim_end_matches('=')).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signed(secret: &str) -> String {
        header(secret, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", br#"{"test": 2432232314}"#)
    }

    #[test]
    fn every_form_of_a_secret_gives_the_signature_that_receivers_expect() {
        // The example of the specification's reference libraries.
        let example = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(signed("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"), example);
        let as_text = "v1,ELhqG0Ku1gwOc1f4jyKdp3SFGFLAOdJ9bvpWLciCakI=";
        assert_eq!(signed("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"), format!("{as_text} {example}"));
        for secret in ["whsec_c2VjcmV0cw==", "whsec_c2VjcmV0cw", "whsec_c2VjcmV0cw==\n", "secrets"]
        {
            assert_eq!(
                signed(secret),
                "v1,B5A+DC3Vctrgj6ZyUl9AekyMK97SgAcrFNky4vTj+XQ=",
                "{secret}"
            );
        }
    }

    #[test]
    fn a_prefixed_secret_must_be_base64() {
        let secrets = ["whsec_a2V5cw", "any text!", "whsec_", "whsec_not base64!"];
        assert_eq!(secrets.map(|secret| check_secret(secret).is_ok()), [true, true, false, false]);
    }
}
