#![doc = include_str!("../README.md")]

pub mod access;
pub mod ask;
pub mod cluster;
pub mod demo;
pub mod faketime;
pub mod foreign;
pub mod groups;
pub mod image;
pub mod kafka;
pub mod link;
pub mod lists;
pub mod load;
pub mod pods;
pub mod queues;
pub mod records;
pub mod retention;
pub mod s3;
pub mod samples;
pub mod scrape;
pub mod shell;
pub mod sources;
pub mod stock;
pub mod suites;
pub mod tables;
pub mod wire;

/// The Rust examples of the manual are compiled as doctests. The test `documents` checks that no page is missing.
#[cfg(doctest)]
mod manual {
    #[doc = include_str!("../../docs/develop/compacted-topics.md")]
    struct CompactedTopics;

    #[doc = include_str!("../../docs/develop/consuming.md")]
    struct Consuming;

    #[doc = include_str!("../../docs/develop/group-append.md")]
    struct GroupAppend;

    #[doc = include_str!("../../docs/develop/ordering.md")]
    struct Ordering;

    #[doc = include_str!("../../docs/develop/sending.md")]
    struct Sending;

    #[doc = include_str!("../../docs/develop/timers.md")]
    struct Timers;

    #[doc = include_str!("../../docs/develop/transactions.md")]
    struct Transactions;

    // Its example needs the crate `rskafka`, so `examples/run.py` builds and runs it instead.
    #[doc = include_str!("../../docs/start/kafka-clients.md")]
    struct KafkaClients;

    #[doc = include_str!("../../docs/start/tutorial.md")]
    struct Tutorial;
}
