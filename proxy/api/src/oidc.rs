//! The client of an OpenID Connect provider.

mod provider;
mod settings;
mod token;

pub(crate) use provider::{DeviceSignIn, Provider, new_verifier};
pub use settings::{InvalidSetting, KEYS, Settings};
pub(crate) use token::{LEEWAY_MS, Person, Token};
