//! The runbooks of the manual, carried out on real processes while the official clients send and consume.

mod backup;
mod changes;
mod consume;
mod dead_letters;
mod deployments;
mod doctor;
mod limits;
mod move_queue;
mod partial_failures;
mod restarts;
mod scaling;
mod shell;
mod warnings;
