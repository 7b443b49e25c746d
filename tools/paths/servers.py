"""Starts the servers of a measurement on loopback, and reads what they consume."""

import json
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

INSTALLED = Path(__file__).resolve().parents[2] / "integration-tests/connectors/target"
WAIT_SECONDS_MAX = 600
KAFKA_SETTINGS = """process.roles=broker,controller
node.id=1
log.dirs={data}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:{controller}
"""


class PathError(Exception):
    """A server or a command has failed, or a result is wrong."""


@dataclass
class Cost:
    seconds: float = 0
    # The CPU time of the commands and of a database, and that of the server.
    client_cpu: float = 0
    server_cpu: float = 0
    # The most anonymous memory that the server has added.
    mib: float = 0


@dataclass
class Server:
    pid: int
    # The port for Kafka's clients.
    port: int
    folder: Path

    def cpu_seconds(self) -> float:
        # The id of the clock with the CPU time of another process.
        return time.clock_gettime((~self.pid << 3) | 2)

    def mib(self) -> float:
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(status.split("RssAnon:")[1].split()[0]) / 1024

    @contextmanager
    def measure(self) -> Iterator[Cost]:
        cost = Cost()
        ended = threading.Event()
        mib = self.mib()

        def sample() -> None:
            while not ended.wait(0.01):
                cost.mib = max(cost.mib, self.mib() - mib)

        sampler = threading.Thread(target=sample)
        before = (time.monotonic(), children_cpu_seconds(), self.cpu_seconds())
        sampler.start()
        try:
            yield cost
        finally:
            cost.seconds = time.monotonic() - before[0]
            cost.client_cpu = children_cpu_seconds() - before[1]
            cost.server_cpu = self.cpu_seconds() - before[2]
            ended.set()
            sampler.join()


@dataclass
class FerroMQ(Server):
    program: Path
    nameserver: int

    def command(self, *arguments: str) -> list[str]:
        """The caller's saved contexts and credentials belong to other clusters."""
        environment = [f"HOME={self.folder}", f"NAMESRV_ADDR=127.0.0.1:{self.nameserver}"]
        return ["env", "-i", *environment, str(self.program), *arguments]

    def run(self, *arguments: str, text: str = "") -> str:
        return run(self.command(*arguments), text)


def run(command: list[str], text: str = "", output: Path | None = None) -> str:
    """Returns the standard output, unless that goes to the file `output`."""
    with ExitStack() as files:
        done = subprocess.run(
            command,
            input=text,
            text=True,
            stdout=files.enter_context(output.open("w")) if output else subprocess.PIPE,
            stderr=subprocess.PIPE,
            timeout=WAIT_SECONDS_MAX,
        )
    if done.returncode:
        raise PathError(f"{' '.join(command)} failed: {done.stderr}")
    return done.stdout or ""


def wait(event: str, has_happened: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not has_happened():
        if time.monotonic() > deadline:
            raise PathError(f"waited {WAIT_SECONDS_MAX} s for {event}")
        time.sleep(0.2)


@contextmanager
def ferromq(program: Path, folder: Path) -> Iterator[FerroMQ]:
    """A standalone server with the default settings, apart from its ports and folders."""
    (folder / "files").mkdir(parents=True)
    settings = {"eventFileDirectory": str(folder / "files"), "eventTargetNetworks": "127.0.0.0/8"}
    (folder / "proxy.json").write_text(json.dumps(settings))
    nameserver, proxy = free_ports()
    flags = f"--nameserver-port {nameserver} --proxy-port {proxy} --broker-port 0 --data data"
    flags += " --proxy-config proxy.json --set httpPort=off"
    command = ["env", "-i", str(program), "server", "standalone", *flags.split()]
    with started(command, folder, proxy) as pid:
        yield FerroMQ(pid, proxy, folder, program, nameserver)


@contextmanager
def kafka(folder: Path) -> Iterator[Server]:
    folder.mkdir(parents=True)
    port, controller = free_ports()
    settings = folder / "server.properties"
    settings.write_text(
        KAFKA_SETTINGS.format(data=folder / "data", port=port, controller=controller)
    )

    java = ["java", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
    java += ["-cp", str(INSTALLED / "kafka/*")]
    cluster = ["--cluster-id", "FerroMQsTestCluster00A", "--config", str(settings)]
    run([*java, "kafka.tools.StorageTool", "format", *cluster])
    with started([*java, "kafka.Kafka", str(settings)], folder, port) as pid:
        yield Server(pid, port, folder)


@contextmanager
def started(command: list[str], folder: Path, port: int, end: int = signal.SIGKILL) -> Iterator[int]:
    log = folder / "server.log"
    with log.open("w") as output:
        process = subprocess.Popen(command, cwd=folder, stdout=output, stderr=output)

    def serves() -> bool:
        if process.poll() is not None:
            raise PathError(f"a server has exited: {log.read_text()}")
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        wait("a server to start", serves)
        time.sleep(2)
        yield process.pid
    finally:
        process.send_signal(end)
        process.wait()


def free_ports() -> tuple[int, int]:
    address = ("127.0.0.1", 0)
    with socket.create_server(address) as one, socket.create_server(address) as other:
        return one.getsockname()[1], other.getsockname()[1]


def children_cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system
