#![doc = include_str!("../README.md")]

mod attendance;
pub mod authentication;
pub mod controlled;
mod evidence;
pub mod follower;
pub mod frame;
pub mod history;
pub mod incomplete;
pub mod intact;
pub mod leader;
pub mod replica;
pub mod replica_set;
pub mod roster;
pub mod safe;
mod slave_wait;
mod slow_follower;
mod stock;
pub mod transfer;

mod wire;
use std::time::Duration;

pub use replica::{Order, OrderError, Replica, Role, Status};
pub use replica_set::InSync;
pub use stock::{StockLog, has_whole_log};

/// A master that has nothing to send says so this often.
pub const BEAT: Duration = Duration::from_millis(200);
/// Who is silent for so long is taken to be gone.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);
/// A master that does not answer a probe for so long is a stock one.
const STOCK_SILENCE: Duration = Duration::from_secs(1);
