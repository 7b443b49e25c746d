#![doc = include_str!("../README.md")]

mod access;
pub mod copies;
mod copy_check;
mod credentials;
mod kafka;
mod key;
mod migration;
pub mod nameserver;
mod need;
pub mod network;
pub mod origin;
mod permissions;
pub mod person;
pub mod plain_acl;
mod policy;
mod principal;
pub mod quota;
pub mod role;
mod roles;
mod secret;
pub mod sessions;
mod settings;
mod sight;
pub mod signature;
mod spelling;
pub mod temporary;
mod user;
mod whitelist;

pub use access::Access;
pub use copy_check::CopyCheck;
pub use credentials::{Credentials, OF_ONE_RUN, is_sealed};
pub use kafka::Amendment;
pub use key::{InvalidKeyFile, Key, KeyId};
pub use need::{Action, Kind, Named, Need, Operation};
pub use permissions::{CompiledEntry, Denied, Permissions};
pub use policy::{
    Acl, AclUpdate, Decision, Entry, Pattern, Policy, PolicyType, WrongPolicy, same_resource,
    single_resource,
};
pub use principal::Principal;
pub use secret::{Seal, SealError, Secret};
pub use settings::{Asks, MODE, Mode, ONE_SWITCH, Refused, Settings};
pub use sight::Sight;
pub use signature::{Claim, Wrong};
pub use spelling::stored_name;
pub use user::{
    ALL_USERS, FIRST_USER, NAME_BYTES_MAX, SECRET_BYTES, User, UserInfo, UserStatus, UserType,
    last_administrator,
};
pub use whitelist::Whitelist;
