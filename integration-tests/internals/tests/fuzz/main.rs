//! The targets of `fuzz/` on stable: valid seeds are damaged at random, and no target may panic, overflow its stack,
//! run without end, or exceed its limit of memory.
//!
//! `FUZZ_SEED` and `FUZZ_TARGET` repeat a run, `FUZZ_ROUNDS` makes it longer, and `FUZZ_CORPUS=DIR`
//! writes the seeds of each target into a folder of its name, for libFuzzer to begin with.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]
#![allow(clippy::print_stdout, reason = "what a failing test found")]

mod databases;
mod kafka;
mod memory;
mod mutation;
mod queues;
mod rocketmq;
mod schemas;
#[path = "../../../../fuzz/targets/mod.rs"]
mod targets;

use std::panic::resume_unwind;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{fs, thread};

use integration_tests::cluster::workspace;
use rand::SeedableRng;
use rand::rngs::StdRng;

use self::targets::Target;

/// The rounds are divided evenly among the targets, and then by the cost of each.
const ROUNDS: usize = 220_000;
const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
/// The stack of a worker thread of Tokio.
const STACK_BYTES: usize = 2 * MIB;
/// A target that needs longer for one input is taken to run without end.
const INPUT_TIME_MAX: Duration = Duration::from_secs(60);

/// How one target is tested.
struct Plan {
    /// Valid inputs.
    seeds: Vec<Vec<u8>>,
    /// A slow target gets this many times fewer rounds.
    cost: usize,
    /// The target may hold this much memory for each byte of input, in addition to `base_bytes`.
    bytes_per_byte: usize,
    base_bytes: usize,
}

fn plan(name: &str) -> Plan {
    let (seeds, cost, bytes_per_byte, base_bytes) = match name {
        "kafka_request" => (kafka::requests(), 2, 128, 64 * KIB),
        "kafka_response" => (kafka::responses(), 2, 64, 64 * KIB),
        // The limit after decompression is 64 MiB. A buffer that grows exists twice for a moment.
        "kafka_batch" => (kafka::batches(), 8, 64, 256 * MIB),
        // A body that was never validated may decompress to 16 MiB, and open to 64 MiB.
        "stored_batch" => (kafka::produced_batches(), 4, 64, 256 * MIB),
        // A double of nine bytes can have more than 300 digits.
        "amqp" => (queues::amqp(), 3, 256, 64 * KIB),
        "nats" => (queues::nats(), 3, 128, 64 * KIB),
        // An object of `serde_json` takes more than 600 bytes.
        "jetstream" => (queues::jetstream(), 4, 256, 64 * KIB),
        "postgres_messages" => (databases::postgres_messages(), 3, 64, 64 * KIB),
        "pgoutput" => (databases::pgoutput(), 2, 64, 64 * KIB),
        "postgres_value" => (databases::postgres_values(), 2, 64, 64 * KIB),
        // Deflate expands its input at most 1032 times.
        "binlog_rows" => (databases::binlog_rows(), 4, 8 * KIB, 512 * KIB),
        "binlog_json" => (databases::binlog_json(), 2, 128, 64 * KIB),
        // Only the first 64 KiB of a statement are examined.
        "binlog_statement" => (databases::binlog_statements(), 3, 4 * KIB, 32 * MIB),
        "gtids" => (databases::gtids(), 3, 256, 64 * KIB),
        // The copies of names have a limit of 64 MiB, and the decoded values of two rows have 32 MiB.
        "change_event" => (databases::change_events(), 4, 512, 64 * MIB),
        // The JSON of a body has a limit of 256 KiB plus 256 times the size of the body.
        "avro" => (schemas::bodies(".avsc"), 6, 2 * KIB, 2 * MIB),
        "protobuf" => (schemas::bodies(".proto"), 8, 2 * KIB, 2 * MIB),
        "avro_schema" => (schemas::avro(), 12, 2 * KIB, 2 * MIB),
        // The compiler loads the well-known types.
        "protobuf_schema" => (schemas::protobuf(), 40, 4 * KIB, 16 * MIB),
        "subject" => (schemas::subjects(), 40, 16 * KIB, 64 * MIB),
        "protobuf_descriptors" => (schemas::descriptor_sets(), 12, 4 * KIB, 16 * MIB),
        // The reader of JSON may ask for 16 bytes a byte; ours are written in three dialects, where one byte may
        // become six.
        _ => (rocketmq::seeds(name), 1, 64, 512 * KIB),
    };
    Plan { seeds, cost, bytes_per_byte, base_bytes }
}

#[test]
fn every_target_has_seeds_and_decodes_them() {
    for (name, target) in targets::all() {
        let Plan { seeds, .. } = plan(name);
        assert!(!seeds.is_empty(), "{name} has no seeds");
        for (number, seed) in seeds.iter().enumerate() {
            assert!(target(seed), "{name} refuses its seed {number}: {}", seed.escape_ascii());
            if let Ok(folder) = std::env::var("FUZZ_CORPUS") {
                let folder = std::path::Path::new(&folder).join(name);
                fs::create_dir_all(&folder).unwrap();
                fs::write(folder.join(format!("seed-{number}")), seed).unwrap();
            }
        }
    }
}

#[test]
fn every_target_has_a_binary_for_libfuzzer() {
    let manifest = fs::read_to_string(workspace().join("fuzz/Cargo.toml")).unwrap();
    let entries = manifest.split("[[bin]]\nname = \"").skip(1);
    let binaries: Vec<&str> = entries.map(|entry| entry.split('"').next().unwrap()).collect();
    assert_eq!(binaries, Vec::from_iter(targets::all().map(|(name, _)| name)));
}

#[test]
fn damaged_bytes_never_panic_nor_take_much_memory() {
    let number = |name: &str| Some(std::env::var(name).ok()?.parse::<u64>().unwrap());
    let seed = number("FUZZ_SEED").unwrap_or_else(rand::random);
    println!("FUZZ_SEED={seed}");
    let rounds = number("FUZZ_ROUNDS").map_or(ROUNDS, |it| it as usize) / targets::all().count();
    let only = std::env::var("FUZZ_TARGET").ok();
    let is_chosen = |name: &str| only.as_deref().is_none_or(|only| only == name);
    assert!(targets::all().any(|(name, _)| is_chosen(name)), "FUZZ_TARGET names no target");
    for (name, target) in targets::all().filter(|(name, _)| is_chosen(name)) {
        run(name, target, seed, rounds);
    }
}

/// Runs a target in a thread of its own, and prints the input on which it fails or does not return.
fn run(name: &str, target: Target, seed: u64, rounds: usize) {
    let plan = plan(name);
    let (sender, inputs) = mpsc::channel::<Vec<u8>>();
    // After a stack overflow, the name of the thread is the only output.
    let label = format!("FUZZ_SEED={seed} FUZZ_TARGET={name}");
    let builder = thread::Builder::new().name(label.clone()).stack_size(STACK_BYTES);
    let work = move || {
        let mut random = StdRng::seed_from_u64(seed);
        let damaged = (0..rounds / plan.cost).map(|_| mutation::mutate(&mut random, &plan.seeds));
        // The first call may fill static tables, which do not count.
        target(&plan.seeds[0]);
        for input in plan.seeds.iter().cloned().chain(damaged) {
            sender.send(input.clone()).unwrap();
            let (_, held) = memory::measure(|| target(&input));
            let allowed = input.len() * plan.bytes_per_byte + plan.base_bytes;
            assert!(held <= allowed, "holds {held} bytes for an input of {}", input.len());
        }
    };
    let worker = builder.spawn(work).unwrap();
    let mut last = Vec::new();
    loop {
        match inputs.recv_timeout(INPUT_TIME_MAX) {
            Ok(input) => last = input,
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => panic!("{label} does not return: {}", show(&last)),
        }
    }
    if let Err(panic) = worker.join() {
        println!("{label} fails: {}", show(&last));
        resume_unwind(panic);
    }
}

fn show(input: &[u8]) -> String {
    format!("the input is {}\nor, as hex, {}", input.escape_ascii(), const_hex::encode(input))
}

/// Reads pairs of hexadecimal digits, and ignores white space.
fn hex(text: &str) -> Vec<u8> {
    const_hex::decode(String::from_iter(text.split_whitespace())).unwrap()
}

/// Concatenates the parts of a seed.
fn join(parts: &[&[u8]]) -> Vec<u8> {
    parts.concat()
}
