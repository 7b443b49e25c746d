"""The costs of messages in the sizing guide, and the cores that follow from them."""

from dataclasses import dataclass
from statistics import median

from results import Results
from rows import CPU, DISK, DISK_CPU, KAFKA_CPU
from values import Unit, markdown, rounds

MESSAGES_PER_SECOND = 100_000
# The guide doubles the CPU time, for bursts and for catching up after a failure.
HEADROOM = 2


@dataclass(frozen=True)
class Cost:
    label: str
    section: str
    measure: str = CPU.name
    server: str = "FerroMQ"

    def microseconds(self, results: Results) -> float:
        return median(rounds(results, self.section, self.measure, self.server))


def kafka(label: str, section: str, load: str, server: str = "standalone") -> Cost:
    return Cost(label, section, f"{load}: {KAFKA_CPU.name}", server)


SEND = Cost("a synchronous send from 32 threads that share a Java remoting producer", "java")
PULL = Cost("a pull in batches of 32, for each consumer group", "pull")
SEPARATE = "the same through a separate proxy, for all processes"
COSTS = [
    SEND,
    Cost("the same with a flush", "java-default"),
    Cost("the first row with the Java gRPC client and TLS, including the proxy", "java-grpc"),
    Cost("a pipelined remoting send", "pipelined"),
    Cost("the same with a flush", "sync"),
    Cost("a synchronous send to an otherwise idle broker", "one"),
    Cost("the same with a flush", "sync-1"),
    Cost("a synchronous send with a flush, from 16 producers with a connection each", "sync-16"),
    PULL,
    Cost("the same from the disk", "lagging-disk", DISK[0].prefix + DISK_CPU.name),
    kafka("a record from one Kafka producer", "kafka", "produce 1 KiB"),
    kafka(SEPARATE, "kafka", "produce 1 KiB", "separate"),
    kafka("a record from 50 Kafka producers with `linger.ms=0`", "kafka-services", "50 producers"),
    kafka(SEPARATE, "kafka-services", "50 producers", "separate"),
    kafka("a record of a backlog, for each Kafka consumer group", "kafka", "read a backlog"),
    kafka(SEPARATE, "kafka", "read a backlog", "separate"),
    Cost("a flow that filters and converts an event, in the proxy", "flow-steps"),
]


def fields(results: Results) -> dict[str, str]:
    """The values of sizing.template."""
    rate = f"{MESSAGES_PER_SECOND:,}"
    lines = [["work", "CPU time for a message", f"cores for {rate} a second, doubled"]]
    for cost in (cost for cost in COSTS if cost.section in results.sections):
        time = cost.microseconds(results)
        lines.append([cost.label, Unit.MICROSECONDS.show(time), cores(time)])

    send = SEND.microseconds(results)
    pull = PULL.microseconds(results)
    return {
        "costs": markdown(lines),
        "example_rate": rate,
        "example_send": Unit.MICROSECONDS.show(send),
        "example_pull": Unit.MICROSECONDS.show(pull),
        "example_cores": cores(send + 3 * pull),
    }


def cores(microseconds: float) -> str:
    return f"{MESSAGES_PER_SECOND * microseconds / 1e6 * HEADROOM:.1f}"
