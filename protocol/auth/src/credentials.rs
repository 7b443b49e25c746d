//! The credentials of a process: an access key with its secret, and the signing of requests with them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use protocol::fields::{Fields, Sink as _};
use protocol::frame::Command;
use protocol::json;
use serde::Deserialize;

use crate::key::derive;
use crate::secret::{Seal, SealError, Secret};
use crate::signature::{ACCESS_KEY, SIGNATURE};

/// An access key and its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    pub access_key: String,
    pub secret: Secret,
    /// While the cluster credentials are rotated, a secret that is accepted too. It never signs or seals.
    second: Option<Box<Secret>>,
}

/// The access key of the credentials that a single server makes for itself at each start.
pub const OF_ONE_RUN: &str = "ferromq-standalone";

/// What marks a secret that travels sealed.
const SEALED: &str = "sealed:";

impl Credentials {
    pub fn new(access_key: impl Into<String>, secret: impl Into<String>) -> Self {
        Self::of(access_key.into(), Secret::new(secret))
    }

    pub fn of(access_key: String, secret: Secret) -> Self {
        Self { access_key, secret, second: None }
    }

    /// Whether these credentials outlive the process, so that they may seal stored secrets.
    pub fn is_lasting(&self) -> bool {
        self.access_key != OF_ONE_RUN
    }

    /// The secret that signs, followed by the second secret of a rotation.
    pub fn secrets(&self) -> impl Iterator<Item = &Secret> {
        std::iter::once(&self.secret).chain(self.second.as_deref())
    }

    /// Reads `{"accessKey":"…","secretKey":"…"}` with an optional `secondSecretKey`, as configuration files have them.
    pub fn read(text: &str) -> Option<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Given {
            access_key: String,
            secret_key: String,
            #[serde(default)]
            second_secret_key: Option<String>,
        }
        let given: Given = json::read(text.as_bytes()).ok()?;
        let is_whole = !given.access_key.is_empty() && !given.secret_key.is_empty();
        let second = given.second_secret_key.filter(|text| !text.is_empty());
        let second = second.map(|text| Box::new(Secret::new(text)));
        is_whole.then(|| Self { second, ..Self::new(given.access_key, given.secret_key) })
    }

    /// As configuration files have them.
    pub fn text(&self) -> String {
        let mut fields =
            serde_json::json!({ "accessKey": self.access_key, "secretKey": self.secret.reveal() });
        if let Some(second) = &self.second {
            fields["secondSecretKey"] = second.reveal().into();
        }
        fields.to_string()
    }

    /// Says who asks, in place of whoever was named before, with a signature over all values in the order of their
    /// names and the body.
    pub fn sign(&self, request: &mut Command<'static>) {
        let mut fields = Fields::default();
        let named = |name: &[u8]| name == ACCESS_KEY.as_bytes() || name == SIGNATURE.as_bytes();
        for (name, value) in request.fields.iter().filter(|(name, _)| !named(name)) {
            fields.put(std::str::from_utf8(name).unwrap_or_default(), value);
        }
        fields.put(ACCESS_KEY, self.access_key.as_bytes());
        let mut mac = self.secret.mac();
        let mut sorted: Vec<(&[u8], &[u8])> = fields.iter().collect();
        sorted.sort_unstable();
        sorted.iter().for_each(|(_, value)| mac.add(value));
        mac.add(&request.body);
        let signature = STANDARD.encode(mac.code());
        fields.put(SIGNATURE, signature.as_bytes());
        request.fields = fields;
    }

    /// The value of the `authorization` header for a gRPC request of this `x-mq-date-time`.
    pub fn authorization(&self, date_time: &str) -> String {
        self.secret.mac().authorization(&self.access_key, date_time)
    }

    /// A user's secret for others who have these credentials, too, and for nobody else.
    pub fn seal(&self, user: &str, secret: &Secret) -> Result<String, SealError> {
        Ok(format!("{SEALED}{}", seal_of(&self.secret).close(user, secret)?))
    }

    /// Whether the secret that signs has sealed this text, and not the second one.
    pub fn has_sealed(&self, user: &str, text: &str) -> bool {
        let sealed = text.strip_prefix(SEALED);
        sealed.is_some_and(|sealed| seal_of(&self.secret).open(user, sealed).is_ok())
    }

    /// A secret that came from another process: sealed by one of these credentials, or in clear as RocketMQ sends it.
    pub fn open(&self, user: &str, text: &str) -> Result<Secret, SealError> {
        match text.strip_prefix(SEALED) {
            Some(sealed) => {
                self.secrets().find_map(|own| seal_of(own).open(user, sealed).ok()).ok_or(SealError)
            }
            None => Ok(Secret::new(text)),
        }
    }
}

fn seal_of(secret: &Secret) -> Seal {
    Seal::new(&derive(secret.reveal().as_bytes(), "secrets between the processes of a cluster"))
}

/// Whether this is a secret that only some process can open.
pub fn is_sealed(text: &str) -> bool {
    text.starts_with(SEALED)
}

#[cfg(test)]
mod tests {
    use protocol::header::Empty;
    use ring::hmac;

    use super::*;
    use crate::signature;

    #[test]
    fn a_signature_covers_the_values_by_name_and_the_body() {
        let credentials = Credentials::new("RocketMQ", "12345678");
        let mut request = Command::request(10, &Empty {}).with_body("body");
        request.fields.put("topic", b"T");
        request.fields.put("a", b"1");
        request.fields.put(ACCESS_KEY, b"somebody else");
        credentials.sign(&mut request);
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"12345678");
        let expected = STANDARD.encode(hmac::sign(&key, b"RocketMQ1Tbody"));
        assert_eq!(request.fields.get(SIGNATURE), Some(expected.as_str()));
        // Signed once more it is the same, and whoever checks it agrees.
        let once = request.clone();
        credentials.sign(&mut request);
        assert_eq!(request, once);
        let claim = signature::of_request(&request).unwrap();
        assert!(claim.user == "RocketMQ" && claim.fits(&credentials.secret));
        request.fields.put("i", b"\xff");
        let claim = signature::of_request(&request).unwrap();
        assert!(!claim.fits(&credentials.secret), "a field counts that is no text, too");
    }

    #[test]
    fn a_secret_travels_between_those_who_share_credentials() {
        let [own, other] = ["one", "two"].map(|secret| Credentials::new("cluster", secret));
        let secret = Secret::new("hunter2");
        let sealed = own.seal("ann", &secret).unwrap();
        assert!(is_sealed(&sealed) && !sealed.contains("hunter2"));
        assert_eq!(own.open("ann", &sealed), Ok(secret.clone()));
        assert_eq!(own.open("bob", &sealed), Err(SealError));
        assert_eq!(other.open("ann", &sealed), Err(SealError));
        assert_eq!(other.open("ann", "hunter2"), Ok(secret));
    }

    #[test]
    fn neighbouring_steps_of_a_rotation_open_the_secrets_of_each_other() {
        let steps =
            [("old", ""), ("old", "new"), ("new", "old"), ("new", "")].map(|(first, second)| {
                let text = format!(
                    r#"{{"accessKey":"a","secretKey":"{first}","secondSecretKey":"{second}"}}"#
                );
                Credentials::read(&text).unwrap()
            });
        let opens = |from: usize, to: usize| {
            let sealed = steps[from].seal("ann", &Secret::new("hunter2")).unwrap();
            steps[to].open("ann", &sealed).is_ok()
        };

        assert!((0..3).all(|step| opens(step, step + 1) && opens(step + 1, step)));
        assert!(!opens(0, 3) && !opens(2, 0));
        assert_eq!(Credentials::read(&steps[1].text()).as_ref(), Some(&steps[1]));
    }

    #[test]
    fn credentials_are_read_as_stock_files_have_them() {
        let text = r#"{"accessKey":"a","secretKey":"b"}"#;
        assert_eq!(Credentials::read(text), Some(Credentials::new("a", "b")));
        for text in
            ["", "null", "a:b", r#"{"accessKey":"a"}"#, r#"{"accessKey":"a","secretKey":""}"#]
        {
            assert_eq!(Credentials::read(text), None, "{text}");
        }
    }
}
