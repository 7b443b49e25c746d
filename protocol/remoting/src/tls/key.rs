//! Reads private keys from PEM, including password-encrypted PKCS #8 keys.
//!
//! Keys that are encrypted with `PBE-SHA1-RC4-128` are accepted because RocketMQ's guide creates them.

use std::num::NonZeroU32;

use aes::{Aes128, Aes192, Aes256};
use auth::Secret;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use des::TdesEde3;
use rc4::{Rc4, StreamCipher as _};
use ring::{digest, pbkdf2};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use x509_parser::asn1_rs::{Any, FromDer as _, Tag};

/// The reason why a private key cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum KeyError {
    #[error("the file contains no PEM private key")]
    NoKey,
    #[error(
        "the key is encrypted; set `tls.server.keyPassword` or `tls.client.keyPassword`, \
         or set $FERROMQ_TLS_KEY_PASSWORD for the command line"
    )]
    NoPassword,
    #[error("the password for the key is wrong")]
    WrongPassword,
    #[error(
        "the key uses an unsupported encryption scheme; convert it with `openssl pkcs8 -topk8 -v2 aes256`"
    )]
    Scheme,
}

/// Object identifiers of RFC 8018 and RFC 7292, in DER encoding.
const PBES2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";
const PBKDF2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0c";
const PBE_SHA1_RC4_128: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x01";
const PBE_SHA1_3DES: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x03";
const HMAC_SHA1: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x02\x07";
const HMAC_SHA256: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x02\x09";
const HMAC_SHA384: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x02\x0a";
const HMAC_SHA512: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x02\x0b";
const DES_EDE3_CBC: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x03\x07";
const AES128_CBC: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x01\x02";
const AES192_CBC: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x01\x16";
const AES256_CBC: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x01\x2a";

/// Reads the first key in a file. The password is ignored if the key is not encrypted.
pub(super) fn read(
    pem: &str,
    password: Option<&Secret>,
) -> Result<PrivateKeyDer<'static>, KeyError> {
    let Some((_, rest)) = pem.split_once("-----BEGIN ENCRYPTED PRIVATE KEY-----") else {
        if pem.contains("Proc-Type: 4,ENCRYPTED") {
            return Err(KeyError::Scheme);
        }
        return PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| KeyError::NoKey);
    };
    let password = password.ok_or(KeyError::NoPassword)?;
    let text = rest.split('-').next().unwrap_or_default();
    let info = BASE64_STANDARD.decode(text.split_whitespace().collect::<String>());
    let info = info.map_err(|_| KeyError::NoKey)?;
    let key = decrypt(&info, password.reveal()).ok_or(KeyError::Scheme)?;
    // A wrong password is detected only by the structure: a sequence of a one-byte version and a sequence.
    let is_key = key.first() == Some(&0x30)
        && matches!(Any::from_der(&key), Ok(([], Any { data: [0x02, 1, _, 0x30, ..], .. })));
    if is_key { Ok(PrivateKeyDer::Pkcs8(key.into())) } else { Err(KeyError::WrongPassword) }
}

/// Decrypts an `EncryptedPrivateKeyInfo`. Returns `None` for an unknown scheme, and garbage for a wrong password.
fn decrypt(info: &[u8], password: &str) -> Option<Vec<u8>> {
    let [info] = contents(info)?;
    let [algorithm, data] = contents(info)?;
    let [scheme, parameters] = contents(algorithm)?;
    let derived = |purpose, bytes| pkcs12(parameters, password, purpose, bytes);
    match scheme {
        PBES2 => pbes2(parameters, password, data),
        PBE_SHA1_3DES => cbc::<TdesEde3>(&derived(1, 24)?, &derived(2, 8)?, data),
        // RocketMQ's TLS guide creates keys with this scheme.
        PBE_SHA1_RC4_128 => {
            let mut data = data.to_vec();
            Rc4::new_from_slice(&derived(1, 16)?).ok()?.apply_keystream(&mut data);
            Some(data)
        }
        _ => None,
    }
}

/// Consecutive DER values, up to the first malformed one.
fn values(mut der: &[u8]) -> impl Iterator<Item = Any<'_>> {
    std::iter::from_fn(move || {
        let value;
        (der, value) = Any::from_der(der).ok()?;
        Some(value)
    })
}

/// The contents of the first `N` DER values.
fn contents<const N: usize>(der: &[u8]) -> Option<[&[u8]; N]> {
    values(der).take(N).map(|value| value.data).collect::<Vec<_>>().try_into().ok()
}

/// Decrypts PBES2 (RFC 8018, 6.2), the default scheme of OpenSSL.
fn pbes2(parameters: &[u8], password: &str, data: &[u8]) -> Option<Vec<u8>> {
    let [derivation, encryption] = contents(parameters)?;
    let [PBKDF2, parameters] = contents(derivation)? else { return None };
    let [salt, rounds] = contents(parameters)?;
    // An optional key length may precede the hash function.
    let named = values(parameters).skip(2).find(|value| value.tag() != Tag::Integer);
    let hmac = match named.map_or(Some([HMAC_SHA1]), |named| contents(named.data))? {
        [HMAC_SHA1] => pbkdf2::PBKDF2_HMAC_SHA1,
        [HMAC_SHA256] => pbkdf2::PBKDF2_HMAC_SHA256,
        [HMAC_SHA384] => pbkdf2::PBKDF2_HMAC_SHA384,
        [HMAC_SHA512] => pbkdf2::PBKDF2_HMAC_SHA512,
        _ => return None,
    };
    // A shorter PBKDF2 key is a prefix of a longer one.
    let mut key = [0; 32];
    pbkdf2::derive(hmac, count(rounds)?, salt, password.as_bytes(), &mut key);
    match contents(encryption)? {
        [AES128_CBC, iv] => cbc::<Aes128>(&key[..16], iv, data),
        [AES192_CBC, iv] => cbc::<Aes192>(&key[..24], iv, data),
        [AES256_CBC, iv] => cbc::<Aes256>(&key, iv, data),
        [DES_EDE3_CBC, iv] => cbc::<TdesEde3>(&key[..24], iv, data),
        _ => None,
    }
}

/// Derives a key (purpose 1) or an initialization vector (purpose 2) with SHA-1, as in RFC 7292, B.2.
fn pkcs12(parameters: &[u8], password: &str, purpose: u8, bytes: usize) -> Option<Vec<u8>> {
    const BLOCK_BYTES: usize = 64;
    let hash = |data: &[u8]| digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, data);
    let blocks = |part: &[u8]| -> Vec<u8> {
        part.iter().copied().cycle().take(part.len().next_multiple_of(BLOCK_BYTES)).collect()
    };
    let [salt, rounds] = contents(parameters)?;
    let password: Vec<u8> = password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect();
    let mut input = [blocks(&[purpose]), blocks(salt), blocks(&password)].concat();
    let mut derived = Vec::new();
    while derived.len() < bytes {
        let part = (1..count(rounds)?.get()).fold(hash(&input), |last, _| hash(last.as_ref()));
        derived.extend_from_slice(part.as_ref());
        let added = blocks(part.as_ref());
        for block in input.chunks_mut(BLOCK_BYTES).skip(1) {
            let mut carry = 1;
            for (byte, added) in block.iter_mut().zip(&added).rev() {
                [carry, *byte] =
                    (u16::from(*byte) + u16::from(*added) + u16::from(carry)).to_be_bytes();
            }
        }
    }
    derived.truncate(bytes);
    Some(derived)
}

/// Parses an iteration count of at most three bytes. A larger count would stall the start.
fn count(integer: &[u8]) -> Option<NonZeroU32> {
    let bytes = Some(integer).filter(|bytes| bytes.len() <= 3)?;
    NonZeroU32::new(bytes.iter().fold(0, |count, byte| (count << 8) | u32::from(*byte)))
}

fn cbc<C: BlockCipherDecrypt + KeyInit>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let mut data = data.to_vec();
    let decryptor = cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?;
    Some(decryptor.decrypt_padded::<Pkcs7>(&mut data).unwrap_or_default().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(name: &str, password: Option<&str>) -> Result<PrivateKeyDer<'static>, KeyError> {
        let path = format!("{}/golden/{name}", env!("CARGO_MANIFEST_DIR"));
        read(&std::fs::read_to_string(path).unwrap(), password.map(Secret::new).as_ref())
    }

    #[test]
    fn a_key_is_the_same_however_openssl_has_encrypted_it() {
        let plain = open("shop.key", Some("not needed")).unwrap();
        for scheme in ["rc4", "3des", "v2-des3", "v2-aes128-sha1", "v2-aes256"] {
            let name = format!("shop-{scheme}.key");
            assert_eq!(open(&name, Some("123456")).as_ref(), Ok(&plain), "{name}");
            assert_eq!(open(&name, Some("654321")), Err(KeyError::WrongPassword), "{name}");
            assert_eq!(open(&name, None), Err(KeyError::NoPassword), "{name}");
        }
        assert_eq!(open("shop-traditional.key", Some("123456")), Err(KeyError::Scheme));
        assert_eq!(open("shop.pem", None), Err(KeyError::NoKey));
    }
}
