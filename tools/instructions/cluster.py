"""Starts servers under Callgrind, runs loads on them, and reads their counters."""

import json
import os
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from rows import Layout

WAIT_SECONDS_MAX = 180
# Valgrind counts `rep movsb` once for each byte. With these limits, glibc uses vectors instead.
TUNABLES = ":".join(f"glibc.cpu.x86_rep_{it}_threshold={1 << 30}" for it in ("movsb", "stosb"))


class CountError(Exception):
    """A server, a load or Valgrind has failed."""


def run_in_lock_step() -> bool:
    """Confines this process and its children to one core, on which each runs until it blocks.

    A server then finds the same requests at each wake-up, whatever else the machine does.
    Returns false if that is not permitted, so that the kernel can still preempt the processes.
    """
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    except OSError:
        with suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
        return False
    return True


class Cluster:
    """The processes of one layout, with their files in `folder`."""

    def __init__(self, program: Path, generator: Path, folder: Path, port: int) -> None:
        self.program, self.generator, self.folder = program, generator, folder
        self.nameserver, self.proxy, self.broker = port, port + 5, port + 10
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.counted: list[str] = []
        self.dumps = 0
        # The caller's saved contexts, credentials and settings belong to other clusters.
        self.environment = {name: str(folder) for name in ("HOME", "TMPDIR")}
        self.environment |= {"PATH": os.environ["PATH"], "GLIBC_TUNABLES": TUNABLES}

    def start(self, layout: Layout) -> None:
        ports = {"grpcServerPort": self.proxy, "remotingListenPort": self.proxy + 1}
        (self.folder / "proxy.json").write_text(json.dumps(ports))
        if layout is Layout.STANDALONE:
            command = f"standalone --nameserver-port {self.nameserver} --proxy-config proxy.json"
            self.spawn("standalone", self.proxy, f"{command} {broker_flags(self.broker)}")
            return
        command = f"nameserver --set listenPort={self.nameserver}"
        self.spawn("nameserver", self.nameserver, command, counted=False)
        nameserver = f"--namesrv 127.0.0.1:{self.nameserver}"
        master = f"broker {nameserver} {broker_flags(self.broker)}"
        if layout is Layout.SEPARATE_PROXY:
            self.spawn("broker", self.broker, master)
            self.spawn("proxy", self.proxy, f"proxy {nameserver} --config proxy.json")
            self.wait("the proxy to find the broker", lambda: self.accepts_sends("{proxy}"))
            return
        role = "--set brokerRole=SYNC_MASTER --set inSyncReplicas=3"
        self.spawn("master", self.broker, f"{master} {role}")
        for number in (1, 2):
            port = self.broker + 5 * number
            role = f"--set brokerRole=SLAVE --set brokerId={number}"
            role += f" --set haMasterAddress=127.0.0.1:{self.broker + 1}"
            command = f"broker {nameserver} {broker_flags(port)} {role}"
            self.spawn(f"slave-{number}", port, command, counted=False)
        self.wait("the slaves to connect", lambda: self.accepts_sends("{broker}"))

    def spawn(self, name: str, port: int, arguments: str, counted: bool = True) -> None:
        if is_open(port):
            raise CountError(f"port {port} is in use; set FIRST_PORT to the first of 30 free ports")
        command = [str(self.program), "server", *arguments.split(), "--set", "httpPort=off"]
        if counted:
            self.counted.append(name)
            options = ["--instr-atstart=no", f"--callgrind-out-file={name}.counts"]
            # The scan for corruption runs by the clock, so its share of a sample would vary.
            options += ["--toggle-collect=*repairs::damaged_in", "--collect-atstart=yes"]
            command = ["valgrind", "--quiet", "--tool=callgrind", *options, *command]
        with (self.folder / f"{name}.log").open("w") as log:
            self.processes[name] = subprocess.Popen(
                command, cwd=self.folder, env=self.environment, stdout=log, stderr=log
            )
        self.wait(f"the process '{name}' to start", lambda: is_open(port))

    def wait(self, event: str, has_happened: Callable[[], bool]) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not has_happened():
            if any(process.poll() is not None for process in self.processes.values()):
                raise self.error(f"a server exited during the wait for {event}")
            if time.monotonic() > deadline:
                raise self.error(f"waited {WAIT_SECONDS_MAX} s for {event}")
            time.sleep(0.2)

    def accepts_sends(self, address: str) -> bool:
        with suppress(CountError):
            self.bench(f"send --broker {address} --connections 1 --depth 1 --limit 1", seconds=1)
            return True
        return False

    def bench(self, load: str, seconds: int = WAIT_SECONDS_MAX // 2) -> int:
        """Runs a load, and returns the number of its messages."""
        load = load.format(broker=f"127.0.0.1:{self.broker}", proxy=f"127.0.0.1:{self.proxy}")
        arguments = f"tools bench {load} --warmup 0 --duration {seconds} --output json"
        result = json.loads(self.run(str(self.generator), *arguments.split()).splitlines()[-1])
        if result["errors"] or not result["messages"]:
            raise self.error(f"'bench {load}' failed: {result}")
        return int(result["messages"] + result.get("drained", 0))

    def tell_callgrind(self, *command: str) -> None:
        for name in self.counted:
            self.run("vgdb", f"--pid={self.processes[name].pid}", *command)

    def dump(self) -> dict[str, Path]:
        """Returns each counted process's profile of the time since the counters were zeroed."""
        self.tell_callgrind("dump")
        self.dumps += 1
        return {name: self.folder / f"{name}.counts.{self.dumps}" for name in self.counted}

    def run(self, *command: str) -> str:
        try:
            done = subprocess.run(
                command,
                env=self.environment,
                capture_output=True,
                text=True,
                timeout=WAIT_SECONDS_MAX,
            )
        except subprocess.TimeoutExpired as error:
            raise self.error(str(error)) from None
        if done.returncode != 0:
            raise self.error(f"'{' '.join(command)}' failed: {done.stderr.strip()}")
        return done.stdout

    def error(self, text: str) -> CountError:
        for name in self.processes:
            lines = (self.folder / f"{name}.log").read_text(errors="replace").splitlines()
            text += "".join(f"\n  {name}: {line}" for line in lines[-6:])
        return CountError(text)


@contextmanager
def running(layout: Layout, program: Path, generator: Path, port: int) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="ferromq-instructions-") as folder:
        cluster = Cluster(program, generator, Path(folder), port)
        try:
            cluster.start(layout)
            yield cluster
        finally:
            for process in cluster.processes.values():
                process.kill()
            for process in cluster.processes.values():
                process.wait()


def total(profile: Path) -> int:
    found = re.search(rb"^totals: (\d+)", profile.read_bytes(), re.MULTILINE)
    if not found:
        raise CountError(f"Callgrind's profile {profile.name} is incomplete")
    return int(found[1])


def broker_flags(port: int) -> str:
    settings = {
        "brokerName": "broker-a",
        "brokerIP1": "127.0.0.1",
        "listenPort": port,
        "haListenPort": port + 1,
        "storePathRootDir": f"store-{port}",
        "flushDiskType": "ASYNC_FLUSH",
        "mappedFileSizeCommitLog": 256 << 20,
    }
    return " ".join(f"--set {key}={value}" for key, value in settings.items())


def is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
