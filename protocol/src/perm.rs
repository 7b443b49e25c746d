//! Permission bits of topics and brokers.

pub const READ: i32 = 4;
pub const WRITE: i32 = 2;
pub const INHERIT: i32 = 1;
/// What a new topic has.
pub const READ_WRITE: i32 = READ | WRITE;

pub const fn may_read(perm: i32) -> bool {
    perm & READ != 0
}

pub const fn may_write(perm: i32) -> bool {
    perm & WRITE != 0
}

pub const fn may_inherit(perm: i32) -> bool {
    perm & INHERIT != 0
}
