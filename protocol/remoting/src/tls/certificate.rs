//! The parts of an X.509 certificate (RFC 5280, 4.1) that rustls does not expose.

use std::net::IpAddr;

use rustls_pki_types::SignatureVerificationAlgorithm;
use x509_parser::asn1_rs::{Any, BitString, FromDer as _, Oid, Tag};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::x509::{AlgorithmIdentifier, X509Version};

pub(super) fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    X509Certificate::from_der(der).ok().map(|(_, certificate)| certificate)
}

/// The common name of the subject, if there is exactly one. The caller must have verified the certificate.
pub(super) fn common_name(der: &[u8]) -> Option<&str> {
    let certificate = parse(der)?;
    let mut names = certificate.tbs_certificate.subject.iter_common_name();
    let name = names.next().filter(|name| name.attr_value().tag() != Tag::NumericString)?;
    name.as_str().ok().filter(|_| names.next().is_none())
}

/// The host names, in lower case, and the IP addresses among the alternative names of the subject.
pub(super) fn hosts(der: &[u8]) -> Vec<String> {
    let Some(certificate) = parse(der) else { return Vec::new() };
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let host = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    };
    extension.value.general_names.iter().filter_map(host).collect()
}

/// Whether a certificate has version 1 and none of the fields of later versions, which would go unchecked.
pub(super) fn is_version_1(certificate: &X509Certificate<'_>) -> bool {
    certificate.version == X509Version::V1
        && certificate.extensions().is_empty()
        && certificate.issuer_uid.is_none()
        && certificate.subject_uid.is_none()
}

/// Whether a trusted certificate may issue others: it has `cA`, and `keyCertSign` if it lists key usages.
/// Version 1 has no extensions; as in OpenSSL, such a certificate is an authority if it is its own issuer.
pub(super) fn is_authority(der: &[u8]) -> bool {
    let Some(certificate) = parse(der) else { return false };
    if is_version_1(&certificate) {
        return certificate.issuer.as_raw() == certificate.subject.as_raw();
    }
    let key_usage = certificate.key_usage();
    certificate.is_ca()
        && key_usage.is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()))
}

/// Removes the outer tag and length of a DER value. rustls stores names and keys in this form.
pub(super) fn content(der: &[u8]) -> Option<&[u8]> {
    Any::from_der(der).ok().map(|(_, value)| value.data)
}

/// Whether `id`, an algorithm identifier in the form that rustls uses, equals `algorithm`.
pub(super) fn is_algorithm(id: &[u8], algorithm: &AlgorithmIdentifier<'_>) -> bool {
    Oid::from_der(id).is_ok_and(|(rest, oid)| {
        let parameters = Any::from_der(rest).ok().map(|(_, parameters)| parameters);
        AlgorithmIdentifier::new(oid, parameters) == *algorithm
    })
}

/// Verifies a signature with one of `algorithms`. `key_info` is the content of a `SubjectPublicKeyInfo`.
pub(super) fn verifies(
    key_info: &[u8],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok((rest, kind)) = AlgorithmIdentifier::from_der(key_info) else { return false };
    let Ok((_, BitString { unused_bits: 0, data: key })) = BitString::from_der(rest) else {
        return false;
    };
    algorithms.iter().any(|algorithm| {
        is_algorithm(&algorithm.public_key_alg_id(), &kind)
            && algorithm.verify_signature(&key, message, signature).is_ok()
    })
}
