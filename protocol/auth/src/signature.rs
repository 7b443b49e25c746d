//! Request signatures: a message authentication code over the request, computed with the user's secret.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use protocol::frame::Command;
use protocol::language::version;
use ring::hmac;
use subtle::ConstantTimeEq as _;

use crate::secret::Secret;

/// Who signed a request, and what has to fit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim<'a> {
    pub user: &'a str,
    content: Content<'a>,
    code: Vec<u8>,
    algorithm: Algorithm,
    /// What the key is made for, as Amazon's programs do: each part signs the next one.
    scope: &'a str,
}

/// What was signed.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Content<'a> {
    /// The values of all fields but the signature, in this order, and the body: as they came, since copies of large
    /// bodies would cost as much as to check them.
    Request {
        fields: Vec<(&'a [u8], &'a [u8])>,
        body: &'a [u8],
    },
    Text(Vec<u8>),
}

impl Content<'_> {
    fn each(&self, mut take: impl FnMut(&[u8])) {
        match self {
            Self::Text(text) => take(text),
            Self::Request { fields, body } => {
                fields.iter().for_each(|(_, value)| take(value));
                take(body);
            }
        }
    }
}

/// SHA-1 is what RocketMQ's clients use. As a message authentication code it is not broken, but SHA-256 is preferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Algorithm {
    Sha1,
    Sha256,
}

/// A signature that cannot be checked, or does not fit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Wrong {
    #[error("the request is not signed; set an access key and a secret key")]
    Missing,
    #[error("the signature is malformed: {0}")]
    Malformed(&'static str),
    #[error("the signature's timestamp differs from the server's time by more than {} minutes; check both clocks", WINDOW_MS / 60_000)]
    Old,
    #[error("user {0} is unknown or disabled, or the secret key is wrong")]
    Unfitting(String),
    #[error(
        "the temporary keys have expired; get new ones with `ferromq context login` or POST /v1/credentials"
    )]
    Expired,
    #[error("the session has ended, because of a sign-out or a change of its user; sign in again")]
    Ended,
    #[error("{0} has no role in this cluster, or is blocked; ask an administrator for a role")]
    NoRole(String),
    #[error(
        "a person needs a name of 1 to 251 bytes without control characters, and at most {} groups that have roles",
        crate::temporary::GROUPS_MAX
    )]
    UnusablePerson,
    #[error(
        "the identity provider has left out the groups of {0}, usually because there are too many; let it report \
         only the groups that are assigned to this application"
    )]
    UnknownGroups(String),
}

/// The header fields that say who asks, and prove it.
pub const ACCESS_KEY: &str = "AccessKey";
pub const SIGNATURE: &str = "Signature";

/// How far the time of a signed gRPC request may be from now.
pub const WINDOW_MS: i64 = 5 * 60_000;

/// Whom a remoting request names, if it is signed at all.
pub fn signer<'r>(request: &'r Command<'_>) -> Option<&'r str> {
    request.fields.get(SIGNATURE)?;
    request.fields.get(ACCESS_KEY)
}

/// The claim of a remoting request.
pub fn of_request<'r>(request: &'r Command<'_>) -> Result<Claim<'r>, Wrong> {
    // Clients up to 4.9.3 add this field behind the signature.
    const ADDED_LATER: &str = "_UNIQUE_KEY_QUERY";
    let old = request.version < version::V4_9_4;
    let fields =
        request.fields.iter().filter(|(name, _)| !(old && *name == ADDED_LATER.as_bytes()));
    of_remoting(fields, &request.body)
}

/// The claim of a remoting request: header fields in the order of their names, then the body.
fn of_remoting<'a>(
    given: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    body: &'a [u8],
) -> Result<Claim<'a>, Wrong> {
    let mut fields = Vec::with_capacity(given.size_hint().1.unwrap_or(0));
    let mut user = None;
    let mut code = None;
    let mut algorithm = Algorithm::Sha1;
    for (name, value) in given {
        if name == SIGNATURE.as_bytes() {
            code = code.or(Some(value));
            continue;
        }
        if name == ACCESS_KEY.as_bytes() {
            user = user.or(Some(value));
        } else if name == b"SignatureMethod" && value == b"HmacSHA256" {
            algorithm = Algorithm::Sha256;
        }
        fields.push((name, value));
    }
    // Most names differ in their first letter, and that is compared without a call.
    fields.sort_unstable_by(|a, b| a.0.first().cmp(&b.0.first()).then_with(|| a.cmp(b)));
    let user = user.and_then(|user| std::str::from_utf8(user).ok()).ok_or(Wrong::Missing)?;
    let code = code.ok_or(Wrong::Missing)?;
    let code = STANDARD.decode(code).map_err(|_| Wrong::Malformed("it is not valid Base64"))?;
    Ok(Claim { user, content: Content::Request { fields, body }, code, algorithm, scope: "" })
}

/// The claim of a gRPC request, by its `authorization` and `x-mq-date-time`.
pub fn of_grpc<'a>(
    authorization: Option<&'a str>,
    date_time: Option<&str>,
    now_ms: i64,
) -> Result<Claim<'a>, Wrong> {
    let authorization = authorization.filter(|text| !text.is_empty()).ok_or(Wrong::Missing)?;
    let date_time = date_time.ok_or(Wrong::Malformed("x-mq-date-time is missing"))?;
    let (method, rest) =
        authorization.split_once(' ').ok_or(Wrong::Malformed("the signing method is missing"))?;
    let user = user_of_grpc(authorization).ok_or(NO_CREDENTIAL)?;
    let code = part(rest, "Signature").ok_or(NO_SIGNATURE)?;
    let algorithm = if method.ends_with("SHA256") { Algorithm::Sha256 } else { Algorithm::Sha1 };
    let signed_ms = milliseconds(date_time).ok_or(Wrong::Malformed("the timestamp is invalid"))?;
    if (now_ms - signed_ms).abs() > WINDOW_MS {
        return Err(Wrong::Old);
    }
    let code = code_of(code).ok_or(Wrong::Malformed("it is not hexadecimal"))?;
    let content = Content::Text(date_time.as_bytes().to_vec());
    Ok(Claim { user, content, code, algorithm, scope: "" })
}

/// The user that the header `authorization` of a gRPC call names.
pub fn user_of_grpc(authorization: &str) -> Option<&str> {
    part(authorization.split_once(' ')?.1, "Credential")?.split('/').next()
}

/// An HTTP request with a body, sent to `/` as Amazon's JSON APIs are.
#[derive(Debug, Clone, Copy)]
pub struct Posted<'a> {
    pub authorization: &'a str,
    /// `x-amz-date`.
    pub date_time: &'a str,
    pub body: &'a [u8],
}

/// The claim of a request that one of Amazon's programs signed (Signature Version 4).
pub fn of_amazon<'a>(
    request: Posted<'a>,
    header: impl Fn(&str) -> Option<&'a str>,
    now_ms: i64,
) -> Result<Claim<'a>, Wrong> {
    let rest = request.authorization.strip_prefix(AMAZON).ok_or(Wrong::Missing)?;
    let credential = part(rest, "Credential").ok_or(NO_CREDENTIAL)?;
    let code = part(rest, "Signature").and_then(code_of).ok_or(NO_SIGNATURE)?;
    let names = part(rest, "SignedHeaders").ok_or(Wrong::Malformed("SignedHeaders is missing"))?;
    let (user, scope) = credential.split_once('/').ok_or(NO_CREDENTIAL)?;
    let signed_ms =
        milliseconds(request.date_time).ok_or(Wrong::Malformed("the timestamp is invalid"))?;
    if (now_ms - signed_ms).abs() > WINDOW_MS {
        return Err(Wrong::Old);
    }
    // Without these a signature would fit other requests, too.
    if !["host", "x-amz-date", "x-amz-target"]
        .iter()
        .all(|name| names.split(';').any(|known| known == *name))
    {
        return Err(Wrong::Malformed(
            "SignedHeaders must include host, x-amz-date and x-amz-target",
        ));
    }
    let mut canonical = String::from("POST\n/\n\n");
    for name in names.split(';') {
        let value = header(name).ok_or(Wrong::Malformed(
            "SignedHeaders lists a header that the request does not have",
        ))?;
        let value: Vec<&str> = value.split_ascii_whitespace().collect();
        canonical += &format!("{name}:{}\n", value.join(" "));
    }
    canonical += &format!("\n{names}\n{}", hash(request.body));
    let content =
        format!("{AMAZON}\n{}\n{scope}\n{}", request.date_time, hash(canonical.as_bytes()));
    let content = Content::Text(content.into());
    Ok(Claim { user, content, code, algorithm: Algorithm::Sha256, scope })
}

/// How Amazon's programs call their signature.
pub const AMAZON: &str = "AWS4-HMAC-SHA256";
const NO_CREDENTIAL: Wrong = Wrong::Malformed("Credential is missing or invalid");
const NO_SIGNATURE: Wrong = Wrong::Malformed("Signature is missing or invalid");

/// The value of a part `name=value` between commas.
fn part<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut parts = text.split(',').filter_map(|part| part.trim().split_once('='));
    parts.find(|(known, _)| *known == name).map(|(_, value)| value)
}

fn hash(bytes: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    const_hex::encode(digest.as_ref())
}

impl Claim<'_> {
    /// Whether the secret made this signature; takes as long for a wrong one as for a right one.
    pub fn fits(&self, secret: &Secret) -> bool {
        if self.algorithm == Algorithm::Sha1 {
            let mut mac = secret.mac();
            self.content.each(|part| mac.add(part));
            return mac.code().ct_eq(&self.code).into();
        }
        let algorithm = hmac::HMAC_SHA256;
        let mut key = hmac::Key::new(algorithm, secret.reveal().as_bytes());
        if !self.scope.is_empty() {
            key = hmac::Key::new(algorithm, format!("AWS4{}", secret.reveal()).as_bytes());
            for part in self.scope.split('/') {
                key = hmac::Key::new(algorithm, hmac::sign(&key, part.as_bytes()).as_ref());
            }
        }
        let mut mac = hmac::Context::with_key(&key);
        self.content.each(|part| mac.update(part));
        mac.sign().as_ref().ct_eq(&self.code).into()
    }
}

/// `yyyyMMdd'T'HHmmss'Z'`, or as the Rust client writes it, in milliseconds since 1970.
fn milliseconds(text: &str) -> Option<i64> {
    text.parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_millisecond)
}

/// `yyyyMMdd'T'HHmmss'Z'` of a time in milliseconds since 1970.
pub fn date_time(now_ms: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(now_ms).unwrap_or_default();
    time.strftime("%Y%m%dT%H%M%SZ").to_string()
}

/// The decoder alone would also accept the prefix `0x`.
fn code_of(digits: &str) -> Option<Vec<u8>> {
    const_hex::decode(digits).ok().filter(|code| 2 * code.len() == digits.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(claim: &Claim<'_>) -> String {
        let mut all = Vec::new();
        claim.content.each(|part| all.extend_from_slice(part));
        String::from_utf8(all).unwrap()
    }

    // RFC 2202, test case 2.
    const KEY: &str = "Jefe";
    const DATA: &str = "what do ya want for nothing?";
    const CODE: &str = "7/zfauXrL6LSdBbV8YTfnCWafHk=";

    #[test]
    fn a_remoting_request_is_signed_over_its_values_in_the_order_of_names_and_its_body() {
        let fields = [("b", " do ya"), ("Signature", CODE), ("AccessKey", "what"), ("c", " want")];
        let fields = fields.map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        let claim = of_remoting(fields.into_iter(), b" for nothing?").unwrap();
        assert_eq!((claim.user, &*text(&claim)), ("what", DATA));
        assert!(claim.fits(&Secret::new(KEY)) && !claim.fits(&Secret::new("jefe")));
        assert_eq!(of_remoting(fields.into_iter().take(1), b""), Err(Wrong::Missing));
    }

    #[test]
    fn the_time_is_written_as_the_signature_wants_it() {
        for (seconds, text) in [
            (0, "19700101T000000Z"),
            (951_782_399, "20000228T235959Z"),
            (951_868_800, "20000301T000000Z"),
            (951_782_400, "20000229T000000Z"),
            (1_735_689_599, "20241231T235959Z"),
            (4_107_542_400, "21000301T000000Z"),
        ] {
            assert_eq!(date_time(seconds * 1000 + 999), text);
        }
    }

    #[test]
    fn a_grpc_request_is_signed_over_its_time_and_gets_old() {
        let secret = Secret::new("secret");
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"secret");
        let code = hmac::sign(&key, b"20000229T000000Z");
        let code = const_hex::encode_upper(code.as_ref());
        let text = format!(
            "MQv2-HMAC-SHA1 Credential=ann/x, SignedHeaders=x-mq-date-time, Signature={code}"
        );
        let at_ms = 951_782_400_000;
        let read = |now_ms| of_grpc(Some(&text), Some("20000229T000000Z"), now_ms);
        let claim = read(at_ms + WINDOW_MS).unwrap();
        assert!(claim.user == "ann" && claim.fits(&secret));
        assert_eq!(read(at_ms + WINDOW_MS + 1), Err(Wrong::Old));
        for time in ["2000-02-29T00:00:00.123456789Z", "2000-02-29T01:00:00+01:00"] {
            assert_eq!(of_grpc(Some(&text), Some(time), at_ms).unwrap().user, "ann", "{time}");
        }
        assert_eq!(of_grpc(None, None, 0), Err(Wrong::Missing));
        for text in ["x", "x y", "x Credential=a, Signature=1"] {
            let read = of_grpc(Some(text), Some("20000229T000000Z"), at_ms);
            assert!(matches!(read, Err(Wrong::Malformed(_))), "{read:?}");
        }
    }

    #[test]
    fn a_request_of_amazons_programs_is_signed_over_its_headers_and_its_body() {
        // Amazon's own example of a key, for a request whose text was hashed already.
        let claim = Claim {
            user: "AKIDEXAMPLE",
            content: Content::Text(b"AWS4-HMAC-SHA256\n20150830T123600Z\n20150830/us-east-1/iam/aws4_request\nf536975d06c0309214f805bb90ccff089219ecd68b2577efef23edd43b7e1a59".to_vec()),
            code: const_hex::decode("5d672d79c15b13162d9279b0855cfba6789a8edb4c82c400e06b5924a6f2b5d7").unwrap(),
            algorithm: Algorithm::Sha256,
            scope: "20150830/us-east-1/iam/aws4_request",
        };
        let secret = Secret::new("wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY");
        assert!(claim.fits(&secret) && !claim.fits(&Secret::new("guessed")));
        let read = |names: &str, date_time, now_ms| {
            let authorization = format!(
                "AWS4-HMAC-SHA256 Credential=ann/20000229/r/events/aws4_request, SignedHeaders={names}, Signature=00"
            );
            let request = Posted { authorization: &authorization, date_time, body: b"{}" };
            let headers = [("host", "a  b "), ("x-amz-date", date_time), ("x-amz-target", "do")];
            let header = |name: &str| headers.iter().find(|it| it.0 == name).map(|it| it.1);
            of_amazon(request, header, now_ms).map(|claim| (claim.user.to_owned(), text(&claim)))
        };
        let date_time = "20000229T000000Z";
        let at_ms = 951_782_400_000;
        let canonical = "POST\n/\n\nhost:a b\nx-amz-date:20000229T000000Z\nx-amz-target:do\n\nhost;x-amz-date;x-amz-target\n44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a";
        let content = format!(
            "AWS4-HMAC-SHA256\n{date_time}\n20000229/r/events/aws4_request\n{}",
            hash(canonical.as_bytes())
        );
        let all = "host;x-amz-date;x-amz-target";
        let (user, found) = read(all, date_time, at_ms).unwrap();
        assert_eq!((user.as_str(), found), ("ann", content));
        assert_eq!(read(all, date_time, at_ms + WINDOW_MS + 1), Err(Wrong::Old));
        for names in ["host;x-amz-date", "host;other;x-amz-date;x-amz-target"] {
            assert!(matches!(read(names, date_time, at_ms), Err(Wrong::Malformed(_))), "{names}");
        }
    }
}
