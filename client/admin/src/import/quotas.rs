//! The part of an import that concerns quotas.

use auth::quota::Rules;

use crate::setup::Setup;

/// The names of a role after the import.
pub(super) fn names_of(desired: &Setup, current: &Setup, role: &str) -> Vec<String> {
    let role = desired.roles.get(role).or_else(|| current.roles.get(role));
    role.map_or_else(Vec::new, |role| role.names.clone())
}

/// The quotas after the import.
pub(super) fn rules(desired: &Setup, current: &Setup) -> Rules {
    let quotas = desired.quotas.iter().chain(&current.quotas);
    let quotas = quotas.map(|(name, limits)| limits.named(name));
    Rules::new(quotas, |role| names_of(desired, current, role))
}
