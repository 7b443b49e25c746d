#![doc = include_str!("../README.md")]

mod confluent;
mod conversion;
mod enforcement;
mod marker;
mod permissions;
mod resource;
mod routes;
mod subjects;

pub use conversion::{encode_body, subject_encoder};
pub use enforcement::{Rejection, SendCheck};
pub use permissions::{may_read_subject, require_subject};
pub use resource::resource;
pub use routes::routes;
pub use subjects::{SubjectError, Subjects, compiling, refused};
