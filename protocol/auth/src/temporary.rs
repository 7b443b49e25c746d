//! Temporary key pairs for the persons of an identity provider.
//!
//! The access key is `sso~PERSON~EXPIRY~GROUPS~START~TAG`. The tag and the secret key are two parts of an HMAC under
//! the cluster credentials, so every process can check a pair, and none stores it. The letters of the [`Marks`] precede
//! the digits of the start time.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::{digest, hmac};
use subtle::ConstantTimeEq as _;

use crate::credentials::Credentials;
use crate::secret::Secret;

/// Marks the name of a person in roles, quotas and logs. Brokers create no user with a colon in its name.
pub const PERSON_PREFIX: &str = "sso:";
/// The longest life of a key pair. That of a cookie is shorter.
pub(crate) const LIFETIME_MS_MAX: i64 = 24 * 3_600_000;
const KEY_PREFIX: &str = "sso~";
const KEY_BYTES_MAX: usize = 1420;
/// Limit (Sign-in): Groups with roles that one person has in a single sign-on.
pub const GROUPS_MAX: usize = 50;

/// A digest of a group's name. Names can be long, and clients send the access key with every request.
pub(crate) type GroupId = [u8; 15];

/// The limits of a person's access.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) begun_ms: i64,
    pub(crate) expires_ms: i64,
    pub(crate) groups: Vec<GroupId>,
    pub(crate) marks: Marks,
}

/// Facts about a sign-in that only the proxy knows, and that every server needs to find the person's roles.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marks {
    /// The name is an id with letter case, even if it looks like an email address.
    pub is_id: bool,
    /// The provider has said that it left the person's groups out.
    pub lacks_groups: bool,
}

impl Marks {
    fn letters(self) -> String {
        [self.is_id.then_some('i'), self.lacks_groups.then_some('g')]
            .into_iter()
            .flatten()
            .collect()
    }

    fn read(letters: &str) -> Self {
        Self { is_id: letters.contains('i'), lacks_groups: letters.contains('g') }
    }
}

pub(crate) fn group_id(name: &str) -> GroupId {
    let digest = digest::digest(&digest::SHA256, name.as_bytes());
    *digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

/// Whether this is a temporary access key or the name of a person. Neither belongs to a stored user.
pub fn is_of_person(name: &str) -> bool {
    name.starts_with(KEY_PREFIX) || name.starts_with(PERSON_PREFIX)
}

/// The person that a temporary access key names, as `sso:NAME`. The key is not verified.
pub fn person(access_key: &str) -> Option<String> {
    let rest = access_key.strip_prefix(KEY_PREFIX).filter(|it| it.len() <= KEY_BYTES_MAX)?;
    let name = URL_SAFE_NO_PAD.decode(rest.split_once('~')?.0).ok()?;
    Some(format!("{PERSON_PREFIX}{}", str::from_utf8(&name).ok()?))
}

pub(crate) fn issue(cluster: &Secret, person: &str, grant: &Grant) -> Credentials {
    let [person, groups] =
        [person.as_bytes(), grant.groups.as_flattened()].map(|it| URL_SAFE_NO_PAD.encode(it));
    let Grant { begun_ms, expires_ms, marks, .. } = grant;
    let letters = marks.letters();
    let content = format!("{KEY_PREFIX}{person}~{expires_ms}~{groups}~{letters}{begun_ms}");

    let (tag, secret) = derive(cluster, &content);
    Credentials::of(format!("{content}~{tag}"), secret)
}

/// The person, the grant and the secret key, if this cluster has issued the access key.
pub(crate) fn open(cluster: &Secret, access_key: &str) -> Option<(String, Grant, Secret)> {
    let person = person(access_key)?;
    let (content, given) = access_key.rsplit_once('~')?;
    let (tag, secret) = derive(cluster, content);
    bool::from(tag.as_bytes().ct_eq(given.as_bytes())).then_some(())?;
    let mut parts = content.split('~').skip(2);
    let expires_ms: i64 = parts.next()?.parse().ok()?;
    let groups = URL_SAFE_NO_PAD.decode(parts.next()?).ok()?.as_chunks().0.to_vec();
    let start = parts.next().unwrap_or_default();
    let marks = Marks::read(start);
    // Without a start time, the earliest possible one counts.
    let begun_ms = start.trim_start_matches(char::is_alphabetic).parse::<i64>();
    let begun_ms = begun_ms.unwrap_or_else(|_| expires_ms.saturating_sub(LIFETIME_MS_MAX));
    Some((person, Grant { begun_ms, expires_ms, groups, marks }, secret))
}

/// No request is signed with SHA-384, so a signature by the cluster credentials never reveals a secret key.
fn derive(cluster: &Secret, content: &str) -> (String, Secret) {
    let key = hmac::Key::new(hmac::HMAC_SHA384, cluster.reveal().as_bytes());
    let code = hmac::sign(&key, content.as_bytes());
    let code = code.as_ref();
    (URL_SAFE_NO_PAD.encode(&code[..12]), Secret::new(const_hex::encode(&code[24..])))
}
