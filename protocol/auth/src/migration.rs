//! Reads the roles that earlier releases have stored.

use protocol::naming::KAFKA_DEAD_LETTER_PREFIX;

/// Whether this name of a role must grant nothing. Earlier releases accepted the Kafka names of dead letters, which
/// matched nothing there.
pub(crate) fn is_void_role_name(name: &str) -> bool {
    name.starts_with(KAFKA_DEAD_LETTER_PREFIX)
}
