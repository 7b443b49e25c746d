"""The rows for features that read a backlog and write it elsewhere, beside kcat reading it."""

import servers
from inputs import Costs, Row, apply, check, fill, read_with_kcat, stored, topic_source
from servers import FerroMQ, wait


def flow(server: FerroMQ, count: int) -> Costs:
    fill(server, count)
    server.run("topic", "create", "copy")
    steps = [{"map": {"id": "$.data.id", "customer": "$.data.customer"}}]
    target = {"name": "copy", "type": "rocketmq", "config": {"topic": "copy"}}
    definition = {"name": "copy", "source": topic_source("orders"), "steps": steps}

    with server.measure() as cost:
        apply(server, flows=[definition | {"targets": [target]}])
        wait("the copies", lambda: stored(server, "copy") >= count)
    check("messages", stored(server, "copy"), count)
    return cost, read_with_kcat(server, count)


def mirror(server: FerroMQ, count: int) -> Costs:
    """The cost is that of the site with the mirror, which gets the copies."""
    with servers.ferromq(server.setup, server.folder / "source") as source:
        fill(source, count)
        origin = {"site": "a", "nameserver": f"127.0.0.1:{source.nameserver}"}
        definition = {"name": "standby", "from": origin, "to": {"site": "b"}, "topics": ["orders"]}

        source.prepare()
        with server.measure() as cost:
            apply(server, mirrors=[definition | {"start": "earliest"}])
            wait("the topic", lambda: "orders" in server.run("topic", "list"))
            wait("the copies", lambda: stored(server, "orders") >= count)
        check("messages", stored(server, "orders"), count)
        return cost, read_with_kcat(source, count)


def backup(server: FerroMQ, count: int) -> Costs:
    fill(server, count)
    location = str(server.folder / "backups")
    with server.measure() as cost:
        server.run("backup", "create", location)
    server.run("backup", "verify", location)
    return cost, read_with_kcat(server, count)


def restore(server: FerroMQ, count: int) -> Costs:
    fill(server, count)
    location = str(server.folder / "backups")
    server.run("backup", "create", location)
    with server.measure() as cost:
        server.run("backup", "restore", location, "--topic", "orders", "--as", "copy")
    check("messages", stored(server, "copy"), count)
    return cost, read_with_kcat(server, count)


ROWS = [
    Row("flow-map", 500_000, "kcat", flow),
    Row("mirror-backlog", 500_000, "kcat", mirror),
    Row("backup-create", 500_000, "kcat", backup),
    Row("backup-restore-topic", 500_000, "kcat", restore),
]
