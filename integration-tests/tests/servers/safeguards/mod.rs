//! Ordinary commands and requests do not lose, hide or garble data without saying so.

mod compacted;
mod expiry;
mod forget_topic;
mod order_keys;
mod output;
mod plans;
mod queues;
mod readers;
mod recall;
mod records;
mod retention;
mod retention_commands;
mod rules;
mod server;
mod subscriptions;
mod transactions;
mod waiting;
