"""Builds the programs of docs/start from their pages, and runs each against a fresh server.

    run.py [NAME…]    NAME is an example such as `kafka-go`, or `container`; by default, all

It needs root, `ip`, `socat` and the tools of each language. CARGO_BIN_EXE_ferromq names the server.
"""

import json
import os
import sys
import tempfile
import time
import tomllib
import traceback
from functools import cache
from pathlib import Path

import pages
from machines import CONTAINER_ADDRESS, Machine, host_and_container, run

PROGRAM = Path(os.getenv("CARGO_BIN_EXE_ferromq", pages.ROOT / "target/debug/ferromq")).absolute()  # noqa: SIM112
READY = "ferromq is ready"

# The page and the heading of each example. Its last two blocks are its command and its output.
EXAMPLES = {
    "rocketmq-java": ("rocketmq-clients.md", "Java"),
    "rocketmq-go": ("rocketmq-clients.md", "Go"),
    "rocketmq-python": ("rocketmq-clients.md", "Python"),
    "rocketmq-node": ("rocketmq-clients.md", "Node"),
    "kafka-java": ("kafka-clients.md", "Java"),
    "kafka-go": ("kafka-clients.md", "Go"),
    "kafka-python": ("kafka-clients.md", "Python"),
    "kafka-node": ("kafka-clients.md", "Node"),
    "kafka-rust": ("kafka-clients.md", "Rust"),
    "pytest": ("testing-applications.md", "A pytest fixture"),
}


@cache
def install(name: str, scratch: Path) -> Path:
    """Saves the files of an example, and downloads its libraries. Returns its folder."""
    folder = scratch / name
    folder.mkdir()
    for block in pages.blocks(*EXAMPLES[name])[:-2]:
        if block.file:
            (folder / block.file).write_text(block.text)
        else:
            run(["sh", "-ec", block.text], folder)

    # `cargo add` downloads nothing, and the example will run without a network.
    if (folder / "Cargo.toml").exists():
        run(["cargo", "build"], folder)
    return folder


def run_example(name: str, scratch: Path, host: Machine) -> None:
    """Runs the commands at the top of the page, and then the example."""
    page, heading = EXAMPLES[name]
    folder = install(name, scratch)
    for block in pages.blocks(page):
        host.run(block.text)

    *_, command, expected = pages.blocks(page, heading)
    output = host.run(command.text, folder)
    assert output.split() == expected.text.split(), f"{name} printed:\n{output}"


def check_example(name: str, scratch: Path) -> None:
    with host_and_container(PROGRAM) as (host, _):
        # The fixture starts its own server, which must not collide with this one.
        host.start(["ferromq"], READY)
        run_example(name, scratch, host)


def check_container(scratch: Path) -> None:
    """Starts the server as `docker run` would, and uses it with each protocol from the host."""
    line = pages.container()
    manifest = tomllib.loads((pages.ROOT / "Cargo.toml").read_text())
    assert line.image == f"ferromq:{manifest['workspace']['package']['version']}"
    assert json.loads(pages.dockerfile("ENTRYPOINT")) == ["/usr/bin/ferromq"]
    assert [volume.split(":")[1] for volume in line.volumes] == [pages.dockerfile("WORKDIR")]

    with host_and_container(PROGRAM) as (host, container):
        variables = [f"{name}={value}" for name, value in line.variables.items()]
        container.start(["env", "-i", *variables, str(PROGRAM), *line.arguments], READY)
        for mapping in line.ports:
            address, port, container_port = mapping.split(":")
            assert container_port in pages.dockerfile("EXPOSE").split()
            listen = f"TCP-LISTEN:{port},bind={address},fork"
            connect = rf"socat - TCP\:{CONTAINER_ADDRESS}\:{container_port}"
            forward = f"EXEC:{' '.join(container.enter)} {connect}"
            host.start(["socat", "-d", "-d", listen, forward], "listening on")

        # As with Docker Desktop, the host can reach the container only through the published ports.
        host.run(f"ip route add prohibit {CONTAINER_ADDRESS}")
        host.run("curl --fail --noproxy '*' 127.0.0.1:8081/readyz")
        run_example("rocketmq-python", scratch, host)
        run_example("kafka-python", scratch, host)
        run_remoting_client(scratch, host)


def run_remoting_client(scratch: Path, host: Machine) -> None:
    """Runs the Java program of the tutorial, which does not end by itself."""
    section = pages.blocks("tutorial.md", "6. Connect the official Java client")
    create_group, project, source, commands, _ = section
    download, start = commands.text.splitlines()

    folder = Path(tempfile.mkdtemp(dir=scratch))
    (folder / "pom.xml").write_text(project.text)
    (folder / "Shipping.java").write_text(source.text)
    run(["sh", "-ec", download], folder)

    host.run(f"ferromq topic create orders\n{create_group.text}")
    host.start(["sh", "-ec", start], "received four boots", folder)


def main() -> int:
    known = [*EXAMPLES, "container"]
    names = sys.argv[1:] or known
    if not set(names) <= set(known):
        sys.exit(f"{__doc__}\nThe names are: {' '.join(known)}")

    failed = []
    with tempfile.TemporaryDirectory() as scratch:
        for name in names:
            started = time.monotonic()
            try:
                if name == "container":
                    check_container(Path(scratch))
                else:
                    check_example(name, Path(scratch))
            except Exception:
                traceback.print_exc()
                failed.append(name)
            result = "FAILED" if name in failed else "ok"
            print(f"{name}: {result} ({time.monotonic() - started:.0f} s)", flush=True)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
