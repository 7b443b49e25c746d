//! The routes of servers, clients, users, delayed messages and transactions; messaging over HTTP; and the demo shop.

mod brokers;
mod curl;
mod demo;
mod messaging;
mod pending;
mod proxies;
mod settled;
mod site;
mod topics;
mod users;
