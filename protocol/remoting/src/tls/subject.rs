//! The common name of an X.509 certificate (RFC 5280, 4.1).

use super::der::values;

/// The tags of DER that occur on the way to it.
const VERSION: u8 = 0xa0;
const TEXTS: [u8; 3] = [0x0c, 0x13, 0x16];
const COMMON_NAME: (u8, &[u8]) = (0x06, &[0x55, 0x04, 0x03]);

/// The common name of the subject, if there is exactly one. The certificate has to be verified before.
pub(super) fn common_name(certificate: &[u8]) -> Option<&str> {
    let (_, certificate) = values(certificate).next()?;
    let (_, signed) = values(certificate).next()?;
    // Serial number, algorithm, issuer and validity come first.
    let (_, subject) = values(signed).skip_while(|(tag, _)| *tag == VERSION).nth(4)?;
    let attributes = values(subject).flat_map(|(_, set)| values(set));
    let mut names = attributes.filter_map(|(_, attribute)| {
        let mut parts = values(attribute);
        (parts.next()? == COMMON_NAME).then(|| parts.next())?
    });
    let (tag, name) = names.next()?;
    std::str::from_utf8(name).ok().filter(|_| TEXTS.contains(&tag) && names.next().is_none())
}
