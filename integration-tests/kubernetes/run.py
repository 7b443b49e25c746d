"""run.py upgrades|scaling   operates the Helm chart on a real Kubernetes, under load.

CARGO_BIN_EXE_ferromq names the program. FERROMQ_BEFORE may name that of release 0.5.0, which the
chart of that release then starts. With KEEP=1, the cluster keeps running at the end.
"""

import json
import os
import shutil
import sys
import tempfile
import time
from base64 import b64decode
from pathlib import Path

from support import (
    CHART,
    CLASSES,
    HERE,
    NODE_ADDRESS,
    ROOT,
    Load,
    Loads,
    Release,
    load_image,
    node,
    run,
    until,
)

PREVIOUS_COMMIT = "cb7948be"
EXTERNAL = f"{NODE_ADDRESS}:30081"
MAIN = Release("events", "mq")
SECOND = Release("copy", "mq", prefix="copy-")
FIRST = Release("ferromq", "first")
PLAIN = Release("", "ferromq")
ROLES = ["nameserver", "controller", "broker", "proxy"]

BACKUP_CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 5Gi}}}
"""


class Scenario:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.loads = Loads()
        self.program = folder / "ferromq"
        self.admin_password = ""

    def start_a_cluster(self) -> None:
        pom = [f"--file={HERE}/pom.xml", f"-DoutputDirectory={CLASSES}/lib"]
        run("mvn", "-q", "-B", "dependency:copy-dependencies", *pom)
        run("javac", "-proc:none", "-cp", f"{CLASSES}/lib/*", "-d", CLASSES, HERE / "Load.java")
        run(HERE / "cluster", "up")

        current = os.environ["CARGO_BIN_EXE_ferromq"]  # noqa: SIM112
        shutil.copy(os.environ.get("FERROMQ_BEFORE", current), self.program)
        load_image("ferromq:0.5.0", self.program)
        shutil.copy(current, self.program)
        load_image("ferromq:0.6.0", self.program)

    def create_the_secrets_for_users_and_tls(self) -> None:
        made = self.folder / "made"
        script = [str(ROOT / "deploy/secrets"), "--namespace", MAIN.namespace]
        self.admin_password = run(*script, made, NODE_ADDRESS).split()[-1]
        shutil.copy(made / "files/ca.crt", self.folder / "trusted.pem")
        shutil.copytree(made, self.folder / "renewed")
        run(*script, "--renew", self.folder / "renewed", NODE_ADDRESS)

        node("kubectl", "create", "namespace", MAIN.namespace)
        level = "pod-security.kubernetes.io/enforce=restricted"
        node("kubectl", "label", "namespace", MAIN.namespace, level)
        create = ["create", "secret", "generic"]
        MAIN.kubectl(*create, "ferromq", f"--from-env-file={made}/settings.env")
        MAIN.kubectl(*create, "ferromq-files", f"--from-file={made}/files")
        MAIN.kubectl(*create, "passwords", "--from-literal=partner=s3cret-1")
        MAIN.kubectl("apply", "-f", "-", stdin=BACKUP_CLAIM)

    def install_this_chart(self) -> None:
        MAIN.helm("install", MAIN.name, CHART, "-f", HERE / "values.yaml", "--wait")
        self.start_the_inside_load()
        self.start_the_outside_load()

    def install_the_previous_chart(self) -> None:
        archive = self.folder / "previous.tar"
        run("git", "-C", ROOT, "archive", "-o", archive, f"{PREVIOUS_COMMIT}:deploy/helm")
        run("tar", "-xf", archive, "--one-top-level", "-C", self.folder)
        values = "--set=image=ferromq:0.5.0,broker.resources.requests.cpu=100m"
        MAIN.helm("install", MAIN.name, self.folder / "previous/ferromq", values, "--wait")
        self.start_the_inside_load()

    def start_the_inside_load(self) -> None:
        for name in ["inside-grpc", "inside-remoting", "inside-kafka"]:
            self.administer("topic", "create", name)
            self.administer("group", "create", name)
        proxy = f"proxy.{MAIN.namespace}.svc"
        addresses = [f"{proxy}:8081", f"{proxy}:8080", f"{proxy}:9092"]
        self.start_load("inside", [*addresses, "admin", self.admin_password])

    def start_the_outside_load(self) -> None:
        self.start_load("outside", [EXTERNAL] * 3 + ["partner", "s3cret-1"])

    def administer(self, *arguments: str) -> str:
        """Runs a command on the node, which resolves names as a pod of another namespace does."""
        user = ["FERROMQ_ACCESS_KEY=admin", f"FERROMQ_SECRET_KEY={self.admin_password}"]
        cluster = [
            f"--trust={self.folder}/trusted.pem",
            f"--namesrv=nameserver.{MAIN.namespace}:9876",
        ]
        return node("env", *user, self.program, *arguments, *cluster)

    def start_load(self, place: str, arguments: list[str]) -> None:
        trusted = str(self.folder / "trusted.pem")
        self.loads.running.append(Load(place, [*arguments, trusted], self.folder))
        self.loads.settle(may_fail=True)

    def upgrade_to_this_chart(self) -> None:
        kinds = "statefulsets,deployments,services,persistentvolumeclaims"
        before = identities(MAIN.get(kinds)["items"])

        MAIN.upgrade("-f", HERE / "values.yaml")
        assert before <= identities(MAIN.get(kinds)["items"]), "an object was replaced"
        MAIN.await_replicas(3)

        self.loads.settle(may_fail=True)
        self.start_the_outside_load()

    def use_the_release(self) -> None:
        MAIN.helm("test", MAIN.name)
        MAIN.ferromq("pub", "orders", "first")
        assert MAIN.ferromq("sub", "audit", "--since=start", "--limit=1") == "first\n"
        assert "order.paid" in MAIN.ferromq("rule", "show", "all")
        assert "controller-0" in self.administer("cluster", "controllers")

        # This cluster does not enforce policies, so the test evaluates the selector.
        [peer] = MAIN.get("networkpolicy/controller")["spec"]["ingress"][1]["from"]
        for role in ["controller", "broker", "proxy"]:
            labels = MAIN.pods(role)[0]["metadata"]["labels"]
            assert peer["podSelector"]["matchLabels"].items() <= labels.items(), role

    def change_a_setting(self) -> None:
        proxies = identities(MAIN.pods("proxy"))
        error = MAIN.upgrade("--set=broker.settings.fileReservedTim=48", fails=True)
        assert "fileReservedTime" in error, error
        error = MAIN.upgrade("--set=broker.storage=30Gi", fails=True)
        assert "--cascade=orphan" in error, error

        MAIN.upgrade("--set=flushDiskType=SYNC_FLUSH,broker.settings.fileReservedTime=48")
        for replica in MAIN.replicas():
            settings = MAIN.ferromq("cluster", "broker", "config", replica["address"], "-o", "csv")
            assert "flushDiskType,SYNC_FLUSH" in settings, settings
            assert "fileReservedTime,48" in settings, settings
        assert identities(MAIN.pods("proxy")) == proxies, "the proxies restarted too"
        self.loads.settle(may_fail=False)

    def change_a_secret_and_so_replace_every_pod(self) -> None:
        before = identities([pod for role in ROLES for pod in MAIN.pods(role)])
        patch = json.dumps({"stringData": {"FERROMQ_PROXY__EVENT_RETRY_BYTES_MAX": "500000000"}})
        MAIN.kubectl("patch", "secret", "ferromq", "-p", patch)

        MAIN.upgrade()
        assert before.isdisjoint(identities([pod for role in ROLES for pod in MAIN.pods(role)]))
        self.loads.settle(may_fail=False)

    def delete_the_master_and_its_volume(self) -> None:
        [master] = [replica for replica in MAIN.replicas() if replica["role"] == "master"]
        pod = master["address"].split("-internal.")[0]
        MAIN.kubectl("delete", "persistentvolumeclaim", f"store-{pod}", "--wait=false")
        MAIN.kubectl("delete", "pod", pod, "--grace-period=1")

        MAIN.kubectl("rollout", "status", "statefulset/broker-a")
        MAIN.await_replicas(3)
        self.loads.settle(may_fail=True)

    def delete_all_pods(self) -> None:
        MAIN.kubectl("delete", "pods", "--all")
        MAIN.await_replicas(3)
        self.loads.settle(may_fail=True)

    def restore_a_backup_as_a_second_release(self) -> None:
        sent = self.loads.settle(may_fail=True)
        MAIN.kubectl("create", "job", "backup", "--from=cronjob/ferromq-backup")
        MAIN.kubectl("wait", "job/backup", "--for=condition=complete", "--timeout=3m")

        values = [
            "--set=backup.claim=backups,backup.restore=newest",
            "--set=secrets.settings=ferromq,secrets.files=ferromq-files",
            "--set=broker.resources.limits.memory=160Mi,podSecurityContext.runAsUser=null",
        ]
        SECOND.helm(
            "install", SECOND.name, CHART, "-f", CHART / "values-small.yaml", *values, "--wait"
        )
        for topic, report in sent.items():
            restored = SECOND.ferromq("sub", topic, "--since=start", "--no-follow").split()
            assert set(report.acknowledged) <= set(map(int, restored)), f"{topic} lacks messages"

        SECOND.upgrade("--set=backup.restore=,broker.replicas=2")
        SECOND.await_replicas(2)
        MAIN.await_replicas(3)
        self.loads.settle(may_fail=True)

    def fill_the_page_cache_up_to_the_memory_limit(self) -> None:
        line = "x" * 100_000 + "\n"
        for _ in range(3):
            SECOND.ferromq("pub", "large", stdin=line * 1000)
        assert SECOND.ferromq("sub", "large", "--since=start", "--no-follow") == line * 3000

        for pod in SECOND.pods("broker"):
            assert pod["status"]["containerStatuses"][0]["restartCount"] == 0, "a broker died"
            counters = f"cat /sys/fs/cgroup/memory/kubepods/*/pod{pod['metadata']['uid']}"
            hits = node("sh", "-c", f"{counters}/memory.failcnt; {counters}/*/memory.failcnt")
            assert sum(map(int, hits.split())) > 0, "the limit was not reached"
        SECOND.helm("uninstall", SECOND.name, "--wait")
        self.loads.settle(may_fail=True)

    def add_and_retire_a_broker_group(self) -> None:
        # A renewed certificate takes up to two minutes to reach the pods; the next step checks it.
        renewed = self.folder / "renewed/files"
        files = {name: (renewed / name).read_text() for name in ["tls.crt", "tls.key"]}
        MAIN.kubectl("patch", "secret", "ferromq-files", "-p", json.dumps({"stringData": files}))

        MAIN.upgrade("--set=broker.groups={broker-a,broker-b}")
        MAIN.await_replicas(6)
        on_new_group = ["sub", "outside-grpc", "--broker=broker-b", "--no-follow"]
        until("messages on the new group", lambda: MAIN.ferromq(*on_new_group))

        error = MAIN.upgrade("--set=broker.groups={broker-a}", fails=True)
        assert "broker retire broker-b" in error, error
        assert len(MAIN.pods("broker")) == 6

        error = MAIN.helm("rollback", MAIN.name, "1", fails=True)
        assert "broker retire broker-b" in error, error
        assert len(MAIN.pods("broker")) == 6

        MAIN.ferromq("cluster", "broker", "retire", "broker-b", "--wait", "--yes", "--grace=35s")
        MAIN.upgrade("--set=broker.groups={broker-a}")
        MAIN.await_replicas(3)
        self.loads.settle(may_fail=True)

    def serve_the_renewed_certificate(self) -> None:
        chain = (self.folder / "renewed/files/tls.crt").read_text()
        renewed = chain.split("-----END")[0]
        for address in [EXTERNAL, f"broker-a-0-internal.{MAIN.namespace}:10911"]:
            connect = ["openssl", "s_client", "-connect", address]
            until(f"the certificate of {address}", lambda: renewed in node(*connect))  # noqa: B023

    def scale_to_one_replica_and_back(self) -> None:
        # The master is one of the replicas that leave.
        [last] = [replica for replica in MAIN.replicas() if "broker-a-2" in replica["address"]]
        if last["role"] != "master":
            MAIN.ferromq("cluster", "broker", "elect", "broker-a", last["address"], "--yes")

        MAIN.upgrade("--set=broker.replicas=1")
        MAIN.await_replicas(1)
        self.loads.settle(may_fail=True)

        MAIN.upgrade("--set=broker.replicas=3")
        MAIN.await_replicas(3)
        self.loads.settle(may_fail=True)

    def enlarge_the_volumes(self) -> None:
        brokers = identities(MAIN.pods("broker"))
        # These volumes cannot grow, so the test leaves out the change of the claims.
        MAIN.kubectl("delete", "statefulset", "broker-a", "--cascade=orphan")
        MAIN.upgrade("--set=broker.storage=30Gi")
        assert identities(MAIN.pods("broker")) == brokers, "the brokers restarted"

        self.loads.settle(may_fail=True)

    def install_without_secrets(self) -> None:
        self.loads.stop()
        MAIN.helm("uninstall", MAIN.name, "--wait")

        small = ["-f", str(CHART / "values-small.yaml")]
        FIRST.helm("install", FIRST.name, CHART, *small, "--create-namespace", "--wait")
        FIRST.helm("test", FIRST.name)
        FIRST.ferromq("pub", "demo", "hello")
        assert FIRST.ferromq("sub", "demo", "--no-follow") == "hello\n"

        authority = self.folder / "authority.pem"
        authority.write_bytes(b64decode(FIRST.get("secret/ferromq-certificate")["data"]["ca.crt"]))
        password = b64decode(FIRST.get("secret/ferromq")["data"]["ADMIN_PASSWORD"]).decode()
        topics = f"https://proxy.{FIRST.namespace}.svc:8081/v1/topics"
        curl = ["curl", "--silent", "--fail", "--cacert", str(authority), topics]
        node(*curl, fails=True)
        assert "demo" in node(*curl, "--user", f"admin:{password}")
        FIRST.helm("uninstall", FIRST.name, "--wait")

    def start_the_plain_manifests(self) -> None:
        node("kubectl", "apply", "-k", ROOT / "deploy/kubernetes/base")
        choice = f"--from-env-file={ROOT}/deploy/open.env"
        PLAIN.kubectl("create", "secret", "generic", "ferromq", choice)
        PLAIN.await_replicas(3)
        PLAIN.kubectl("rollout", "status", "deployment/proxy")
        PLAIN.ferromq("pub", "demo", "hello")
        assert PLAIN.ferromq("sub", "demo", "--no-follow") == "hello\n"

        browser = ["curl", "--silent", "--fail", "--user-agent", "Mozilla/5.0"]
        node(*browser, "http://proxy.ferromq.svc:8081/v1/topics")
        node(
            *browser,
            "--header",
            "host: other.example",
            "http://proxy.ferromq:8081/v1/topics",
            fails=True,
        )


def identities(objects: list[dict[str, dict[str, str]]]) -> set[str]:
    return {item["metadata"]["uid"] for item in objects}


SCENARIOS = {
    "upgrades": [
        Scenario.install_the_previous_chart,
        Scenario.upgrade_to_this_chart,
        Scenario.use_the_release,
        Scenario.change_a_setting,
        Scenario.change_a_secret_and_so_replace_every_pod,
        Scenario.delete_the_master_and_its_volume,
        Scenario.delete_all_pods,
        Scenario.enlarge_the_volumes,
        Scenario.install_without_secrets,
        Scenario.start_the_plain_manifests,
    ],
    "scaling": [
        Scenario.install_this_chart,
        Scenario.restore_a_backup_as_a_second_release,
        Scenario.fill_the_page_cache_up_to_the_memory_limit,
        Scenario.add_and_retire_a_broker_group,
        Scenario.serve_the_renewed_certificate,
        Scenario.scale_to_one_replica_and_back,
    ],
}


def main() -> None:
    if len(sys.argv) != 2 or sys.argv[1] not in SCENARIOS:
        sys.exit(__doc__)
    steps = [Scenario.start_a_cluster, Scenario.create_the_secrets_for_users_and_tls]
    steps += SCENARIOS[sys.argv[1]]

    with tempfile.TemporaryDirectory() as folder:
        scenario = Scenario(Path(folder))
        started = time.monotonic()
        try:
            for step in steps:
                title = step.__name__.replace("_", " ")
                print(f"== {title} ({time.monotonic() - started:.0f} s)", flush=True)
                step(scenario)
            print(f"{len(steps)} passed, 0 failed")
        except AssertionError:
            print(node("kubectl", "get", "pods", "--all-namespaces", "-o", "wide"))
            raise
        finally:
            if not os.environ.get("KEEP"):
                run(HERE / "cluster", "down")


if __name__ == "__main__":
    main()
