"""Runs kubectl, Helm and the load of Load.java against the cluster of the script `cluster`."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
CHART = ROOT / "deploy/helm/ferromq"
CLASSES = HERE / "target"
NODE_ADDRESS = "198.51.100.1"
TIMEOUT_S = 300


def run(*command: str | Path, stdin: str = "", fails: bool = False) -> str:
    """Returns the output of a command. If it is expected to fail, returns its errors too."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if (done.returncode != 0) != fails:
        line = " ".join(map(str, command))
        raise AssertionError(f"{line} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout + done.stderr if fails else done.stdout


def node(*command: str | Path, stdin: str = "", fails: bool = False) -> str:
    return run(HERE / "cluster", "node", *command, stdin=stdin, fails=fails)


def until[T](what: str, attempt: Callable[[], T | None]) -> T:
    """Repeats an attempt until it neither fails nor returns a false value."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            if result := attempt():
                return result
            reason = ""
        except AssertionError as error:
            reason = str(error)
        assert time.monotonic() < deadline, f"timed out waiting for {what}\n{reason}"
        time.sleep(1)


def load_image(name: str, program: Path) -> None:
    """Makes an image with the user and the working folder of deploy/image/Dockerfile."""
    variables = ["IMAGE_USER=65532", "IMAGE_HOME=/var/lib/ferromq"]
    run("env", *variables, HERE / "cluster", "load", name, program)


@dataclass(frozen=True)
class Release:
    name: str
    namespace: str
    prefix: str = ""

    def kubectl(self, *arguments: str | Path, stdin: str = "", fails: bool = False) -> str:
        return node("kubectl", "-n", self.namespace, *arguments, stdin=stdin, fails=fails)

    def get(self, *arguments: str) -> Any:
        return json.loads(self.kubectl("get", *arguments, "-o", "json"))

    def helm(self, *arguments: str | Path, fails: bool = False) -> str:
        return node("helm", "-n", self.namespace, *arguments, fails=fails)

    def upgrade(self, *flags: str | Path, fails: bool = False) -> str:
        """Changes values as an operator would, and waits until the pods are replaced."""
        command = ["upgrade", self.name, str(CHART), "--reset-then-reuse-values", "--wait"]
        return self.helm(*command, "--wait-for-jobs", "--timeout=8m", *flags, fails=fails)

    def ferromq(self, *arguments: str, stdin: str = "") -> str:
        """Runs a command in a proxy's pod, with no address and no credentials."""
        pod = self.pods("proxy")[0]["metadata"]["name"]
        return self.kubectl("exec", "-i", pod, "--", "ferromq", *arguments, stdin=stdin)

    def pods(self, role: str) -> list[Any]:
        """The pods of a role that are not being deleted."""
        selector = f"app.kubernetes.io/name={self.prefix}ferromq,app.kubernetes.io/component={role}"
        pods = self.get("pods", "-l", selector)["items"]
        return [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]

    def replicas(self) -> list[Any]:
        return list(json.loads(self.ferromq("cluster", "broker", "replicas", "-o", "json")))

    def await_replicas(self, count: int) -> None:
        """Waits until the controllers know exactly this many brokers, and all are in sync."""

        def are_in_sync() -> bool:
            return [replica["inSync"] for replica in self.replicas()] == [True] * count

        until(f"{count} brokers in sync", are_in_sync)


@dataclass(frozen=True)
class Report:
    """The messages of one client. `failed` and `pause_ms` cover the time since the last report."""

    acknowledged: list[int]
    missing: list[int]
    failed: int
    pause_ms: int


class Load:
    """The clients on the node (`inside`) or beside it (`outside`)."""

    def __init__(self, place: str, arguments: list[str], folder: Path) -> None:
        java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m"]
        java += [f"-Duser.home={folder / place}", "-cp", f"{CLASSES}:{CLASSES}/lib/*", "Load"]
        self.process = subprocess.Popen(
            [
                HERE / "cluster",
                "node" if place == "inside" else "outside",
                *java,
                place,
                *arguments,
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env={name: value for name, value in os.environ.items() if "JAVA" not in name},
        )

    def report(self) -> dict[str, Report]:
        assert self.process.stdin and self.process.stdout
        print(file=self.process.stdin, flush=True)
        line = next((line for line in self.process.stdout if line.startswith("{")), None)
        assert line, "the clients have stopped"
        return {topic: Report(**fields) for topic, fields in json.loads(line).items()}

    def stop(self) -> None:
        self.process.communicate()


class Loads:
    """All running clients."""

    def __init__(self) -> None:
        self.running: list[Load] = []

    def report(self) -> dict[str, Report]:
        return {topic: it for load in self.running for topic, it in load.report().items()}

    def settle(self, may_fail: bool) -> dict[str, Report]:
        """Waits until every client sends again, and has consumed all that it had sent by now."""
        reports = [self.report()]
        last = {topic: max(it.acknowledged, default=0) for topic, it in reports[0].items()}

        def has_caught_up() -> bool:
            reports.append(self.report())
            for topic, report in reports[-1].items():
                lost = [number for number in report.missing if number <= last[topic]]
                assert not lost, f"{topic}: acknowledged messages did not arrive: {lost}"
                assert max(report.acknowledged, default=0) > last[topic], f"{topic} cannot send"
            return True

        until("the clients", has_caught_up)

        failures = 0
        for topic in last:
            failed = sum(report[topic].failed for report in reports)
            pause_s = max(report[topic].pause_ms for report in reports) / 1000
            print(f"  {topic:17} longest pause {pause_s:5.1f} s, {failed} failed sends")
            failures += failed
        assert may_fail or failures == 0, f"{failures} sends failed"
        return reports[-1]

    def stop(self) -> None:
        while self.running:
            self.running.pop().stop()
