//! The client for whom a proxy stores messages. The proxy names it in fields of its own request.

use protocol::fields::{Fields, Sink as _};

use super::{Of, Rules};

const USER: &str = "quotaUser";
const MESSAGES_MAX: &str = "quotaMessagesMax";
const BYTES_MAX: &str = "quotaBytesMax";
const STAGED_TOPIC: &str = "quotaTopic";
const STAGED_MESSAGES: &str = "quotaMessages";
const STAGED_BYTES: &str = "quotaBytes";

/// A client of a proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sender {
    /// It is empty if the client is not authenticated.
    pub user: String,
    /// The user's rates from the proxy's key `quotas`. They apply if the broker has none.
    pub messages_max: Option<u64>,
    pub bytes_max: Option<u64>,
    pub staged: Option<Staged>,
}

/// A batch of a Kafka transaction, which waits in an internal topic until the commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Staged {
    pub topic: String,
    pub messages: u64,
    pub bytes: u64,
}

impl Sender {
    /// `of_proxy` has the quotas of the proxy's key.
    pub fn new(user: &str, of_proxy: &Rules) -> Self {
        let quota = of_proxy.find(Of::User, user);
        Self {
            user: user.to_owned(),
            messages_max: quota.and_then(|quota| quota.messages),
            bytes_max: quota.and_then(|quota| quota.bytes),
            staged: None,
        }
    }

    pub fn write(&self, fields: &mut Fields<'_>) {
        fields.put(USER, self.user.as_bytes());
        let staged = self.staged.as_ref();
        if let Some(staged) = staged {
            fields.put(STAGED_TOPIC, staged.topic.as_bytes());
        }

        for (name, number) in [
            (MESSAGES_MAX, self.messages_max),
            (BYTES_MAX, self.bytes_max),
            (STAGED_MESSAGES, staged.map(|staged| staged.messages)),
            (STAGED_BYTES, staged.map(|staged| staged.bytes)),
        ] {
            if let Some(number) = number {
                fields.put(name, number.to_string().as_bytes());
            }
        }
    }

    /// Whether the sender of a request has rates from its proxy.
    pub fn brings_rates(fields: &Fields<'_>) -> bool {
        let is_rate = |name: &[u8]| name == MESSAGES_MAX.as_bytes() || name == BYTES_MAX.as_bytes();
        fields.iter().any(|(name, _)| is_rate(name))
    }

    pub fn read(fields: &Fields<'_>) -> Option<Self> {
        let number = |name: &str| fields.get(name)?.parse::<u64>().ok();
        let staged = || {
            Some(Staged {
                topic: fields.get(STAGED_TOPIC)?.to_owned(),
                messages: number(STAGED_MESSAGES)?,
                bytes: number(STAGED_BYTES)?,
            })
        };
        Some(Self {
            user: fields.get(USER)?.to_owned(),
            messages_max: number(MESSAGES_MAX).filter(|max| *max > 0),
            bytes_max: number(BYTES_MAX).filter(|max| *max > 0),
            staged: staged(),
        })
    }
}
