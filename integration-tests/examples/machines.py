"""Network namespaces, in which the examples use the default ports and can reach nothing else."""

import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

# Includes the compilation of an example on a busy machine.
TIMEOUT_SECONDS = 900

HOST_ADDRESS = "172.17.0.1"
CONTAINER_ADDRESS = "172.17.0.2"


class Machine:
    """A network namespace. Its processes end when `stack` is closed."""

    def __init__(self, stack: ExitStack, folder: Path, program: Path) -> None:
        self.stack = stack
        self.folder = folder
        # The user's own settings and contexts must not reach the server or the command line.
        self.environment = {
            name: value for name, value in os.environ.items() if not name.startswith("FERROMQ_")
        }
        self.environment["XDG_CONFIG_HOME"] = str(folder / "config")
        self.environment["PATH"] = f"{program.parent}:{os.environ['PATH']}"

        holder = ["unshare", "--net", "sh", "-ec", "ip link set lo up; echo ready; sleep infinity"]
        self.pid = self._start(holder, "ready", folder)
        self.enter = ["nsenter", f"--net=/proc/{self.pid}/ns/net"]

    def run(self, script: str, folder: Path | None = None) -> str:
        """Runs a script to its end, and returns its standard output."""
        return run([*self.enter, "sh", "-ec", script], folder or self.folder, self.environment)

    def start(self, command: list[str], until: str, folder: Path | None = None) -> int:
        """Starts a command, waits until it has printed `until`, and returns its process id."""
        return self._start([*self.enter, *command], until, folder or self.folder)

    def _start(self, command: list[str], until: str, folder: Path) -> int:
        descriptor, log = tempfile.mkstemp(".log", dir=self.folder)
        process = subprocess.Popen(
            command,
            cwd=folder,
            env=self.environment,
            stdout=descriptor,
            stderr=descriptor,
            start_new_session=True,
        )
        os.close(descriptor)
        self.stack.callback(kill, process)

        deadline = time.monotonic() + TIMEOUT_SECONDS
        while until not in (output := Path(log).read_text()):
            is_waiting = process.poll() is None and time.monotonic() < deadline
            assert is_waiting, f"{command} did not print {until!r}:\n{output}"
            time.sleep(0.1)
        return process.pid


@contextmanager
def host_and_container(program: Path) -> Iterator[tuple[Machine, Machine]]:
    """Two machines with a link between them, like a container engine's bridge."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        host = Machine(stack, folder, program)
        container = Machine(stack, folder, program)

        host.run(f"ip link add eth0 type veth peer name eth0 netns {container.pid}")
        for machine, address in [(host, HOST_ADDRESS), (container, CONTAINER_ADDRESS)]:
            machine.run(f"ip address add {address}/24 dev eth0; ip link set eth0 up")
        # Some clients derive their id from the address of the default route.
        host.run("ip route add default dev eth0")
        yield host, container


def run(command: list[str], folder: Path, environment: dict[str, str] | None = None) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    process = subprocess.Popen(
        command,
        cwd=folder,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    try:
        output, errors = process.communicate(timeout=TIMEOUT_SECONDS)
    finally:
        kill(process)
    assert process.returncode == 0, f"{command} failed:\n{output}{errors}"
    return output


def kill(process: subprocess.Popen[str] | subprocess.Popen[bytes]) -> None:
    """Ends a process together with its children."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
