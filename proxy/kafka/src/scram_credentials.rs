//! The credentials that Kafka's tools give to a user. The tools send only a salted password, so these
//! credentials are stored in place of the user's password, in this form:
//!
//! ```text
//! {SCRAM}RANDOM;MECHANISM:ITERATIONS:SALT:SALTED_PASSWORD;…
//! ```
//!
//! The random part keeps the text secret when it has no credential. The last two fields are Base64.

use std::num::NonZeroU32;

use auth::Secret;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use kafka_wire::sasl::{Mechanism, ScramKeys, salted_password};
use remoting::blocking::spawn_blocking;

const PREFIX: &str = "{SCRAM}";

#[derive(Clone)]
pub(crate) struct Credential {
    pub(crate) mechanism: Mechanism,
    pub(crate) iterations: NonZeroU32,
    pub(crate) salt: Vec<u8>,
    pub(crate) salted_password: Vec<u8>,
}

impl Credential {
    /// The credentials in a secret, or `None` if the secret is a password.
    pub(crate) fn all_of(secret: &Secret) -> Option<Vec<Self>> {
        secret.reveal().strip_prefix(PREFIX)?.split(';').skip(1).map(Self::parse).collect()
    }

    pub(crate) fn of(secret: &Secret, mechanism: Mechanism) -> Option<Self> {
        Self::all_of(secret)?.into_iter().find(|credential| credential.mechanism == mechanism)
    }

    /// The secret that has these credentials.
    pub(crate) fn secret(all: &[Self]) -> Secret {
        let mut text = format!("{PREFIX}{:032x}", rand::random::<u128>());
        for Self { mechanism, iterations, salt, salted_password } in all {
            let [salt, salted] = [salt, salted_password].map(|bytes| BASE64.encode(bytes));
            text += &format!(";{}:{iterations}:{salt}:{salted}", mechanism.name());
        }
        Secret::new(text)
    }

    pub(crate) fn keys(&self) -> ScramKeys {
        ScramKeys::of_salted(self.mechanism, &self.salted_password)
    }

    /// Whether the credential was made from this password.
    pub(crate) async fn is_of(&self, password: &Secret) -> bool {
        let Self { mechanism, iterations, salt, salted_password: known } = self.clone();
        let password = password.clone();
        let compare = move || {
            let given = salted_password(mechanism, password.reveal(), &salt, iterations);
            Secret::new(BASE64.encode(given)).is_same(&Secret::new(BASE64.encode(known)))
        };
        spawn_blocking(compare).await.unwrap_or(false)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(':');
        Some(Self {
            mechanism: Mechanism::of(fields.next()),
            iterations: fields.next()?.parse().ok()?,
            salt: BASE64.decode(fields.next()?).ok()?,
            salted_password: BASE64.decode(fields.next()?).ok()?,
        })
    }
}
