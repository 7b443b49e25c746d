//! `ferromq tools bench`: loads a server over remoting, gRPC or Kafka's protocol, and compares FerroMQ with RocketMQ.

use anyhow::Result;

mod compare;
mod disk;
mod e2e;
mod figures;
mod floor;
mod grpc;
#[cfg(target_os = "linux")]
mod instructions;
mod kafka;
mod limits;
mod loopback;
mod pages;
mod poll;
mod process;
mod pull;
mod record;
mod send;
mod target;
mod template;
mod timers;
mod wire;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    workload: Workload,
}

#[derive(Debug, clap::Subcommand)]
enum Workload {
    /// Send messages, as fast as possible or at a fixed rate
    Send(send::Args),
    /// Pull all messages of a topic, from the first to the last
    Pull(pull::Args),
    /// Measure the latency from a send until a long-polling consumer receives the message
    E2e(e2e::Args),
    /// Measure the delivery of delayed messages that are all due at the same time
    Timers(timers::Args),
    /// Send messages over gRPC, as fast as possible or at a fixed rate
    GrpcSend(grpc::SendArgs),
    /// Send messages with the Rust SDK, which batches the sends of concurrent tasks
    Sdk(grpc::sdk::Args),
    /// Receive and acknowledge messages over gRPC
    GrpcReceive(grpc::ReceiveArgs),
    /// Measure the latency over gRPC from the scheduled send time until a push consumer receives the message
    GrpcE2e(grpc::E2eArgs),
    /// Measure the servers' memory use with idle gRPC push consumers
    GrpcIdle(grpc::IdleArgs),
    /// Send records as an idempotent or transactional Kafka producer
    KafkaSend(kafka::send::Args),
    /// Read all records of a topic repeatedly, as a Kafka consumer
    KafkaFetch(kafka::fetch::Args),
    /// Run a benchmark after touching free memory, whose first use is slow in a virtual machine
    WarmMemory(pages::Args),
    /// Measure the disk alone, with a loop of appends and fdatasync calls
    Disk(disk::Args),
    /// Measure the loopback round trip between two threads, without a server
    Loopback(loopback::Args),
    /// Measure FerroMQ and RocketMQ alternately, and print the ratios
    Compare(compare::Args),
    /// Compare FerroMQ and RocketMQ over gRPC, running FerroMQ's broker and proxy both in one process and separately
    CompareGrpc(compare::grpc::Args),
}

pub(crate) fn run(args: Args) -> Result<()> {
    // The caller reports an error as an event.
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr).with_target(false);
    log.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr())).init();
    if !cfg!(release_build) {
        tracing::warn!(
            "this is not a release build, so it is slower as a load generator and as a server; \
             for true figures, build it with `cargo build --release`"
        );
    }
    match args.workload {
        Workload::Send(args) => send::run(&args)?.print(args.target.output),
        Workload::Pull(args) => pull::run(&args)?.print(args.target.output),
        Workload::E2e(args) => e2e::run(&args)?.print(args.target.output),
        Workload::Timers(args) => timers::run(&args)?.print(args.target.output),
        Workload::GrpcSend(args) => grpc::send(&args)?.print(args.target.output),
        Workload::Sdk(args) => grpc::sdk::run(&args)?.print(args.target.output),
        Workload::GrpcReceive(args) => grpc::receive(&args)?.print(args.target.output),
        Workload::GrpcE2e(args) => grpc::e2e(&args)?.print(args.target.output),
        Workload::GrpcIdle(args) => grpc::idle(&args)?.print(),
        Workload::KafkaSend(args) => kafka::send::run(&args)?.print(args.target.output),
        Workload::KafkaFetch(args) => kafka::fetch::run(&args)?.print(args.target.output),
        Workload::WarmMemory(args) => pages::run(&args),
        Workload::Disk(args) => disk::run(&args)?.print(args.output),
        Workload::Loopback(args) => loopback::run(&args)?.print(args.output),
        Workload::Compare(args) => compare::run(&args),
        Workload::CompareGrpc(args) => compare::grpc::run(&args),
    }
}
