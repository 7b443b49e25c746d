//! Conversion between the dialects of JSON Schema, through one normal form.

pub(crate) mod bundle;
pub(crate) mod dialect;
pub(crate) mod normal;
pub(crate) mod stored;
