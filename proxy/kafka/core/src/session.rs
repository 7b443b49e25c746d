//! The state of one connection.

use std::sync::atomic::AtomicBool;

use auth::Credentials;
use kafka_wire::sasl::Mechanism;
use parking_lot::Mutex;

use crate::forecast::Forecast;
use crate::gaps::Gaps;
use crate::profile::Profile;
use crate::reads::OpenReads;
use crate::skips::Skips;

#[derive(Debug, Default)]
pub struct Session {
    pub login: Mutex<Login>,
    pub profile: Mutex<Profile>,
    /// The last fetch has named the rack of this server.
    pub(crate) is_in_rack: AtomicBool,
    pub(crate) reads: Mutex<OpenReads>,
    pub(crate) forecast: Mutex<Option<Forecast>>,
    pub(crate) skips: Mutex<Skips>,
    pub(crate) gaps: Mutex<Gaps>,
}

#[derive(Debug, Default)]
pub struct Login {
    pub stage: Stage,
    /// After version 0 of the handshake, the frames of the exchange have no headers.
    pub is_bare: bool,
    /// Each request checks these again, because the user can be changed and a temporary key
    /// expires.
    pub credentials: Option<Credentials>,
    /// The start of the user's session; see [`auth::sessions`].
    pub begun_ms: Option<i64>,
    /// Set after a sign-in with a token, which the client must repeat by this time.
    pub renew_by_ms: Option<i64>,
}

/// The progress of the SASL exchange.
#[derive(Debug, Default)]
pub enum Stage {
    #[default]
    Start,
    Chosen(Mechanism),
    Challenged(Challenge),
    /// The client has chosen OAUTHBEARER.
    AwaitsToken,
    Complete,
    /// The connection closes after the response.
    Failed,
}

#[derive(Debug)]
pub struct Challenge {
    pub mechanism: Mechanism,
    pub user: String,
    pub nonce: String,
    /// The first message of each side.
    pub transcript: String,
}
